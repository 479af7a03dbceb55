//! The timer with which a driver wakes its state machine.

use runtime::Watch;
use types::Monotonic;

/// Holds the deadline for which the timer is armed.
pub(crate) struct Alarm(Watch<Option<Monotonic>>);

impl Alarm {
    pub(crate) fn new() -> Self {
        Self(Watch::new(None))
    }

    /// Arms the timer, unless it already fires by `deadline`. Most requests only postpone the
    /// deadline, so a later one is picked up when the timer fires.
    pub(crate) fn fire_by(&self, deadline: Option<Monotonic>) {
        if deadline.is_some_and(|wanted| self.0.get().is_none_or(|armed| wanted < armed)) {
            self.0.set(deadline);
        }
    }

    /// Calls `expire` at each deadline, which it may set again.
    pub(crate) async fn run(&self, mut expire: impl FnMut()) {
        loop {
            self.due().await;
            expire();
            // More timers may be due.
            runtime::yield_if_due().await;
        }
    }

    /// Waits for the deadline, and disarms the timer.
    pub(crate) async fn due(&self) {
        loop {
            let changed = self.0.changed();
            let Some(deadline) = self.0.get() else {
                changed.await;
                continue;
            };
            runtime::race(changed, runtime::sleep_until(deadline)).await;
            if self.0.get() == Some(deadline) && runtime::now() >= deadline {
                self.0.set(None);
                return;
            }
        }
    }
}
