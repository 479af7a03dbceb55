//! The in-memory form of metadata records.

use std::sync::Arc;

use tier::{ClaimName, Tier, TierId};
use types::mirror::SOURCE_KEY;
use types::{
    Incarnation, LeaderEpoch, NodeId, ProducerId, TimestampMs, TopicId, TopicName, TopicPartition,
};

use crate::acl::Acl;
use crate::credential::CredentialChange;
use crate::image::{
    Broker, BrokerEpoch, LEVEL_CLUSTER, LEVEL_EPOCHS, LEVEL_MIRRORS, LEVEL_SECURITY, LEVEL_TIERS,
    LEVEL_TRANSACTIONS, Partition,
};
use crate::quota::{QuotaEntity, QuotaKind, QuotaValue};

/// One atomic change to the image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Raises the metadata level. This is the first record of every log.
    LevelRaised {
        level: u16,
    },
    /// A broker has registered, with an epoch higher than all earlier ones.
    BrokerRegistered {
        node: NodeId,
        broker: Arc<Broker>,
    },
    TopicCreated(TopicCreated),
    /// A topic was deleted, along with its partitions and configs.
    TopicDeleted {
        topic: TopicId,
    },
    PartitionsAdded(PartitionsAdded),
    ConfigsChanged(ConfigsChanged),
    ProducerIdsAllocated(ProducerIdsAllocated),
    QuotasChanged(QuotasChanged),
    /// Skips incarnations that exist on a broker's disks but that this log never allocated.
    IncarnationsSkipped {
        /// The next incarnation to be allocated.
        next: Incarnation,
    },
    /// The leaders, ISRs or replicas of partitions have changed.
    PartitionsChanged(Vec<PartitionChanged>),
    BrokerChanged(BrokerChanged),
    /// A broker was removed, along with its configs.
    BrokerUnregistered {
        node: NodeId,
        /// The epoch of the broker's last registration.
        epoch: BrokerEpoch,
    },
    /// Raises the initial leader epoch of new partitions above the epochs that deleted ones, or
    /// undone changes, have used. From level 6 on, existing partitions skip to it at their next
    /// election.
    LeaderEpochsSkipped {
        /// The initial leader epoch of partitions created from now on.
        next: LeaderEpoch,
    },
    /// ACLs that did not exist were created. They are in ascending order.
    AclsCreated(Vec<Arc<Acl>>),
    /// Existing ACLs were deleted. They are in ascending order.
    AclsDeleted(Vec<Arc<Acl>>),
    CredentialChanged(CredentialChange),
    GroupConfigsChanged(GroupConfigsChanged),
    /// A topic got a tier with the next incarnation as its ID, or lost its tier.
    TierChanged {
        topic: TopicId,
        tier: Option<TierId>,
    },
    /// The complete new tiers of some partitions, in ascending order.
    TiersAdvanced(Vec<(TopicPartition, Tier)>),
    /// This claim is in the object store.
    ClaimChanged {
        name: ClaimName,
    },
}

impl Record {
    /// Returns the lowest metadata level at which the log may contain this record.
    pub fn level(&self) -> u16 {
        match self {
            Self::BrokerRegistered { broker, .. } => broker.level_max.min(LEVEL_CLUSTER),
            Self::PartitionsChanged(_)
            | Self::BrokerChanged(_)
            | Self::BrokerUnregistered { .. } => LEVEL_CLUSTER,
            Self::LeaderEpochsSkipped { .. } => LEVEL_EPOCHS,
            Self::AclsCreated(_) | Self::AclsDeleted(_) | Self::CredentialChanged(_) => {
                LEVEL_SECURITY
            }
            Self::GroupConfigsChanged(_) => LEVEL_TRANSACTIONS,
            Self::TierChanged { .. } | Self::TiersAdvanced(_) | Self::ClaimChanged { .. } => {
                LEVEL_TIERS
            }
            Self::TopicCreated(it) if it.configs.iter().any(|(name, _)| name == SOURCE_KEY) => {
                LEVEL_MIRRORS
            }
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

/// The record for a new topic, with its partitions and configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicCreated {
    pub topic: TopicId,
    pub name: TopicName,
    pub created_at: TimestampMs,
    /// The incarnation of the first replica of partition 0. The other replicas are numbered
    /// consecutively.
    pub first_incarnation: Incarnation,
    /// The replicas of each partition, leader first.
    pub assignments: Vec<Vec<NodeId>>,
    /// The topic's configs, sorted by name.
    pub configs: Vec<(String, String)>,
}

/// The record for partitions added to an existing topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionsAdded {
    pub topic: TopicId,
    /// The index of the first new partition, which equals the previous partition count.
    pub first_partition: u32,
    /// The incarnation of the first new replica. The others are numbered consecutively.
    pub first_incarnation: Incarnation,
    /// The replicas of each new partition, leader first.
    pub assignments: Vec<Vec<NodeId>>,
}

/// The resource whose configs a record changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigScope {
    Topic(TopicId),
    Broker(NodeId),
    AllBrokers,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigsChanged {
    pub scope: ConfigScope,
    /// The new values, sorted by name. `None` restores the default.
    pub changes: Vec<(String, Option<String>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfigsChanged {
    pub group: String,
    /// The new values, sorted by name. `None` restores the default.
    pub changes: Vec<(String, Option<String>)>,
}

/// The record for a block of producer IDs allocated to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdsAllocated {
    pub node: NodeId,
    pub first: ProducerId,
    pub count: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotasChanged {
    pub entity: QuotaEntity,
    /// The new values, sorted by kind. `None` removes the quota.
    pub changes: Vec<(QuotaKind, Option<QuotaValue>)>,
}

/// The complete new state of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionChanged {
    pub id: TopicPartition,
    pub partition: Partition,
}

/// The new fencing and shutdown state of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerChanged {
    pub node: NodeId,
    /// The epoch of the broker's current registration, which this record does not change.
    pub epoch: BrokerEpoch,
    pub is_fenced: bool,
    pub is_shutting_down: bool,
}
