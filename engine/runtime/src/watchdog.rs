//! Stall statistics.

use crate::contract::Stalls;

/// Returns the current shard's stall statistics, which are always zero in the simulator.
pub fn stalls() -> Stalls {
    ambient!(stalls())
}
