//! The counters of a store.

use types::Latencies;

use crate::request::Operation;

/// The requests that have ended since the start, by operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metrics([Counters; Operation::ALL.len()]);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub succeeded: u64,
    pub missing: u64,
    pub failed: u64,
    /// The bytes of objects that were uploaded or downloaded successfully.
    pub bytes: u64,
    /// The durations, without the wait for a request's turn.
    pub latencies: Latencies,
}

impl Metrics {
    pub fn of(&self, operation: Operation) -> &Counters {
        &self.0[operation as usize]
    }

    pub(crate) fn of_mut(&mut self, operation: Operation) -> &mut Counters {
        &mut self.0[operation as usize]
    }

    /// Adds the counters of another shard.
    pub fn merge(&mut self, other: &Self) {
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            own.succeeded += other.succeeded;
            own.missing += other.missing;
            own.failed += other.failed;
            own.bytes += other.bytes;
            own.latencies.merge(&other.latencies);
        }
    }
}
