//! Lets a task yield until the pump has polled all I/O.
//!
//! glommio's `yield_now` would only requeue the task behind those that are already runnable.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use super::pump_waker::PumpWaker;

#[derive(Debug)]
pub(super) struct IoPolls {
    count: Cell<u64>,
    waiting: RefCell<Vec<Waker>>,
    pump: Rc<PumpWaker>,
}

impl IoPolls {
    pub(super) fn new(pump: Rc<PumpWaker>) -> Self {
        Self {
            count: Cell::new(0),
            waiting: RefCell::default(),
            pump,
        }
    }

    /// Returns whether any task is waiting for the next poll.
    pub(super) fn is_awaited(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    /// Records that I/O was polled, and wakes the waiting tasks.
    pub(super) fn complete(&self) {
        self.count.set(self.count.get() + 1);
        for waker in self.waiting.take() {
            waker.wake();
        }
    }

    /// Waits until the pump next polls all I/O.
    pub(super) fn next(self: &Rc<Self>) -> NextIoPoll {
        NextIoPoll {
            before: self.count.get(),
            registered: None,
            polls: Rc::clone(self),
        }
    }
}

/// The future returned by [`IoPolls::next`].
#[derive(Debug)]
pub(super) struct NextIoPoll {
    /// The poll count when the wait began.
    before: u64,
    /// The registered waker, kept so that a spurious wake-up does not register the task twice.
    registered: Option<Waker>,
    polls: Rc<IoPolls>,
}

impl Future for NextIoPoll {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.polls.count.get() > self.before {
            return Poll::Ready(());
        }
        let waker = context.waker();
        if !matches!(&self.registered, Some(registered) if registered.will_wake(waker)) {
            self.registered = Some(waker.clone());
            self.polls.waiting.borrow_mut().push(waker.clone());
        }
        self.polls.pump.wake();
        Poll::Pending
    }
}
