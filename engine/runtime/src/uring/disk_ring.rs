//! Runs disk operations on a per-shard io_uring, separate from glommio's.
//!
//! A wake-up through glommio's rings takes 45 us: eleven system calls, a memory barrier on every
//! core, and an interrupt. Completions on this ring are signalled through the shard's epoll
//! instance, alongside its sockets, and take three calls (submit, sleep, collect).

#![expect(
    unsafe_code,
    reason = "io_uring accesses buffers whose lifetime the caller guarantees"
)]

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use io_uring::IoUring;
use io_uring::squeue::{Entry, Flags};

use super::sys;

/// The size of the submission queue.
const ENTRIES: u32 = 256;

/// The limits on bounded and unbounded io_uring workers, per shard and data directory. The kernel's
/// default allows only two concurrent syncs. With 64, a test with 1,024 files reached 48,000 syncs
/// per second instead of 19,000.
pub(super) const RING_WORKERS_MAX: [u32; 2] = [64, 64];

/// `IORING_ENTER_GETEVENTS`, which posts deferred completions. See io_uring_enter(2).
const GET_EVENTS: u32 = 1;

pub(super) struct DiskRing {
    ring: RefCell<IoUring>,
    /// An eventfd that signals completions. The ring's own descriptor only becomes readable for
    /// completions that have already been posted.
    eventfd: OwnedFd,
    /// Entries that did not fit in the submission queue yet, in order.
    unsubmitted: RefCell<VecDeque<Entry>>,
    /// The number of submissions to skip, as if the kernel had refused them.
    #[cfg(test)]
    pub(super) refusals: std::cell::Cell<u32>,
}

impl DiskRing {
    /// Creates a ring that only the current thread may use.
    pub(super) fn new() -> io::Result<Self> {
        // On Linux 6.1 and later, defer completions until this thread collects them, which avoids
        // interrupts. Fall back to a plain ring on older kernels.
        let deferred = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .build(ENTRIES);
        let ring = deferred.or_else(|_| IoUring::new(ENTRIES))?;
        let eventfd = sys::event_fd(0, libc::EFD_NONBLOCK)?;
        ring.submitter().register_eventfd(eventfd.as_raw_fd())?;
        Ok(Self {
            ring: RefCell::new(ring),
            eventfd,
            unsubmitted: RefCell::default(),
            #[cfg(test)]
            refusals: 0.into(),
        })
    }

    pub(super) fn eventfd(&self) -> BorrowedFd<'_> {
        self.eventfd.as_fd()
    }

    /// Sets the limit on kernel workers, to which each directory adds.
    pub(super) fn allow_workers(&self, directories: usize) {
        let factor = u32::try_from(directories).unwrap_or(1);
        let limits = RING_WORKERS_MAX.map(|limit| limit.saturating_mul(factor));
        if let Err(error) = sys::ring_workers_max(self.ring.borrow().as_raw_fd(), limits) {
            tracing::debug!(%error, "the kernel's io_uring worker limit could not be set");
        }
    }

    /// Starts an operation, on a kernel worker if `is_offloaded`.
    ///
    /// Its file and memory must stay valid until [`DiskRing::collect`] has reported `key`.
    pub(super) unsafe fn begin(&self, key: usize, entry: Entry, is_offloaded: bool) {
        let flags = if is_offloaded {
            Flags::ASYNC
        } else {
            Flags::empty()
        };
        let user_data = u64::try_from(key).expect("usize fits in u64");
        let entry = entry.flags(flags).user_data(user_data);
        self.unsubmitted.borrow_mut().push_back(entry);
        self.submit();
    }

    /// Submits as many entries as the kernel accepts. The rest are retried by the next `collect`.
    fn submit(&self) {
        #[cfg(test)]
        if self.refusals.replace(self.refusals.get().saturating_sub(1)) > 0 {
            return;
        }
        let mut unsubmitted = self.unsubmitted.borrow_mut();
        let mut ring = self.ring.borrow_mut();
        while let Some(entry) = unsubmitted.pop_front() {
            // SAFETY: the caller of `begin` keeps the entry's buffer and file until completion.
            let pushed = unsafe { ring.submission().push(&entry) };
            if pushed.is_err() {
                unsubmitted.push_front(entry);
                break;
            }
        }
        while !ring.submission().is_empty() {
            match ring.submit() {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The kernel is out of memory, or the completion queue must be drained first.
                Err(error) => {
                    tracing::debug!(%error, "the disk ring accepts no operations at the moment");
                    break;
                }
            }
        }
    }

    /// Returns whether the kernel has yet to accept entries. No event tells when it can.
    pub(super) fn is_behind(&self) -> bool {
        !self.unsubmitted.borrow().is_empty() || !self.ring.borrow_mut().submission().is_empty()
    }

    /// Reports the key and the result of each operation that has completed.
    pub(super) fn collect(&self, mut finish: impl FnMut(usize, io::Result<usize>)) {
        if self.is_behind() {
            self.submit();
        }
        let mut ring = self.ring.borrow_mut();
        if ring.submission().taskrun() || ring.submission().cq_overflow() {
            // SAFETY: no argument pointer is passed.
            let posted = unsafe { ring.submitter().enter::<()>(0, 0, GET_EVENTS, None) };
            if let Err(error) = posted {
                tracing::debug!(%error, "completions are delayed");
            }
        }
        for completion in ring.completion() {
            let key = usize::try_from(completion.user_data()).expect("the user data is a key");
            let result = completion.result();
            let count = usize::try_from(result);
            finish(
                key,
                count.map_err(|_| io::Error::from_raw_os_error(-result)),
            );
        }
    }

    /// Like [`DiskRing::collect`], but first blocks until an operation completes.
    pub(super) fn wait(&self, finish: impl FnMut(usize, io::Result<usize>)) {
        self.submit();
        if let Err(error) = self.ring.borrow().submit_and_wait(1) {
            tracing::debug!(%error, "waiting for the last operations");
        }
        self.collect(finish);
    }
}

/// Raises the kernel's worker limit for this thread's rings, and unpins the buffers that glommio
/// has registered with them. Only its `DmaFile` would need those.
///
/// glommio does not expose its ring descriptors, so this updates every ring in the process. That is
/// harmless, because all shards want the same. Without `/proc`, the default limit stays and syncs
/// are slower.
pub(super) fn adjust_glommio_rings() {
    for ring in ring_descriptors() {
        // This fails for the rings that have no buffers.
        sys::unregister_buffers(ring).ok();
        if let Err(error) = sys::ring_workers_max(ring, RING_WORKERS_MAX) {
            tracing::debug!(ring, %error, "the kernel's io_uring worker limit could not be set");
        }
    }
}

/// Lists the descriptors of io_uring instances in this process.
pub(super) fn ring_descriptors() -> Vec<i32> {
    let Ok(entries) = std::fs::read_dir("/proc/self/fd") else {
        return Vec::new();
    };
    entries
        .filter_map(Result::ok)
        .filter(|entry| {
            std::fs::read_link(entry.path())
                .is_ok_and(|target| target.as_os_str() == "anon_inode:[io_uring]")
        })
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect()
}
