//! Rate limiting for log messages.

use std::cell::Cell;
use std::time::Duration;

use types::Monotonic;

/// The minimum interval between two occurrences of a message.
const INTERVAL: Duration = Duration::from_mins(1);

/// Limits a recurring log message to once a minute.
#[derive(Debug, Default)]
pub struct LogRateLimiter {
    last: Cell<Option<Monotonic>>,
}

impl LogRateLimiter {
    /// Returns whether the message should be logged now. After returning true, it returns false for
    /// a minute.
    pub fn is_due(&self) -> bool {
        let now = crate::now();
        let last = self.last.get();
        let is_due = last.is_none_or(|last| now.since(last) >= INTERVAL);
        if is_due {
            self.last.set(Some(now));
        }
        is_due
    }
}
