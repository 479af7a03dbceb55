//! The user on whose behalf code runs, and the processing time that it has yet to pay for.
//!
//! The payer is set while a request is polled, and follows its work to helper threads. Code that
//! the request calls therefore needs no argument for it, and cannot forget one (decision 0081).

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use types::{Monotonic, Principal};

use crate::clock::now;

thread_local! {
    static CURRENT: RefCell<Payer> = const { RefCell::new(Payer::of(Principal::ANONYMOUS)) };
    /// The time that this shard has counted for any payer.
    static COUNTED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The start of some work on a shard, which does not wait.
#[derive(Clone, Copy, Debug)]
pub struct Stint {
    started: Monotonic,
    counted: Duration,
}

impl Stint {
    pub fn start() -> Self {
        Self {
            started: now(),
            counted: COUNTED.get(),
        }
    }

    /// Adds the time since the start to a payer, except for the stints within this one.
    pub fn end(self, payer: &Payer) {
        let elapsed = now().since(self.started);
        let within = COUNTED.replace(self.counted + elapsed);
        payer.add(elapsed.saturating_sub(within.saturating_sub(self.counted)));
    }
}

/// The user that work is done for. It is `Send`, and its clones share the unpaid time.
///
/// The default stands for anonymous clients without a quota, and for the node's own work.
#[derive(Clone, Debug, Default)]
pub struct Payer {
    user: Principal,
    /// In nanoseconds. Without it, no clock is read.
    unpaid: Option<Arc<AtomicU64>>,
}

impl Payer {
    /// Returns a payer whose time is not measured.
    pub const fn of(user: Principal) -> Self {
        Self { user, unpaid: None }
    }

    /// Returns a payer whose time is measured.
    pub fn timed(user: Principal) -> Self {
        let unpaid = Some(Arc::default());
        Self { user, unpaid }
    }

    /// Returns the payer of the calling code.
    pub fn current() -> Self {
        CURRENT.with_borrow(Self::clone)
    }

    pub fn user(&self) -> &Principal {
        &self.user
    }

    /// Returns whether this is the default payer, for which a scope changes nothing.
    pub fn is_nobody(&self) -> bool {
        self.user.is_anonymous() && self.unpaid.is_none()
    }

    /// Returns the time since the last call, of all clones.
    pub fn take_time(&self) -> Duration {
        let unpaid = self.unpaid.as_ref();
        Duration::from_nanos(unpaid.map_or(0, |it| it.swap(0, Ordering::Relaxed)))
    }

    /// Returns whether no time is unpaid, and no clone can add any.
    pub fn is_settled(&self) -> bool {
        (self.unpaid.as_ref())
            .is_none_or(|it| Arc::strong_count(it) == 1 && it.load(Ordering::Relaxed) == 0)
    }

    /// Runs `work` on a shard as this payer.
    pub fn enter<T>(&mut self, work: impl FnOnce() -> T) -> T {
        // One call of `work`, so that it is compiled once.
        let is_somebody = !self.is_nobody();
        let stint = self.is_timed().then(Stint::start);
        if is_somebody {
            self.swap();
        }
        let result = work();
        if is_somebody {
            self.swap();
        }
        if let Some(stint) = stint {
            stint.end(self);
        }
        result
    }

    /// Polls a future as this payer. The time for which it waits does not count.
    pub fn scope<F: Future + Unpin>(mut self, mut future: F) -> impl Future<Output = F::Output> {
        poll_fn(move |context| self.enter(|| Pin::new(&mut future).poll(context)))
    }

    fn swap(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self));
    }

    pub fn is_timed(&self) -> bool {
        self.unpaid.is_some()
    }

    /// Adds unpaid time, if the time of this payer is measured.
    pub fn add(&self, time: Duration) {
        if let Some(unpaid) = &self.unpaid {
            let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
            unpaid.fetch_add(nanos, Ordering::Relaxed);
        }
    }
}
