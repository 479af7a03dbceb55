//! Rate limiting for log messages.

use crate::throttle::Throttle;

/// Limits a recurring log message to once a minute.
#[derive(Debug, Default)]
pub struct Seldom(Throttle);

impl Seldom {
    /// Returns whether to log now.
    pub fn is_due(&self) -> bool {
        self.0.is_due(crate::now())
    }
}
