//! Separate types for monotonic time, used by timers, and wall-clock time, used by records.

use std::time::Duration;

use crate::ids::display_as_number;

/// A point on the monotonic clock, for timers and latencies. The origin is arbitrary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(Duration);

impl Monotonic {
    /// The clock's origin.
    pub const ZERO: Self = Self(Duration::ZERO);

    /// A time that never comes.
    pub const MAX: Self = Self(Duration::MAX);

    /// Returns the time that is `since_start` after the origin.
    pub const fn from_start(since_start: Duration) -> Self {
        Self(since_start)
    }

    /// Returns the time elapsed since the origin.
    pub const fn since_start(self) -> Duration {
        self.0
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the time `duration` later, saturating on overflow.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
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
