//! Errors from applying a record to an image.

use types::{Incarnation, LeaderEpoch, NodeId, ProducerId, TopicId, TopicName, TopicPartition};

use crate::image::BrokerEpoch;

/// The reason why a record cannot be applied to an image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The log was written by a newer release of riverrun.
    #[error("metadata version {level} is not supported; the newest supported version is {newest}")]
    LevelTooNew { level: u16, newest: u16 },
    /// The record does not raise the metadata level.
    #[error("metadata version {level} is not higher than {have}")]
    LevelNotRaised { have: u16, level: u16 },
    /// The record requires a higher metadata level than the current one.
    #[error("a record needs metadata version {want}, but the current version is {have}")]
    LevelTooLow { have: u16, want: u16 },
    /// The log does not start with a `LevelRaised` record.
    #[error("a record precedes the first metadata version")]
    LevelMissing,
    /// The broker epoch is not the next one in sequence.
    #[error("expected broker epoch {want}, found {got}")]
    BrokerEpochOrder { want: BrokerEpoch, got: BrokerEpoch },
    /// The initial leader epoch of new partitions does not increase, or exceeds its limit.
    #[error("the leader epoch of new partitions cannot go from {have} to {next}")]
    LeaderEpochSkip {
        have: LeaderEpoch,
        next: LeaderEpoch,
    },
    /// The topic ID is in use, or is the reserved zero ID.
    #[error("topic ID {id} is already in use")]
    TopicIdTaken { id: TopicId },
    /// The name is in use, or differs from an existing name only in `.` and `_`.
    #[error("topic name '{name}' is already in use")]
    TopicNameTaken { name: TopicName },
    #[error("there is no topic with ID {id}")]
    UnknownTopic { id: TopicId },
    #[error("there is no broker {node}")]
    UnknownBroker { node: NodeId },
    /// The record refers to an outdated registration of the broker.
    #[error("broker {node} does not have epoch {epoch}")]
    BrokerEpoch { node: NodeId, epoch: BrokerEpoch },
    #[error("there is no partition {id}")]
    UnknownPartition { id: TopicPartition },
    /// The list of changed partitions is empty, unsorted or has duplicates.
    #[error("changed partitions are not in order")]
    PartitionsOrder,
    /// The leader epoch or the partition epoch does not advance correctly.
    #[error("the epochs of partition {id} do not follow the current ones")]
    PartitionEpochs { id: TopicPartition },
    /// The partition would violate an invariant of the image.
    #[error("partition {id} would be inconsistent")]
    PartitionInconsistent { id: TopicPartition },
    /// The incarnation is not the next one in sequence.
    #[error("expected incarnation {want}, found {got}")]
    IncarnationOrder { want: Incarnation, got: Incarnation },
    /// The incarnation counter does not increase, or exceeds its limit.
    #[error("incarnation {next} cannot follow {have}")]
    IncarnationSkip {
        have: Incarnation,
        next: Incarnation,
    },
    /// The first added partition does not directly follow the last existing one.
    #[error("expected partition {want}, found {got}")]
    PartitionOrder { want: usize, got: u32 },
    /// The record has no partitions, too many partitions, or an invalid replica list.
    #[error("one of {count} partition(s) has no replica, too many, or two on one broker")]
    Assignments {
        /// The number of partitions that the topic would have.
        count: usize,
    },
    /// Config names are unsorted or have duplicates.
    #[error("config names are not in order")]
    ConfigOrder,
    /// The block of producer IDs is empty, or does not start at the next unused ID.
    #[error("expected producer ID {want}, found {got}")]
    ProducerIdOrder { want: ProducerId, got: ProducerId },
    /// The list of quota changes is empty, unsorted or has duplicates.
    #[error("quota types are not in order")]
    QuotaOrder,
    #[error("cannot remove a quota that is not set")]
    QuotaMissing,
    #[error("ACLs are invalid or not in order, or are created twice or deleted twice")]
    Acls,
    #[error("a credential is invalid, or is deleted although it does not exist")]
    Credential,
    #[error("a tier is created or removed twice, or does not follow the current one")]
    Tier,
    #[error("claim {number} does not follow the current one")]
    Claim { number: u64 },
    /// A counter would overflow.
    #[error("a counter of the image is exhausted")]
    Exhausted,
}
