//! Broker and partition epochs.

use std::fmt;

/// Identifies one registration of a broker. A later registration has a higher epoch, which fences
/// requests from earlier ones (KIP-903).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerEpoch(pub i64);

impl fmt::Display for BrokerEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Counts the changes to a partition's leader or replicas, starting at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionEpoch(pub i32);

impl PartitionEpoch {
    /// Returns the next epoch. Panics after 2^31 - 1 changes.
    #[must_use]
    pub fn next(self) -> Self {
        let next = self.0.checked_add(1);
        Self(next.expect("partition epochs stay below 2^31"))
    }
}
