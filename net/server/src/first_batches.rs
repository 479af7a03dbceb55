//! Stops later in-flight batches from overtaking a producer's first batch to a partition.
//!
//! A log accepts any sequence number from an unknown producer, because that producer's state may
//! have expired. If it rejected the first batch and stored the second, every retry of the first
//! would be out of order (KAFKA-15591).

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use types::{ErrorCode, Monotonic};
use wire::messages::topic::TopicRef;

/// Bounds the memory used per connection.
const PARTITIONS_MAX: usize = 4_096;

/// After this long, no batch sent after the first one is still in flight, and another broker may
/// have stored the first one.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(30);

/// The partitions for which a connection has sent a batch with sequence number 0 that may still be
/// retried.
///
/// The key is a hash of the topic and partition as given in the request, because the topic may not
/// exist yet and its name may be long.
#[derive(Clone, Debug, Default)]
pub struct FirstBatches(BTreeMap<u64, Monotonic>);

impl FirstBatches {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records a batch with sequence number 0. Call this when its request is read.
    pub fn note(&mut self, topic: &TopicRef<'_>, partition: i32, received: Monotonic) {
        self.0.insert(key(topic, partition), received);
        if self.0.len() > PARTITIONS_MAX {
            self.0.pop_first();
        }
    }

    /// Returns whether a batch received at `received` follows a first batch that may still be
    /// retried.
    pub fn is_unresolved(&self, topic: &TopicRef<'_>, partition: i32, received: Monotonic) -> bool {
        let is_recent = |&first: &Monotonic| received.since(first) < IN_FLIGHT_MAX;
        !self.is_empty() && self.0.get(&key(topic, partition)).is_some_and(is_recent)
    }

    /// Records the result of the partition's next batch, and forgets the partition unless the
    /// client will retry.
    pub fn record_result(&mut self, topic: &TopicRef<'_>, partition: i32, code: ErrorCode) {
        let will_be_retried = matches!(
            code,
            ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::NotEnoughReplicas
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::KafkaStorageError
                | ErrorCode::RequestTimedOut
                | ErrorCode::OutOfOrderSequenceNumber
        );
        if !will_be_retried && !self.is_empty() {
            self.0.remove(&key(topic, partition));
        }
    }
}

fn key(topic: &TopicRef<'_>, partition: i32) -> u64 {
    let mut hasher = DefaultHasher::new();
    (topic, partition).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Monotonic = Monotonic::ZERO;

    fn topic(name: &str) -> TopicRef<'_> {
        TopicRef::Name(name.into())
    }

    #[test]
    fn a_first_batch_is_unresolved_until_it_is_stored_or_fails_permanently() {
        for last in [ErrorCode::None, ErrorCode::MessageTooLarge] {
            let mut batches = FirstBatches::default();
            batches.note(&topic("a"), 0, NOW);
            assert!(!batches.is_unresolved(&topic("a"), 1, NOW));
            assert!(!batches.is_unresolved(&topic("b"), 0, NOW));
            batches.record_result(&topic("a"), 0, ErrorCode::NotLeaderOrFollower);
            batches.record_result(&topic("a"), 0, ErrorCode::OutOfOrderSequenceNumber);
            batches.record_result(&topic("b"), 0, last);
            assert!(batches.is_unresolved(&topic("a"), 0, NOW));
            batches.record_result(&topic("a"), 0, last);
            assert!(batches.is_empty());
        }
    }

    #[test]
    fn a_first_batch_is_unresolved_for_at_most_30_seconds() {
        let mut batches = FirstBatches::default();
        batches.note(&topic("a"), 0, NOW);
        let after = |millis| NOW.after(Duration::from_millis(millis));
        assert!(batches.is_unresolved(&topic("a"), 0, after(29_999)));
        assert!(!batches.is_unresolved(&topic("a"), 0, after(30_000)));
    }

    #[test]
    fn a_connection_remembers_4096_partitions() {
        let mut batches = FirstBatches::default();
        for partition in 0..5_000 {
            batches.note(&topic("a"), partition, NOW);
        }
        assert_eq!(batches.0.len(), 4_096);
    }
}
