//! The kernel's clocks, random numbers and boot ID.

use std::sync::LazyLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use types::{Monotonic, TimestampMs};

use super::sys;

/// The origin of the monotonic clock, shared by all shards.
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

pub(crate) fn now() -> Monotonic {
    Monotonic::from_start(START.elapsed())
}

/// Reads the wall clock. Times before the Unix epoch are clamped to it.
pub(crate) fn wall_clock() -> TimestampMs {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Fills a buffer using getrandom(2).
///
/// Panics if the call fails with anything other than `EINTR`.
pub(crate) fn fill_random(bytes: &mut [u8]) {
    let mut filled = 0;
    while filled < bytes.len() {
        let rest = bytes.get_mut(filled..).unwrap_or_default();
        match sys::random(rest) {
            Ok(count) => filled += count,
            Err(error) => assert_eq!(
                error.kind(),
                std::io::ErrorKind::Interrupted,
                "the kernel gives random bytes"
            ),
        }
    }
}
