//! What is said in the log about other nodes.

use std::cell::RefCell;

use runtime::LogRateLimiter;

/// Says one kind of thing about other nodes: each reason once, and then seldom.
pub(super) struct Warnings {
    what: &'static str,
    told: LogRateLimiter,
    /// The last reason that was told.
    last: RefCell<String>,
}

impl Warnings {
    pub(super) fn new(what: &'static str) -> Self {
        Self {
            what,
            told: LogRateLimiter::default(),
            last: RefCell::default(),
        }
    }

    pub(super) fn tell(&self, node: &dyn std::fmt::Display, reason: String) {
        let is_new = *self.last.borrow() != reason;
        if is_new || self.told.is_due() {
            tracing::warn!(%node, reason, "{}", self.what);
            *self.last.borrow_mut() = reason;
        }
    }
}
