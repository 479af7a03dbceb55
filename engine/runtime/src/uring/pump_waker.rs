//! Wakes the pump while it sleeps in glommio's reactor. This is a separate module to avoid an
//! import cycle.

use std::cell::{Cell, RefCell};
use std::task::{Context, Poll, Waker};

/// A handle for components that need to interrupt the pump's sleep.
#[derive(Debug, Default)]
pub(super) struct PumpWaker {
    pump: RefCell<Option<Waker>>,
    woken: Cell<bool>,
}

impl PumpWaker {
    pub(super) fn wake(&self) {
        self.woken.set(true);
        if let Some(pump) = self.pump.borrow_mut().take() {
            pump.wake();
        }
    }

    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<()> {
        if self.woken.take() {
            return Poll::Ready(());
        }
        *self.pump.borrow_mut() = Some(context.waker().clone());
        Poll::Pending
    }
}
