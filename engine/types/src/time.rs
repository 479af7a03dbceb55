//! Separate types for monotonic time, used by timers, and wall-clock time, used by records.

use std::time::Duration;

use crate::ids::display_as_number;

/// A point on the monotonic clock, for timers and latencies. The origin is arbitrary.
///
/// It counts nanoseconds, so that comparing two is one instruction. It saturates after 584 years.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(u64);

impl Monotonic {
    /// The clock's origin.
    pub const ZERO: Self = Self(0);

    /// A time that never comes.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the time that is `since_start` after the origin.
    #[inline]
    pub const fn from_start(since_start: Duration) -> Self {
        Self::ZERO.after(since_start)
    }

    /// Like [`Self::from_start`], for nanoseconds.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the time elapsed since the origin.
    #[inline]
    pub const fn since_start(self) -> Duration {
        Duration::from_nanos(self.0)
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    #[inline]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Returns the time `duration` later, saturating on overflow.
    #[inline]
    #[must_use]
    pub const fn after(self, duration: Duration) -> Self {
        let seconds = duration.as_secs().saturating_mul(1_000_000_000);
        let nanos = seconds.saturating_add(duration.subsec_nanos() as u64);
        Self(self.0.saturating_add(nanos))
    }
}

/// Wall-clock milliseconds since the Unix epoch. Use this for records and retention, never for
/// timers.
///
/// Negative values occur on the wire, where -1 means "no timestamp".
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimestampMs(pub i64);

impl TimestampMs {
    /// Kafka's value for "no timestamp".
    pub const NONE: Self = Self(-1);
}

display_as_number!(TimestampMs);

/// The current time on both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Used for timers.
    pub monotonic: Monotonic,
    /// Used for timestamps in records.
    pub wall: TimestampMs,
    /// Used to decide what has expired. It is before `wall` while a jump of the clock is in doubt.
    pub expiry: TimestampMs,
}

impl Now {
    /// Returns the time of a wall clock that is not in doubt.
    pub const fn new(monotonic: Monotonic, wall: TimestampMs) -> Self {
        Self {
            monotonic,
            wall,
            expiry: wall,
        }
    }
}
