//! A shard's timers, fired by its pump.
//!
//! glommio only fires its own timers in the reactor, which a busy shard avoids.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use types::Monotonic;

use super::clock;
use super::pump_waker::PumpWaker;

/// The pending timers, ordered by deadline and then by registration.
#[derive(Debug)]
pub(super) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    created: Cell<u64>,
    pump: Rc<PumpWaker>,
}

type Key = (Monotonic, u64);

impl Timers {
    pub(super) fn new(pump: Rc<PumpWaker>) -> Self {
        Self {
            waiting: RefCell::default(),
            created: Cell::new(0),
            pump,
        }
    }

    pub(super) fn sleep_until(self: &Rc<Self>, deadline: Monotonic) -> Sleep {
        Sleep {
            deadline,
            key: None,
            timers: Rc::clone(self),
        }
    }

    /// Returns the earliest pending deadline.
    pub(super) fn earliest(&self) -> Option<Monotonic> {
        let waiting = self.waiting.borrow();
        waiting.first_key_value().map(|((at, _), _)| *at)
    }

    /// Wakes all expired timers and returns their count.
    pub(super) fn fire(&self, now: Monotonic) -> usize {
        let mut fired = 0;
        while self.earliest().is_some_and(|at| at <= now) {
            let first = self.waiting.borrow_mut().pop_first();
            first.expect("a timer is due").1.wake();
            fired += 1;
        }
        fired
    }
}

/// The future returned by [`Timers::sleep_until`].
pub(super) struct Sleep {
    deadline: Monotonic,
    key: Option<Key>,
    timers: Rc<Timers>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let timers = &self.timers;
        if let Some(key) = self.key {
            // The pump removes a timer when it is due, so the clock need not be read again.
            let mut waiting = timers.waiting.borrow_mut();
            let Some(waker) = waiting.get_mut(&key) else {
                return Poll::Ready(());
            };
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        if clock::now() >= self.deadline {
            return Poll::Ready(());
        }
        let is_earliest = timers.earliest().is_none_or(|at| self.deadline < at);
        timers.created.set(timers.created.get() + 1);
        let key = (self.deadline, timers.created.get());
        let waker = context.waker().clone();
        timers.waiting.borrow_mut().insert(key, waker);
        if is_earliest {
            // The pump may be sleeping until a later deadline.
            timers.pump.wake();
        }
        self.key = Some(key);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.timers.waiting.borrow_mut().remove(&key);
        }
    }
}
