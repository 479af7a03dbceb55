//! Clocks and random numbers. In the simulator, time is virtual and randomness comes from the seed.

use std::time::Duration;

use types::{Monotonic, TimestampMs};

/// Reads the monotonic clock. All shards of a process share its origin.
pub fn now() -> Monotonic {
    dispatch!(now())
}

/// Returns the monotonic time at which the shard's current turn began, without reading the clock.
///
/// The result lags only slightly unless the shard is stalled, so it suits timeouts measured in
/// seconds.
pub fn coarse_now() -> Monotonic {
    dispatch!(coarse_now())
}

/// Returns the total time for which the shard has been awake, up to the start of its current turn.
pub fn busy_time() -> Duration {
    dispatch!(busy_time())
}

/// Returns the total time for which the shard's thread was ready to run, but had to wait for a CPU. It is zero
/// if the kernel does not tell. This reads a file, so call it only after something was slow.
pub fn cpu_wait_time() -> Duration {
    dispatch!(cpu_wait_time())
}

/// Reads the wall clock, which may jump forward or backward. Whatever expires uses
/// [`crate::expiry_time`] and [`crate::stamp_time`] instead.
pub fn wall_clock() -> TimestampMs {
    dispatch!(wall_clock())
}

/// Returns the wall clock at the last change of a regular file, if that is known. This may block
/// the shard, so it is only for a start.
pub fn modified_at(path: &std::path::Path) -> Option<TimestampMs> {
    dispatch!(modified_at(path))
}

pub fn random_u64() -> u64 {
    u64::from_le_bytes(random_bytes())
}

pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    dispatch!(fill_random(&mut bytes));
    bytes
}
