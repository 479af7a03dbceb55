//! Tracks the operations that depend on glommio's reactor, and forces the executor to run it.
//!
//! glommio only polls its rings between turns. A turn lasts until no task is runnable, and
//! `yield_now` does not end it. Reading an always-ready eventfd does, because the completion is
//! only seen after the rings are polled. That takes 8 us, whereas a 1 us timer takes 35 to 44 us.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Duration;

use glommio::io::BufferedFile;

use super::sys;
use super::turn::TURN_MAX;

/// A shard that is awake runs the reactor this often even with no tracked operation, to release
/// those that were dropped. A run costs about ten system calls.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The shard's interface to glommio's reactor.
pub(super) struct Reactor {
    /// An eventfd that is always readable.
    ready: BufferedFile,
    /// The number of pending operations that only the reactor can complete.
    pending: Cell<usize>,
    /// The same, including those that nobody waits for any more.
    uncollected: Cell<u64>,
}

impl Reactor {
    pub(super) fn new() -> io::Result<Self> {
        // In semaphore mode, each read decrements the counter by one, so 2^62 never runs out.
        let event = sys::event_fd(1, libc::EFD_SEMAPHORE)?;
        sys::event_add(event.as_fd(), 1 << 62)?;
        Ok(Self {
            ready: sys::ring_file(event),
            pending: Cell::new(0),
            uncollected: Cell::new(0),
        })
    }

    /// Returns whether an operation is pending, in which case the shard must sleep in the reactor.
    pub(super) fn is_needed(&self) -> bool {
        self.pending.get() > 0
    }

    /// Returns whether one of glommio's threads may still deliver a result.
    pub(super) fn may_get_result(&self) -> bool {
        self.uncollected.get() > 0
    }

    /// Returns whether the reactor must run, given that it last ran `away` ago.
    pub(super) fn is_due(&self, away: Duration) -> bool {
        away > if self.is_needed() { TURN_MAX } else { AGE_MAX }
    }

    /// Makes the executor run its reactor after all other runnable tasks.
    pub(super) async fn pass(&self) {
        // An error, such as no memory for the request, only makes the current turn longer.
        if let Err(error) = self.ready.read_at(0, 8).await {
            tracing::debug!(%error, "cannot end a scheduling turn early");
        }
    }

    /// Tracks a future that only glommio's reactor can complete.
    ///
    /// Every glommio future that uses its rings, threads or timers must go through here. Otherwise
    /// the shard may sleep outside the reactor and miss the completion.
    ///
    /// The future is boxed, which keeps the enclosing futures small.
    pub(super) fn track<F: Future>(
        self: &Rc<Self>,
        operation: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let operation = Box::pin(operation);
        let reactor = Rc::clone(self);
        async move {
            let guard = PendingGuard::new(reactor);
            guard.0.uncollected.update(|count| count + 1);
            let result = operation.await;
            guard.0.uncollected.update(|count| count - 1);
            drop(guard);
            result
        }
    }
}

/// Counts as a pending operation until it is dropped.
struct PendingGuard(Rc<Reactor>);

impl PendingGuard {
    fn new(reactor: Rc<Reactor>) -> Self {
        reactor.pending.set(reactor.pending.get() + 1);
        Self(reactor)
    }
}

impl Drop for PendingGuard {
    fn drop(&mut self) {
        let pending = &self.0.pending;
        pending.set(pending.get() - 1);
    }
}
