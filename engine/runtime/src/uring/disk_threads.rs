//! Runs disk operations as blocking system calls on threads, for a shard without io_uring.
//!
//! Each shard has two pools for each data directory, so a hung disk only blocks its own operations.
//! One is for reads, and both are separate from those of `file_threads`, so that a commit round
//! never waits for a slow read or the removal of a file.

#![expect(
    unsafe_code,
    reason = "threads access buffers whose lifetime the caller guarantees"
)]

use std::cell::RefCell;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, mpsc};

use super::descriptor::Descriptor;
use super::disk_call::Call;
use super::file_threads::Pool;
use super::priority::Priority;
use super::sys;

/// The threads of one pool, which start on demand. This covers a shard's concurrent checkpoint
/// syncs and large appends, so that a commit round does not wait for a thread.
pub(super) const THREADS_MAX: usize = 32;

/// The key of an operation, and its result.
type Completion = (usize, io::Result<usize>);

/// The pools of one directory.
#[derive(Clone)]
pub(super) struct Pools {
    pub(super) reads: Arc<Pool>,
    pub(super) writes: Arc<Pool>,
}

pub(super) struct DiskThreads {
    pools: RefCell<Vec<Pools>>,
    outbox: Arc<Outbox>,
    /// Holds at most one item for each operation in flight.
    completions: mpsc::Receiver<Completion>,
}

/// The threads' side of the completions.
struct Outbox {
    completions: mpsc::Sender<Completion>,
    eventfd: OwnedFd,
}

impl DiskThreads {
    pub(super) fn new() -> io::Result<Self> {
        let (sender, completions) = mpsc::channel();
        Ok(Self {
            pools: RefCell::default(),
            outbox: Arc::new(Outbox {
                completions: sender,
                eventfd: sys::event_fd(0, libc::EFD_NONBLOCK)?,
            }),
            completions,
        })
    }

    pub(super) fn eventfd(&self) -> BorrowedFd<'_> {
        self.outbox.eventfd.as_fd()
    }

    /// Starts an operation.
    ///
    /// Its file and memory must stay valid, and the buffer of a read unused, until
    /// [`DiskThreads::collect`] has reported `key`.
    pub(super) unsafe fn begin(&self, key: usize, file: &Descriptor, call: Call) {
        let (outbox, number) = (Arc::clone(&self.outbox), file.as_raw_fd());
        let pools = self.pools_of(file.pool().directory());
        let pool = match call {
            Call::Read { .. } => pools.reads,
            Call::Write { .. } | Call::SyncData | Call::Allocate { .. } => pools.writes,
        };
        pool.run_detached(move || {
            // SAFETY: the caller keeps the file and the memory until the completion is sent.
            let result = unsafe { call.run(number) };
            let sent = outbox.completions.send((key, result));
            sent.expect("a shard waits for its operations before it ends");
            sys::event_add(outbox.eventfd.as_fd(), 1).expect("the counter does not overflow");
        });
    }

    /// Reports the key and the result of each operation that has completed.
    pub(super) fn collect(&self, mut finish: impl FnMut(usize, io::Result<usize>)) {
        for (key, result) in self.completions.try_iter() {
            finish(key, result);
        }
    }

    /// Blocks until an operation completes, and reports it.
    pub(super) fn wait(&self, finish: impl FnOnce(usize, io::Result<usize>)) {
        let (key, result) = self.completions.recv().expect("the outbox has a sender");
        finish(key, result);
    }

    /// Starts the first threads of a directory, before a hung disk can have used up the process's
    /// limit on threads.
    pub(super) fn reserve(&self, directory: &Path) {
        let Pools { reads, writes } = self.pools_of(Some(directory));
        for pool in [reads, writes] {
            pool.run_detached(|| ());
        }
    }

    pub(super) fn pools_of(&self, directory: Option<&Path>) -> Pools {
        let mut all = self.pools.borrow_mut();
        if let Some(pools) = all.iter().find(|it| it.reads.directory() == directory) {
            return pools.clone();
        }
        let pools = Pools {
            reads: Pool::new("disk-read", directory, THREADS_MAX, Priority::Normal),
            writes: Pool::new("disk", directory, THREADS_MAX, Priority::Normal),
        };
        all.push(pools.clone());
        pools
    }
}
