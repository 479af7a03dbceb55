//! Stops later in-flight batches from overtaking the first batch that a partition gets.
//!
//! A log accepts any sequence number from an unknown producer, because that producer's state may
//! have expired. If it rejected the first batch and stored the second, every retry of the first
//! would be out of order (KAFKA-15591).

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use types::{ErrorCode, Monotonic, Sequence};
use wire::messages::topic::TopicRef;

/// Bounds the memory used per connection.
const PARTITIONS_MAX: usize = 4_096;

/// After this long, no batch sent after the first one is still in flight, and another broker may
/// have stored the first one.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(30);

/// The partitions for which a connection has sent a batch that may still be retried.
///
/// The key is a hash of the topic and partition as given in the request, because the topic may not
/// exist yet and its name may be long.
#[derive(Clone, Debug, Default)]
pub struct FirstBatches(BTreeMap<u64, First>);

#[derive(Clone, Copy, Debug)]
struct First {
    sequence: Sequence,
    received: Monotonic,
    /// The latest batch that came behind it.
    follower: Option<Sequence>,
    /// The error that the batches behind it get.
    error: Option<ErrorCode>,
}

impl FirstBatches {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the partition has a batch that later ones must not overtake.
    pub fn contains(&self, topic: &TopicRef<'_>, partition: i32) -> bool {
        self.0.contains_key(&key(topic, partition))
    }

    /// Records a batch that later ones must not overtake, unless it follows such a batch itself.
    /// Call this when its request is read, after [`Self::is_behind`].
    pub fn note(
        &mut self,
        topic: &TopicRef<'_>,
        partition: i32,
        sequence: Sequence,
        received: Monotonic,
    ) {
        let first = First {
            sequence,
            received,
            follower: None,
            error: None,
        };
        self.0.entry(key(topic, partition)).or_insert(first);
        if self.0.len() > PARTITIONS_MAX {
            self.0.pop_first();
        }
    }

    /// Returns whether a batch follows a first batch that may still be retried. Call this for every
    /// batch, when its request is read.
    pub fn is_behind(
        &mut self,
        topic: &TopicRef<'_>,
        partition: i32,
        sequence: Sequence,
        received: Monotonic,
    ) -> bool {
        if self.is_empty() {
            return false;
        }
        let key = key(topic, partition);
        let Some(first) = self.0.get_mut(&key) else {
            return false;
        };
        // Clients retry in order, so a retry that skips the first batch shows that another broker
        // has stored it.
        let is_retry = first.follower.is_some_and(|it| !sequence.follows(it));
        let is_behind = sequence.follows(first.sequence)
            && !is_retry
            && received.since(first.received) < IN_FLIGHT_MAX;
        if is_behind {
            first.follower = Some(sequence);
        } else {
            self.0.remove(&key);
        }
        is_behind
    }

    /// Records the result of the partition's next batch, and forgets the partition unless the
    /// client will retry.
    ///
    /// Returns a retriable error for a batch that was held back. Its client may have had the first
    /// batch stored by another broker, and would then take a sequence error as fatal.
    pub fn record_result(
        &mut self,
        topic: &TopicRef<'_>,
        partition: i32,
        code: ErrorCode,
    ) -> Option<ErrorCode> {
        if self.is_empty() {
            return None;
        }
        let key = key(topic, partition);
        let first = self.0.get_mut(&key)?;
        match code {
            ErrorCode::OutOfOrderSequenceNumber if first.error.is_some() => {
                return first.follower.and(first.error);
            }
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::KafkaStorageError
            | ErrorCode::RequestTimedOut
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId => first.error = Some(code),
            // These would be false for a batch that is sound and was not appended.
            ErrorCode::NotEnoughReplicasAfterAppend | ErrorCode::CorruptMessage
                if first.error.is_some() => {}
            // The shard forgets this refusal if the topic is recreated before the next batch.
            ErrorCode::CorruptMessage => first.error = Some(ErrorCode::NotEnoughReplicas),
            // Without an error to repeat, a later batch could not be told to retry. The log or its
            // shard keeps it behind a first batch that may still be retried.
            _ => {
                self.0.remove(&key);
            }
        }
        None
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

    fn sequence(number: i32) -> Sequence {
        Sequence::new(number).unwrap()
    }

    fn after(first: i32) -> FirstBatches {
        let mut batches = FirstBatches::default();
        batches.note(&topic("a"), 0, sequence(first), NOW);
        batches
    }

    #[test]
    fn a_first_batch_is_unresolved_until_it_is_stored_or_fails_permanently() {
        for last in [ErrorCode::None, ErrorCode::MessageTooLarge] {
            let mut batches = after(0);
            assert!(!batches.is_behind(&topic("a"), 1, sequence(1), NOW));
            assert!(!batches.is_behind(&topic("b"), 0, sequence(1), NOW));
            batches.record_result(&topic("a"), 0, ErrorCode::NotLeaderOrFollower);
            batches.record_result(&topic("a"), 0, ErrorCode::OutOfOrderSequenceNumber);
            batches.record_result(&topic("b"), 0, last);
            assert!(batches.is_behind(&topic("a"), 0, sequence(1), NOW));
            batches.record_result(&topic("a"), 0, last);
            assert!(batches.is_empty());
        }
    }

    #[test]
    fn a_first_batch_is_unresolved_for_at_most_30_seconds() {
        let mut batches = after(0);
        let after = |millis| NOW.after(Duration::from_millis(millis));
        assert!(batches.is_behind(&topic("a"), 0, sequence(1), after(29_999)));
        assert!(!batches.is_behind(&topic("a"), 0, sequence(2), after(30_000)));
    }

    #[test]
    fn batches_are_behind_the_first_until_the_client_retries() {
        for retried in [i32::MAX, 0] {
            let mut batches = after(i32::MAX);
            let behind =
                [0, 1, retried].map(|it| batches.is_behind(&topic("a"), 0, sequence(it), NOW));
            assert_eq!(behind, [true, true, false]);
            assert!(batches.is_empty());
        }
    }

    #[test]
    fn a_client_that_returns_from_another_leader_is_held_back_only_once() {
        let mut batches = after(5);
        let behind =
            [6, 7, 10, 11, 10].map(|it| batches.is_behind(&topic("a"), 0, sequence(it), NOW));
        assert_eq!(behind, [true, true, true, true, false]);
    }

    #[test]
    fn any_number_of_held_back_batches_can_be_retried() {
        let (refusal, gap) = (
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::OutOfOrderSequenceNumber,
        );
        let mut batches = after(5);
        assert_eq!(batches.record_result(&topic("a"), 0, refusal), None);
        // Four were in flight. The client sends the others after another leader has stored those.
        for number in 6..15 {
            assert!(batches.is_behind(&topic("a"), 0, sequence(number), NOW));
            assert_eq!(batches.record_result(&topic("a"), 0, gap), Some(refusal));
        }
        assert!(!batches.is_behind(&topic("a"), 0, sequence(10), NOW));
        assert_eq!(batches.record_result(&topic("a"), 0, gap), None);
    }

    #[test]
    fn a_batch_behind_an_unknown_topic_gets_the_same_error() {
        for refusal in [
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::UnknownTopicId,
        ] {
            let (mut batches, gap) = (after(0), ErrorCode::OutOfOrderSequenceNumber);
            assert_eq!(batches.record_result(&topic("a"), 0, refusal), None);
            assert!(batches.is_behind(&topic("a"), 0, sequence(1), NOW));
            assert_eq!(batches.record_result(&topic("a"), 0, gap), Some(refusal));
        }
    }

    #[test]
    fn a_batch_that_reached_the_log_holds_nothing_back_after_its_response() {
        for code in [
            ErrorCode::NotEnoughReplicasAfterAppend,
            ErrorCode::OutOfOrderSequenceNumber,
        ] {
            // Another leader stores the batch, and the client returns with the next one.
            let mut batches = after(2);
            batches.record_result(&topic("a"), 0, code);
            assert!(!batches.is_behind(&topic("a"), 0, sequence(3), NOW));

            let mut batches = after(2);
            batches.record_result(&topic("a"), 0, ErrorCode::NotLeaderOrFollower);
            batches.record_result(&topic("a"), 0, code);
            assert!(batches.is_behind(&topic("a"), 0, sequence(4), NOW));
        }
    }

    #[test]
    fn a_batch_behind_a_corrupt_one_is_told_to_retry_once() {
        let gap = ErrorCode::OutOfOrderSequenceNumber;
        for (before, expected) in [
            (None, ErrorCode::NotEnoughReplicas),
            (Some(ErrorCode::RequestTimedOut), ErrorCode::RequestTimedOut),
        ] {
            let mut batches = after(2);
            if let Some(code) = before {
                batches.record_result(&topic("a"), 0, code);
            }
            batches.record_result(&topic("a"), 0, ErrorCode::CorruptMessage);
            assert!(batches.is_behind(&topic("a"), 0, sequence(3), NOW));
            assert_eq!(batches.record_result(&topic("a"), 0, gap), Some(expected));
            // Another leader may have stored the corrupt batch's retry.
            assert!(!batches.is_behind(&topic("a"), 0, sequence(3), NOW));
        }
    }

    #[test]
    fn a_connection_remembers_4096_partitions() {
        let mut batches = FirstBatches::default();
        for partition in 0..5_000 {
            batches.note(&topic("a"), partition, Sequence::ZERO, NOW);
        }
        assert_eq!(batches.0.len(), 4_096);
    }
}
