//! Clocks and random numbers. In the simulator, time is virtual and randomness comes from the seed.

use types::{Monotonic, TimestampMs};

/// Reads the monotonic clock. All shards of a process share its origin.
pub fn now() -> Monotonic {
    ambient!(now())
}

/// Returns the monotonic time at which the shard's current turn began, without reading the clock.
///
/// The result lags only slightly unless the shard is stalled, so it suits timeouts measured in
/// seconds.
pub fn recently() -> Monotonic {
    ambient!(recently())
}

/// Reads the wall clock, which may jump forward or backward.
pub fn wall_clock() -> TimestampMs {
    ambient!(wall_clock())
}
