//! The kernel's clocks, random numbers and boot ID.

use std::num::NonZeroU64;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use types::{Monotonic, TimestampMs};

use super::sys;
use crate::clock_jumps::Origin;

/// The origin of the monotonic clock, shared by all shards, and the wall clock at that moment.
static START: LazyLock<(u64, Origin)> =
    LazyLock::new(|| (sys::monotonic_nanos(), Origin::new(wall_clock())));

/// Reads the time that the process believes. Call this first, because a jump before it is followed.
pub fn start_clocks() {
    LazyLock::force(&START);
}

pub(super) fn origin() -> &'static Origin {
    &START.1
}

pub(crate) fn now() -> Monotonic {
    let start = START.0;
    Monotonic::from_nanos(sys::monotonic_nanos().saturating_sub(start))
}

/// Reads the wall clock. Times before the Unix epoch are clamped to it.
pub(crate) fn wall_clock() -> TimestampMs {
    timestamp(SystemTime::now())
}

pub(crate) fn modified_at(path: &std::path::Path) -> Option<TimestampMs> {
    let file = std::fs::metadata(path)
        .ok()
        .filter(std::fs::Metadata::is_file)?;
    file.modified().ok().map(timestamp)
}

#[inline]
fn timestamp(time: SystemTime) -> TimestampMs {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

pub(crate) fn cpu_wait_time() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    parse_cpu_wait_time(&text).unwrap_or_default()
}

/// The second field has the nanoseconds on a run queue. See the kernel's `sched-stats.rst`.
fn parse_cpu_wait_time(schedstat: &str) -> Option<Duration> {
    let field = schedstat.split_whitespace().nth(1)?;
    field.parse().ok().map(Duration::from_nanos)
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
                "getrandom failed"
            ),
        }
    }
}

/// Returns the first 64 bits of the kernel's random boot UUID, which is enough to distinguish
/// boots. See random(4).
pub(crate) fn boot_id() -> Option<NonZeroU64> {
    parse_boot_id(&std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?)
}

fn parse_boot_id(uuid: &str) -> Option<NonZeroU64> {
    let digits: String = uuid.chars().filter(char::is_ascii_hexdigit).collect();
    NonZeroU64::new(u64::from_str_radix(digits.get(..16)?, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_cpu_is_the_second_field() {
        let found = parse_cpu_wait_time("900 82224 1\n");
        assert_eq!(found, Some(Duration::from_nanos(82_224)));
        assert_eq!(parse_cpu_wait_time(""), None);
    }

    #[test]
    fn the_boot_id_is_a_prefix_of_the_uuid() {
        let found = parse_boot_id("0123abcd-4567-89ef-8000-000000000001\n");
        assert_eq!(found, NonZeroU64::new(0x0123_abcd_4567_89ef));
        for other in ["", "0123abcd", "00000000-0000-0000-8000-000000000001"] {
            assert_eq!(parse_boot_id(other), None);
        }
    }

    #[test]
    fn the_boot_id_is_stable() {
        assert!(boot_id().is_some());
        assert_eq!(boot_id(), boot_id());
    }
}
