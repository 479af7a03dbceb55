//! Recognizes a machine that its host pauses for using too much CPU time (decision 0021).
//!
//! Such a machine needs fewer wake-ups as well as fewer syncs, so its shards nap as they linger. A
//! capped disk never makes a timer late, so it causes no naps.

use std::time::Duration;

use types::Monotonic;

use super::limits::WINDOW;

/// A sleep that ends this late shows that the machine was paused.
pub(super) const PAUSE_MIN: Duration = Duration::from_micros(1_500);

/// Naps continue for this long after two pauses within a window.
const NAPPING_TIME: Duration = Duration::from_secs(64);

/// A nap ends this long before its linger, so that the requests that came meanwhile join the round.
pub(super) const NAP_MARGIN: Duration = Duration::from_micros(120);

#[derive(Debug, Default)]
pub(super) struct Naps {
    paused_at: Option<Monotonic>,
    until: Monotonic,
}

impl Naps {
    pub(super) fn are_on(&self, now: Monotonic) -> bool {
        now < self.until
    }

    /// Records a pause that has just ended. Several shards may report the same one.
    pub(super) fn record_pause(&mut self, now: Monotonic) {
        let last = self.paused_at.replace(now);
        if last.is_some_and(|last| (PAUSE_MIN..=WINDOW).contains(&now.since(last))) {
            self.until = now.after(NAPPING_TIME);
        }
    }
}
