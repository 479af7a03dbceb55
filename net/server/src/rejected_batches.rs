//! Gives batches that follow a rejected batch the same error, because the broker caused their
//! sequence gap.
//!
//! On `OUT_OF_ORDER_SEQUENCE_NUMBER`, librdkafka bumps its epoch for all partitions and resends
//! with new sequence numbers. A batch that was stored but not yet acknowledged would then be stored
//! twice.

use std::collections::BTreeMap;

use types::limits::PRODUCER_BATCHES_MAX;
use types::{ErrorCode, TopicPartition};

/// Bounds the memory used per connection.
const PARTITIONS_MAX: usize = 4_096;

/// The partitions whose latest batch on one connection was rejected with a retriable error.
#[derive(Clone, Debug, Default)]
pub struct RejectedBatches(BTreeMap<TopicPartition, Rejected>);

#[derive(Clone, Copy, Debug)]
struct Rejected {
    code: ErrorCode,
    /// The number of further batches that may have been in flight behind it. A gap after that many
    /// is real.
    followers_max: usize,
}

impl RejectedBatches {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records the result of the partition's next batch, and returns the error code for the
    /// response.
    pub fn record_result(&mut self, partition: TopicPartition, code: ErrorCode) -> ErrorCode {
        let rejected = match (code, self.0.remove(&partition)) {
            (
                ErrorCode::NotLeaderOrFollower
                | ErrorCode::NotEnoughReplicas
                | ErrorCode::KafkaStorageError
                | ErrorCode::RequestTimedOut,
                _,
            ) => Rejected {
                code,
                followers_max: PRODUCER_BATCHES_MAX - 1,
            },
            (ErrorCode::OutOfOrderSequenceNumber, Some(before)) if before.followers_max > 0 => {
                Rejected {
                    followers_max: before.followers_max - 1,
                    ..before
                }
            }
            _ => return code,
        };
        if self.0.len() == PARTITIONS_MAX {
            self.0.pop_first();
        }
        self.0.insert(partition, rejected);
        rejected.code
    }
}

#[cfg(test)]
mod tests {
    use types::{PartitionIndex, TopicId};

    use super::*;

    const GAP: ErrorCode = ErrorCode::OutOfOrderSequenceNumber;
    const REJECTED: ErrorCode = ErrorCode::NotLeaderOrFollower;

    fn partition(index: i32) -> TopicPartition {
        TopicPartition {
            topic: TopicId::ZERO,
            partition: PartitionIndex::new(index).unwrap(),
        }
    }

    #[test]
    fn a_rejection_explains_four_gaps_in_its_own_partition() {
        let mut batches = RejectedBatches::default();
        assert_eq!(batches.record_result(partition(0), REJECTED), REJECTED);
        assert_eq!(batches.record_result(partition(1), GAP), GAP);
        let codes = [GAP; 5].map(|code| batches.record_result(partition(0), code));
        assert_eq!(codes, [REJECTED, REJECTED, REJECTED, REJECTED, GAP]);
        assert!(batches.is_empty());
    }

    #[test]
    fn a_batch_that_is_not_retried_explains_no_gap() {
        for last in [ErrorCode::None, ErrorCode::MessageTooLarge] {
            let mut batches = RejectedBatches::default();
            let codes = [REJECTED, last, GAP];
            assert_eq!(
                codes.map(|code| batches.record_result(partition(0), code)),
                codes
            );
        }
    }

    #[test]
    fn memory_is_bounded() {
        let mut batches = RejectedBatches::default();
        for index in 0..5_000 {
            batches.record_result(partition(index), REJECTED);
        }
        assert_eq!(batches.0.len(), PARTITIONS_MAX);
    }
}
