//! Why a record does not follow from the image that it meets.

use types::{Incarnation, LeaderEpoch, NodeId, ProducerId, TopicId, TopicName, TopicPartition};

use crate::image::BrokerEpoch;

/// Why a record does not follow from the image that it meets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The log was written by a newer riverrun.
    #[error("metadata version {level} is not supported; the newest supported version is {newest}")]
    LevelTooNew {
        /// The level asked for.
        level: u16,
        /// The newest that this code knows.
        newest: u16,
    },
    /// Levels only rise, one record each.
    #[error("metadata version {level} is not higher than {have}")]
    LevelNotRaised {
        /// The level in force.
        have: u16,
        /// The level of the record.
        level: u16,
    },
    /// A record that only a higher level allows.
    #[error("a record needs metadata version {want}, but {have} is in force")]
    LevelTooLow {
        /// The level in force.
        have: u16,
        /// The level that the record needs.
        want: u16,
    },
    /// The first record of a log raises the level.
    #[error("a record precedes the first metadata version")]
    LevelMissing,
    /// A broker epoch out of order.
    #[error("expected broker epoch {want}, found {got}")]
    BrokerEpochOrder {
        /// The next epoch.
        want: BrokerEpoch,
        /// The record's.
        got: BrokerEpoch,
    },
    /// The leader epoch of new partitions does not rise, or rises beyond its limit.
    #[error("the leader epoch of new partitions cannot go from {have} to {next}")]
    LeaderEpochSkip {
        have: LeaderEpoch,
        next: LeaderEpoch,
    },
    /// A topic id that is taken, or is the one that means "none".
    #[error("topic ID {id} is already in use")]
    TopicIdTaken { id: TopicId },
    /// A name that is taken, or differs from one that is only by `.` and `_`.
    #[error("topic name '{name}' is already in use")]
    TopicNameTaken { name: TopicName },
    /// No such topic.
    #[error("there is no topic with ID {id}")]
    UnknownTopic { id: TopicId },
    /// No such broker.
    #[error("there is no broker {node}")]
    UnknownBroker {
        /// The broker.
        node: NodeId,
    },
    /// The broker has registered again since.
    #[error("broker {node} has another epoch than {epoch}")]
    BrokerEpoch { node: NodeId, epoch: BrokerEpoch },
    /// No such partition.
    #[error("there is no partition {id}")]
    UnknownPartition { id: TopicPartition },
    /// A partition that is changed twice, or partitions out of order, or none.
    #[error("changed partitions are not in order")]
    PartitionsOrder,
    /// A partition changes without counting its epochs up as it must.
    #[error("the epochs of partition {id} do not follow the present ones")]
    PartitionEpochs { id: TopicPartition },
    /// A partition would break an invariant of the image.
    #[error("partition {id} would be inconsistent")]
    PartitionInconsistent { id: TopicPartition },
    /// Incarnations out of order.
    #[error("expected incarnation {want}, found {got}")]
    IncarnationOrder {
        /// The next incarnation.
        want: Incarnation,
        /// The record's first.
        got: Incarnation,
    },
    /// Incarnations are skipped backwards, or too far.
    #[error("incarnation {next} cannot follow {have}")]
    IncarnationSkip {
        /// The next incarnation.
        have: Incarnation,
        /// The record's.
        next: Incarnation,
    },
    /// Added partitions that do not follow the last one.
    #[error("expected partition {want}, found {got}")]
    PartitionOrder {
        /// How many partitions there are.
        want: usize,
        /// The record's first.
        got: u32,
    },
    /// No partition, more than a topic may have, or replicas that a partition cannot have.
    #[error("one of {count} partition(s) has no replica, too many, or two on one broker")]
    Assignments {
        /// How many partitions the topic would have.
        count: usize,
    },
    /// The config is set twice, or names are out of order.
    #[error("config names are not in order")]
    ConfigOrder,
    /// Producer ids out of order, or none.
    #[error("expected producer ID {want}, found {got}")]
    ProducerIdOrder {
        /// The next id.
        want: ProducerId,
        /// The record's first.
        got: ProducerId,
    },
    /// A quota is changed twice, or kinds are out of order, or none is changed.
    #[error("kinds of quotas are not in order")]
    QuotaOrder,
    /// A quota is removed that is not set.
    #[error("a quota that is not set is removed")]
    QuotaMissing,
    /// A counter would pass its end.
    #[error("a counter of the image is exhausted")]
    Exhausted,
}
