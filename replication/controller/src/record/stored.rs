//! The on-disk form of records, as plain numbers and strings archived by rkyv.
//!
//! These types must not change once released. To change a format, add a `V2` type next to the old
//! one. Encoding cannot fail, and decoding validates every field.

use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};
use tier::ClaimName;
use types::{
    Incarnation, NodeId, PartitionIndex, ProducerId, TimestampMs, TopicId, TopicPartition,
};

use crate::archive::broker::{BrokerV1, BrokerV2};
use crate::archive::partition::PartitionV2;
use crate::archive::{
    FieldError, QuotaEntityV1, ensure, node_id, nodes, numbers, quota, quota_kind, topic_name,
};
use crate::image::{Broker, BrokerEpoch, LEVEL_CLUSTER};
use crate::quota::{QuotaKind, QuotaValue};
use crate::record::change::{
    BrokerChanged, ConfigScope, ConfigsChanged, GroupConfigsChanged, PartitionChanged,
    PartitionsAdded, ProducerIdsAllocated, QuotasChanged, Record, TopicCreated,
};

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct LevelRaisedV1 {
    pub(crate) level: u16,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct BrokerRegisteredV2 {
    pub(crate) node: i32,
    pub(crate) broker: BrokerV2,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct BrokerChangedV1 {
    pub(crate) node: i32,
    pub(crate) epoch: i64,
    pub(crate) is_fenced: bool,
    pub(crate) is_shutting_down: bool,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct BrokerUnregisteredV1 {
    pub(crate) node: i32,
    pub(crate) epoch: i64,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct PartitionsChangedV1 {
    pub(crate) partitions: Vec<PartitionChangedV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct PartitionChangedV1 {
    pub(crate) topic: [u8; 16],
    pub(crate) index: i32,
    pub(crate) partition: PartitionV2,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct TopicCreatedV1 {
    pub(crate) topic: [u8; 16],
    pub(crate) name: String,
    pub(crate) created_at_ms: i64,
    pub(crate) first_incarnation: u64,
    pub(crate) assignments: Vec<Vec<i32>>,
    pub(crate) configs: Vec<(String, String)>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct TopicDeletedV1 {
    pub(crate) topic: [u8; 16],
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct IncarnationsSkippedV1 {
    pub(crate) next: u64,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct LeaderEpochsSkippedV1 {
    pub(crate) next: i32,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct PartitionsAddedV1 {
    pub(crate) topic: [u8; 16],
    pub(crate) first_partition: u32,
    pub(crate) first_incarnation: u64,
    pub(crate) assignments: Vec<Vec<i32>>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) enum ConfigScopeV1 {
    Topic([u8; 16]),
    Broker(i32),
    AllBrokers,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ConfigsChangedV1 {
    pub(crate) scope: ConfigScopeV1,
    pub(crate) changes: Vec<(String, Option<String>)>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct GroupConfigsChangedV1 {
    pub(crate) group: String,
    pub(crate) changes: Vec<(String, Option<String>)>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct TierChangedV1 {
    pub(crate) topic: [u8; 16],
    pub(crate) tier: Option<u64>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ClaimChangedV1 {
    pub(crate) number: u64,
    pub(crate) nonce: u32,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ProducerIdsAllocatedV1 {
    pub(crate) node: i32,
    pub(crate) first: i64,
    pub(crate) count: u32,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct QuotasChangedV1 {
    pub(crate) entity: QuotaEntityV1,
    pub(crate) changes: Vec<(String, Option<f64>)>,
}

fn assignments(stored: &[Vec<i32>]) -> Result<Vec<Vec<NodeId>>, FieldError> {
    stored
        .iter()
        .map(|replicas| nodes(replicas, "assignments"))
        .collect()
}

impl TryFrom<BrokerV1> for Record {
    type Error = FieldError;

    fn try_from(stored: BrokerV1) -> Result<Self, FieldError> {
        Ok(Self::BrokerRegistered {
            node: node_id(stored.node, "node")?,
            broker: Arc::new(stored.into()),
        })
    }
}

impl BrokerRegisteredV2 {
    pub(crate) fn new(node: NodeId, broker: &Broker) -> Self {
        Self {
            node: node.0,
            broker: broker.into(),
        }
    }
}

impl TryFrom<BrokerRegisteredV2> for Record {
    type Error = FieldError;

    fn try_from(stored: BrokerRegisteredV2) -> Result<Self, FieldError> {
        // A broker that supports only level 1 registers with version 1 of the record.
        ensure(stored.broker.level_max >= LEVEL_CLUSTER, "level_max")?;
        Ok(Self::BrokerRegistered {
            node: node_id(stored.node, "node")?,
            broker: Arc::new(stored.broker.into()),
        })
    }
}

impl From<&BrokerChanged> for BrokerChangedV1 {
    fn from(record: &BrokerChanged) -> Self {
        Self {
            node: record.node.0,
            epoch: record.epoch.0,
            is_fenced: record.is_fenced,
            is_shutting_down: record.is_shutting_down,
        }
    }
}

impl TryFrom<BrokerChangedV1> for BrokerChanged {
    type Error = FieldError;

    fn try_from(stored: BrokerChangedV1) -> Result<Self, FieldError> {
        Ok(Self {
            node: node_id(stored.node, "node")?,
            epoch: BrokerEpoch(stored.epoch),
            is_fenced: stored.is_fenced,
            is_shutting_down: stored.is_shutting_down,
        })
    }
}

impl BrokerUnregisteredV1 {
    pub(crate) fn new(node: NodeId, epoch: BrokerEpoch) -> Self {
        Self {
            node: node.0,
            epoch: epoch.0,
        }
    }
}

impl TryFrom<BrokerUnregisteredV1> for Record {
    type Error = FieldError;

    fn try_from(stored: BrokerUnregisteredV1) -> Result<Self, FieldError> {
        Ok(Self::BrokerUnregistered {
            node: node_id(stored.node, "node")?,
            epoch: BrokerEpoch(stored.epoch),
        })
    }
}

impl From<&[PartitionChanged]> for PartitionsChangedV1 {
    fn from(partitions: &[PartitionChanged]) -> Self {
        let stored = partitions.iter().map(|changed| PartitionChangedV1 {
            topic: changed.id.topic.0,
            index: changed.id.partition.get(),
            partition: PartitionV2::from(&changed.partition),
        });
        Self {
            partitions: stored.collect(),
        }
    }
}

impl TryFrom<PartitionsChangedV1> for Vec<PartitionChanged> {
    type Error = FieldError;

    fn try_from(stored: PartitionsChangedV1) -> Result<Self, FieldError> {
        let changed = |stored: PartitionChangedV1| {
            let index = PartitionIndex::new(stored.index).ok_or(FieldError { field: "index" })?;
            Ok(PartitionChanged {
                id: TopicPartition {
                    topic: TopicId(stored.topic),
                    partition: index,
                },
                partition: stored.partition.try_into()?,
            })
        };
        ensure(!stored.partitions.is_empty(), "partitions")?;
        stored.partitions.into_iter().map(changed).collect()
    }
}

impl From<&TopicCreated> for TopicCreatedV1 {
    fn from(record: &TopicCreated) -> Self {
        Self {
            topic: record.topic.0,
            name: record.name.as_str().to_owned(),
            created_at_ms: record.created_at.0,
            first_incarnation: record.first_incarnation.0,
            assignments: numbers(&record.assignments),
            configs: record.configs.clone(),
        }
    }
}

impl TryFrom<TopicCreatedV1> for TopicCreated {
    type Error = FieldError;

    fn try_from(stored: TopicCreatedV1) -> Result<Self, FieldError> {
        Ok(Self {
            topic: TopicId(stored.topic),
            name: topic_name(&stored.name)?,
            created_at: TimestampMs(stored.created_at_ms),
            first_incarnation: Incarnation(stored.first_incarnation),
            assignments: assignments(&stored.assignments)?,
            configs: stored.configs,
        })
    }
}

impl From<&PartitionsAdded> for PartitionsAddedV1 {
    fn from(record: &PartitionsAdded) -> Self {
        Self {
            topic: record.topic.0,
            first_partition: record.first_partition,
            first_incarnation: record.first_incarnation.0,
            assignments: numbers(&record.assignments),
        }
    }
}

impl TryFrom<PartitionsAddedV1> for PartitionsAdded {
    type Error = FieldError;

    fn try_from(stored: PartitionsAddedV1) -> Result<Self, FieldError> {
        Ok(Self {
            topic: TopicId(stored.topic),
            first_partition: stored.first_partition,
            first_incarnation: Incarnation(stored.first_incarnation),
            assignments: assignments(&stored.assignments)?,
        })
    }
}

impl From<&ConfigsChanged> for ConfigsChangedV1 {
    fn from(record: &ConfigsChanged) -> Self {
        let scope = match record.scope {
            ConfigScope::Topic(topic) => ConfigScopeV1::Topic(topic.0),
            ConfigScope::Broker(node) => ConfigScopeV1::Broker(node.0),
            ConfigScope::AllBrokers => ConfigScopeV1::AllBrokers,
        };
        Self {
            scope,
            changes: record.changes.clone(),
        }
    }
}

impl From<ConfigsChangedV1> for ConfigsChanged {
    fn from(stored: ConfigsChangedV1) -> Self {
        let scope = match stored.scope {
            ConfigScopeV1::Topic(topic) => ConfigScope::Topic(TopicId(topic)),
            ConfigScopeV1::Broker(node) => ConfigScope::Broker(NodeId(node)),
            ConfigScopeV1::AllBrokers => ConfigScope::AllBrokers,
        };
        Self {
            scope,
            changes: stored.changes,
        }
    }
}

impl From<&GroupConfigsChanged> for GroupConfigsChangedV1 {
    fn from(record: &GroupConfigsChanged) -> Self {
        Self {
            group: record.group.clone(),
            changes: record.changes.clone(),
        }
    }
}

impl From<GroupConfigsChangedV1> for GroupConfigsChanged {
    fn from(stored: GroupConfigsChangedV1) -> Self {
        Self {
            group: stored.group,
            changes: stored.changes,
        }
    }
}

impl From<&ProducerIdsAllocated> for ProducerIdsAllocatedV1 {
    fn from(record: &ProducerIdsAllocated) -> Self {
        Self {
            node: record.node.0,
            first: record.first.0,
            count: record.count,
        }
    }
}

impl TryFrom<ProducerIdsAllocatedV1> for ProducerIdsAllocated {
    type Error = FieldError;

    fn try_from(stored: ProducerIdsAllocatedV1) -> Result<Self, FieldError> {
        Ok(Self {
            node: node_id(stored.node, "node")?,
            first: ProducerId(stored.first),
            count: stored.count,
        })
    }
}

impl From<&QuotasChanged> for QuotasChangedV1 {
    fn from(record: &QuotasChanged) -> Self {
        let changes = record.changes.iter();
        let change = |(kind, value): &(QuotaKind, Option<QuotaValue>)| {
            (kind.name().to_owned(), value.map(QuotaValue::get))
        };
        Self {
            entity: QuotaEntityV1::from(&record.entity),
            changes: changes.map(change).collect(),
        }
    }
}

impl TryFrom<QuotasChangedV1> for QuotasChanged {
    type Error = FieldError;

    fn try_from(stored: QuotasChangedV1) -> Result<Self, FieldError> {
        let change = |(name, value): (String, Option<f64>)| match value {
            Some(value) => quota(&name, value).map(|(kind, value)| (kind, Some(value))),
            None => quota_kind(&name).map(|kind| (kind, None)),
        };
        Ok(Self {
            entity: stored.entity.try_into()?,
            changes: stored
                .changes
                .into_iter()
                .map(change)
                .collect::<Result<_, _>>()?,
        })
    }
}

impl From<ClaimChangedV1> for Record {
    fn from(ClaimChangedV1 { number, nonce }: ClaimChangedV1) -> Self {
        let name = ClaimName { number, nonce };
        Self::ClaimChanged { name }
    }
}
