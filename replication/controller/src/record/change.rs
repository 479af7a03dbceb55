//! What a record says: one whole change of the image.

use std::sync::Arc;

use types::{
    Incarnation, LeaderEpoch, NodeId, ProducerId, TimestampMs, TopicId, TopicName, TopicPartition,
};

use crate::image::{Broker, BrokerEpoch, LEVEL_CLUSTER, LEVEL_EPOCHS, Partition};
use crate::quota::{QuotaEntity, QuotaKind, QuotaValue};

/// One whole change of the image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The metadata format rises to a level; the first record of every log.
    LevelRaised {
        /// The level in force from here on.
        level: u16,
    },
    /// A broker has started. Its epoch is above all before it.
    BrokerRegistered {
        node: NodeId,
        broker: Arc<Broker>,
    },
    /// A topic exists, with its partitions and configs.
    TopicCreated(TopicCreated),
    /// A topic, its partitions and configs are gone.
    TopicDeleted {
        topic: TopicId,
    },
    /// A topic has more partitions.
    PartitionsAdded(PartitionsAdded),
    ConfigsChanged(ConfigsChanged),
    /// Producer ids were given out.
    ProducerIdsAllocated(ProducerIdsAllocated),
    QuotasChanged(QuotasChanged),
    /// Incarnations are passed over: a broker has logs of them that this log does not know.
    IncarnationsSkipped {
        /// The next one to be given out.
        next: Incarnation,
    },
    /// Partitions have other leaders, in-sync sets or replicas.
    PartitionsChanged(Vec<PartitionChanged>),
    BrokerChanged(BrokerChanged),
    /// A broker is no longer known, nor are its configs.
    BrokerUnregistered {
        node: NodeId,
        /// Its last registration.
        epoch: BrokerEpoch,
    },
    /// New partitions start with a higher leader epoch, because deleted ones have used the lower epochs.
    LeaderEpochsSkipped {
        /// The leader epoch of partitions that are created from here on.
        next: LeaderEpoch,
    },
}

impl Record {
    /// Returns the metadata level from which on the log may contain the record.
    pub fn level(&self) -> u16 {
        match self {
            Self::BrokerRegistered { broker, .. } => broker.level_max.min(LEVEL_CLUSTER),
            Self::PartitionsChanged(_)
            | Self::BrokerChanged(_)
            | Self::BrokerUnregistered { .. } => LEVEL_CLUSTER,
            Self::LeaderEpochsSkipped { .. } => LEVEL_EPOCHS,
            Self::LevelRaised { .. }
            | Self::TopicCreated(_)
            | Self::TopicDeleted { .. }
            | Self::PartitionsAdded(_)
            | Self::ConfigsChanged(_)
            | Self::ProducerIdsAllocated(_)
            | Self::QuotasChanged(_)
            | Self::IncarnationsSkipped { .. } => 1,
        }
    }
}

/// A topic exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicCreated {
    pub topic: TopicId,
    pub name: TopicName,
    /// When it was decided.
    pub created_at: TimestampMs,
    /// The incarnation of the first replica of partition 0; all others follow, in order.
    pub first_incarnation: Incarnation,
    /// The replicas of each partition, the leader first.
    pub assignments: Vec<Vec<NodeId>>,
    /// Names and values of its configs, in name order.
    pub configs: Vec<(String, String)>,
}

/// A topic has more partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionsAdded {
    pub topic: TopicId,
    /// The index of the first new partition: how many there were.
    pub first_partition: u32,
    /// The incarnation of the first new replica; the others follow.
    pub first_incarnation: Incarnation,
    /// The replicas of each new partition, the leader first.
    pub assignments: Vec<Vec<NodeId>>,
}

/// Whose configs a record changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigScope {
    /// One topic's.
    Topic(TopicId),
    /// One broker's.
    Broker(NodeId),
    AllBrokers,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigsChanged {
    pub scope: ConfigScope,
    /// Names and new values, in name order; `None` goes back to the default.
    pub changes: Vec<(String, Option<String>)>,
}

/// Producer ids were given out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdsAllocated {
    /// To which broker.
    pub node: NodeId,
    /// The first id of the block.
    pub first: ProducerId,
    /// How many ids there are in it.
    pub count: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotasChanged {
    pub entity: QuotaEntity,
    /// Kinds and new values, in order of kinds; `None` removes the quota.
    pub changes: Vec<(QuotaKind, Option<QuotaValue>)>,
}

/// One partition as it is from here on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionChanged {
    pub id: TopicPartition,
    pub partition: Partition,
}

/// Whether a broker takes part, from here on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerChanged {
    pub node: NodeId,
    /// Its registration, which stays.
    pub epoch: BrokerEpoch,
    pub is_fenced: bool,
    pub is_shutting_down: bool,
}
