//! The time: the only place that reads it.

use std::time::{Duration, Instant, SystemTime};

/// Reads the monotonic clock.
#[expect(
    clippy::disallowed_methods,
    reason = "limits of real processes are in real time"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns the wall-clock time since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "a history has real dates")]
pub(crate) fn since_1970() -> Duration {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap_or_default()
}
