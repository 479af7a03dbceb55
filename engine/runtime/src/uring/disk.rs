//! Reads, writes and syncs through a per-shard io_uring, separate from glommio's.
//!
//! A wake-up through glommio's rings takes 45 us: eleven system calls, a memory barrier on every
//! core, and an interrupt. Completions on this ring are signalled through the shard's epoll
//! instance, alongside its sockets, and take three calls (submit, sleep, collect).

#![expect(
    unsafe_code,
    reason = "io_uring accesses buffers whose lifetime this module guarantees"
)]

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use io_uring::squeue::{Entry, Flags};
use io_uring::types::{Fd, FsyncFlags};
use io_uring::{IoUring, opcode};
use slab::Slab;
use types::ByteCount;

use super::buffer::AlignedBuffer;
use super::descriptor::Descriptor;
use super::sys;
use crate::gather::WriteBuffer;
use crate::waiters::store_waker;

/// The size of the submission queue.
const ENTRIES: u32 = 256;

/// The limits on bounded and unbounded io_uring workers, per shard and data directory. The kernel's
/// default allows only two concurrent syncs. With 64, a test with 1,024 files reached 48,000 syncs
/// per second instead of 19,000.
pub(super) const RING_WORKERS_MAX: [u32; 2] = [64, 64];

/// The number of slices that one vectored write accepts, `IOV_MAX`. A buffer with more results in a
/// short write, which the caller continues.
const SLICES_MAX: usize = 1024;

/// `IORING_ENTER_GETEVENTS`, which posts deferred completions. See io_uring_enter(2).
const GET_EVENTS: u32 = 1;

/// The ring and its in-flight operations.
pub(super) struct DiskRing {
    ring: RefCell<IoUring>,
    /// An eventfd that signals completions. The ring's own descriptor only becomes readable for
    /// completions that have already been posted.
    eventfd: OwnedFd,
    operations: RefCell<Operations>,
    /// The flags of every entry.
    flags: Cell<Flags>,
    /// The number of submissions to skip, as if the kernel had refused them.
    #[cfg(test)]
    pub(super) refusals: Cell<u32>,
}

/// The operations in flight.
///
/// 1. A slot keeps its file and buffer alive from before submission until the completion arrives.
#[derive(Default)]
struct Operations {
    slots: Slab<Slot>,
    /// Entries that did not fit in the submission queue yet, in order.
    unsubmitted: VecDeque<Entry>,
    in_flight: usize,
}

struct Slot {
    state: State,
    _file: Arc<Descriptor>,
    buffer: Option<Buffer>,
}

/// The memory that the kernel accesses during an operation.
enum Buffer {
    Read(AlignedBuffer),
    Write {
        buffer: WriteBuffer,
        _slices: Vec<libc::iovec>,
    },
}

enum State {
    Waiting(Option<Waker>),
    /// The future was dropped, but the completion is still outstanding.
    Abandoned,
    Done(i32),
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
            operations: RefCell::default(),
            flags: Cell::new(Flags::empty()),
            #[cfg(test)]
            refusals: Cell::new(0),
        })
    }

    /// Returns the eventfd to register with epoll for completion notifications.
    pub(super) fn eventfd(&self) -> BorrowedFd<'_> {
        self.eventfd.as_fd()
    }

    /// Makes kernel workers start all operations. The kernel otherwise starts them on the
    /// submitting thread, where ext4 can wait for its journal to update the modification time.
    pub(super) fn offload(&self) {
        self.flags.set(Flags::ASYNC);
    }

    pub(super) fn is_offloading(&self) -> bool {
        self.flags.get().contains(Flags::ASYNC)
    }

    /// Keeps a hung directory from stopping the operations of the others. Each directory adds to
    /// the limit on kernel workers.
    pub(super) fn isolate(&self, directories: usize) {
        if directories > 1 {
            self.offload();
        }
        let factor = u32::try_from(directories).unwrap_or(1);
        let limits = RING_WORKERS_MAX.map(|limit| limit.saturating_mul(factor));
        if let Err(error) = sys::ring_workers_max(self.ring.borrow().as_raw_fd(), limits) {
            tracing::debug!(%error, "the kernel's io_uring worker limit could not be set");
        }
    }

    /// Reads into a buffer. Returns the buffer and the number of bytes read.
    pub(super) async fn read(
        self: Rc<Self>,
        file: &Arc<Descriptor>,
        mut buffer: AlignedBuffer,
        position: u64,
    ) -> io::Result<(AlignedBuffer, usize)> {
        let bytes = buffer.as_mut_slice();
        let len = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        let entry = opcode::Read::new(Fd(file.as_raw_fd()), bytes.as_mut_ptr(), len)
            .offset(position)
            .build();
        match self.run(file, Some(Buffer::Read(buffer)), &entry).await {
            (count, Some(Buffer::Read(buffer))) => Ok((buffer, count?)),
            _ => unreachable!("a read returns its buffer"),
        }
    }

    /// Writes `buffer[from..]` at `position + from`. Returns the buffer and the number of bytes
    /// written.
    pub(super) async fn write(
        self: Rc<Self>,
        file: &Arc<Descriptor>,
        buffer: WriteBuffer,
        from: usize,
        position: u64,
    ) -> (WriteBuffer, io::Result<usize>) {
        let slices = slices_of(&buffer, from);
        let count = u32::try_from(slices.len()).expect("the slices are limited");
        let entry = opcode::Writev::new(Fd(file.as_raw_fd()), slices.as_ptr(), count)
            .offset(position + ByteCount::from(from).0)
            .build();
        let buffer = Buffer::Write {
            buffer,
            _slices: slices,
        };
        match self.run(file, Some(buffer), &entry).await {
            (count, Some(Buffer::Write { buffer, .. })) => (buffer, count),
            _ => unreachable!("a write returns its buffer"),
        }
    }

    pub(super) async fn sync_data(self: Rc<Self>, file: &Arc<Descriptor>) -> io::Result<()> {
        let entry = opcode::Fsync::new(Fd(file.as_raw_fd()))
            .flags(FsyncFlags::DATASYNC)
            .build();
        self.run(file, None, &entry).await.0.map(drop)
    }

    /// Allocates space for a range and extends the file to cover it.
    pub(super) async fn allocate(
        self: Rc<Self>,
        file: &Arc<Descriptor>,
        position: u64,
        len: u64,
    ) -> io::Result<()> {
        let entry = opcode::Fallocate::new(Fd(file.as_raw_fd()), len)
            .offset(position)
            .build();
        self.run(file, None, &entry).await.0.map(drop)
    }

    fn run(
        self: Rc<Self>,
        file: &Arc<Descriptor>,
        buffer: Option<Buffer>,
        entry: &Entry,
    ) -> Operation {
        let key = self.begin(file, buffer, entry);
        Operation { ring: self, key }
    }

    fn begin(&self, file: &Arc<Descriptor>, buffer: Option<Buffer>, entry: &Entry) -> usize {
        let slot = Slot {
            state: State::Waiting(None),
            _file: Arc::clone(file),
            buffer,
        };
        let key = {
            let operations = &mut *self.operations.borrow_mut();
            let key = operations.slots.insert(slot);
            let user_data = u64::try_from(key).expect("usize fits in u64");
            operations
                .unsubmitted
                .push_back(entry.clone().flags(self.flags.get()).user_data(user_data));
            operations.in_flight += 1;
            key
        };
        self.submit();
        key
    }

    /// Submits as many entries as the kernel accepts. The rest are retried by the next `collect`.
    fn submit(&self) {
        #[cfg(test)]
        if self.refusals.replace(self.refusals.get().saturating_sub(1)) > 0 {
            return;
        }
        let unsubmitted = &mut self.operations.borrow_mut().unsubmitted;
        let mut ring = self.ring.borrow_mut();
        while let Some(entry) = unsubmitted.pop_front() {
            // SAFETY: the entry's slot keeps its buffer and file alive until completion (invariant
            // 1).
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
        !self.operations.borrow().unsubmitted.is_empty()
            || !self.ring.borrow_mut().submission().is_empty()
    }

    /// Reaps completions, wakes their tasks, and returns the number of completions.
    pub(super) fn collect(&self) -> usize {
        if self.operations.borrow().in_flight == 0 {
            return 0;
        }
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
        let mut operations = self.operations.borrow_mut();
        let mut done = 0;
        for completion in ring.completion() {
            operations.finish(completion.user_data(), completion.result());
            done += 1;
        }
        done
    }

    /// Blocks until no operation is in flight, so that buffers can be freed when the thread exits.
    pub(super) fn drain(&self) {
        while self.operations.borrow().in_flight > 0 {
            self.submit();
            if let Err(error) = self.ring.borrow().submit_and_wait(1) {
                tracing::debug!(%error, "waiting for the last operations");
            }
            self.collect();
        }
    }
}

impl Drop for DiskRing {
    /// Waits for in-flight operations, because the kernel may still access the buffers that are
    /// about to be freed.
    fn drop(&mut self) {
        self.drain();
    }
}

/// Like [`DiskRing::write`], but blocks the thread.
pub(super) fn write_now(
    file: &Descriptor,
    buffer: &WriteBuffer,
    from: usize,
    position: u64,
) -> io::Result<usize> {
    let slices = slices_of(buffer, from);
    let count = libc::c_int::try_from(slices.len()).expect("the slices are limited");
    let position = position + ByteCount::from(from).0;
    let position = libc::off_t::try_from(position).map_err(io::Error::other)?;
    // SAFETY: the slices point into the buffer, which outlives the call.
    let written = unsafe { libc::pwritev(file.as_raw_fd(), slices.as_ptr(), count, position) };
    usize::try_from(written).map_err(|_| io::Error::last_os_error())
}

/// Describes a buffer from index `from` on. Moving the buffer does not move that memory.
fn slices_of(buffer: &WriteBuffer, from: usize) -> Vec<libc::iovec> {
    let describe = |slice: &[u8]| libc::iovec {
        iov_base: slice.as_ptr().cast_mut().cast(),
        iov_len: slice.len(),
    };
    buffer.slices(from).take(SLICES_MAX).map(describe).collect()
}

impl Operations {
    fn finish(&mut self, user_data: u64, result: i32) {
        self.in_flight -= 1;
        let key = usize::try_from(user_data).expect("the user data is a key from `begin`");
        let slot = self
            .slots
            .get_mut(key)
            .expect("an operation keeps its slot until it completes");
        match std::mem::replace(&mut slot.state, State::Done(result)) {
            State::Waiting(waker) => {
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            State::Abandoned => drop(self.slots.remove(key)),
            State::Done(_) => unreachable!("an operation completes only once"),
        }
    }
}

/// A future for an operation's result and buffer. Dropping it does not cancel the operation.
struct Operation {
    ring: Rc<DiskRing>,
    key: usize,
}

impl Future for Operation {
    type Output = (io::Result<usize>, Option<Buffer>);

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut operations = self.ring.operations.borrow_mut();
        let slot = operations.slots.get_mut(self.key);
        let slot = slot.expect("an operation has its slot");
        match &mut slot.state {
            State::Waiting(waker) => {
                store_waker(waker, context);
                Poll::Pending
            }
            State::Done(result) => {
                let result =
                    usize::try_from(*result).map_err(|_| io::Error::from_raw_os_error(-*result));
                Poll::Ready((result, slot.buffer.take()))
            }
            State::Abandoned => unreachable!("an abandoned operation is never polled"),
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        let mut operations = self.ring.operations.borrow_mut();
        let slot = operations.slots.get_mut(self.key);
        let Some(slot) = slot else { return };
        match &slot.state {
            State::Done(_) => drop(operations.slots.remove(self.key)),
            State::Waiting(_) | State::Abandoned => slot.state = State::Abandoned,
        }
    }
}
