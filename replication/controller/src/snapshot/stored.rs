//! The on-disk form of every snapshot version, and the conversions between versions.
//!
//! These types must not change once released.

use rkyv::{Archive, Deserialize, Serialize};

use crate::archive::broker::{BrokerV1, BrokerV2};
use crate::archive::partition::{PartitionV2, ReassignmentV1, ReplicaStateV1, ReplicaV1};
use crate::archive::security::{AclV1, CredentialChangeV1};
use crate::archive::tiers::TierV1;
use crate::archive::{FieldError, QuotaEntityV1};
use crate::image::Broker;

/// Config names and values, sorted by name.
pub(super) type ConfigsV1 = Vec<(String, String)>;

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct ImageV7 {
    pub(super) base: ImageV6,
    /// Each topic's tier ID, and whether its partitions without a commit are verified.
    pub(super) tiered_topics: Vec<([u8; 16], u64, bool)>,
    pub(super) tiers: Vec<TierV1>,
    /// The revision of each removal, and the tier's topic and ID.
    pub(super) removed_tiers: Vec<(u64, [u8; 16], u64)>,
    pub(super) claim: u64,
    pub(super) claim_nonce: u32,
    pub(super) is_claim_committed: bool,
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct ImageV6 {
    pub(super) base: ImageV5,
    pub(super) acls: Vec<AclV1>,
    pub(super) credentials: Vec<CredentialChangeV1>,
    pub(super) has_had_credentials: bool,
    pub(super) group_configs: Vec<(String, ConfigsV1)>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct ImageV5 {
    pub(super) base: ImageV4,
    pub(super) first_leader_epoch: i32,
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct ImageV4 {
    pub(super) level: u16,
    pub(super) revision: u64,
    pub(super) next_incarnation: u64,
    pub(super) next_broker_epoch: i64,
    pub(super) next_producer_id: i64,
    pub(super) brokers: Vec<(i32, BrokerV2)>,
    pub(super) topics: Vec<TopicV2>,
    pub(super) broker_configs: Vec<(i32, ConfigsV1)>,
    pub(super) all_brokers_configs: ConfigsV1,
    pub(super) quotas: Vec<QuotasV1>,
    pub(super) skipped_incarnations: Vec<(u64, u64)>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct TopicV2 {
    pub(super) id: [u8; 16],
    pub(super) name: String,
    pub(super) created_at_ms: i64,
    pub(super) partitions: Vec<PartitionV2>,
    pub(super) configs: ConfigsV1,
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct ImageV3 {
    base: ImageV2,
    skipped_incarnations: Vec<(u64, u64)>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct ImageV2 {
    base: ImageV1,
    quotas: Vec<QuotasV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct QuotasV1 {
    pub(super) entity: QuotaEntityV1,
    pub(super) quotas: Vec<(String, f64)>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct ImageV1 {
    level: u16,
    revision: u64,
    next_incarnation: u64,
    next_broker_epoch: i64,
    next_producer_id: i64,
    brokers: Vec<BrokerV1>,
    topics: Vec<TopicV1>,
    broker_configs: Vec<(i32, ConfigsV1)>,
    all_brokers_configs: ConfigsV1,
}

#[derive(Archive, Serialize, Deserialize)]
struct TopicV1 {
    id: [u8; 16],
    name: String,
    created_at_ms: i64,
    partitions: Vec<PartitionV1>,
    configs: ConfigsV1,
}

#[derive(Archive, Serialize, Deserialize)]
struct PartitionV1 {
    incarnation: u64,
    leader: i32,
    leader_epoch: i32,
    partition_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

impl From<ImageV1> for ImageV2 {
    fn from(base: ImageV1) -> Self {
        let quotas = Vec::new();
        Self { base, quotas }
    }
}

impl From<ImageV2> for ImageV3 {
    fn from(base: ImageV2) -> Self {
        let skipped_incarnations = Vec::new();
        Self {
            base,
            skipped_incarnations,
        }
    }
}

impl TryFrom<ImageV3> for ImageV4 {
    type Error = FieldError;

    fn try_from(stored: ImageV3) -> Result<Self, FieldError> {
        let (quotas, base) = (stored.base.quotas, stored.base.base);
        let broker = |stored: BrokerV1| (stored.node, BrokerV2::from(&Broker::from(stored)));
        let topics = base.topics.into_iter().map(TopicV2::try_from);
        Ok(Self {
            level: base.level,
            revision: base.revision,
            next_incarnation: base.next_incarnation,
            next_broker_epoch: base.next_broker_epoch,
            next_producer_id: base.next_producer_id,
            brokers: base.brokers.into_iter().map(broker).collect(),
            topics: topics.collect::<Result<_, _>>()?,
            broker_configs: base.broker_configs,
            all_brokers_configs: base.all_brokers_configs,
            quotas,
            skipped_incarnations: stored.skipped_incarnations,
        })
    }
}

impl TryFrom<TopicV1> for TopicV2 {
    type Error = FieldError;

    fn try_from(stored: TopicV1) -> Result<Self, FieldError> {
        let partitions = stored.partitions.into_iter().map(PartitionV2::try_from);
        Ok(Self {
            id: stored.id,
            name: stored.name,
            created_at_ms: stored.created_at_ms,
            partitions: partitions.collect::<Result<_, _>>()?,
            configs: stored.configs,
        })
    }
}

impl TryFrom<PartitionV1> for PartitionV2 {
    type Error = FieldError;

    /// Version 1 supports only a single broker, which is the leader and the whole ISR.
    fn try_from(stored: PartitionV1) -> Result<Self, FieldError> {
        let whole = [stored.leader];
        if stored.replicas != whole || stored.isr != whole {
            return Err(FieldError { field: "isr" });
        }
        Ok(Self {
            leader: stored.leader,
            leader_epoch: stored.leader_epoch,
            partition_epoch: stored.partition_epoch,
            unclean_epoch: -1,
            replicas: vec![ReplicaV1 {
                incarnation: stored.incarnation,
                node: stored.leader,
                state: ReplicaStateV1::InSync,
                is_offline: false,
                reassignment: ReassignmentV1::None,
            }],
        })
    }
}

impl From<ImageV4> for ImageV3 {
    /// Converts a level 1 image to the format understood by releases that support only that level.
    fn from(image: ImageV4) -> Self {
        let brokers = image.brokers.into_iter().map(|(node, broker)| BrokerV1 {
            node,
            epoch: broker.epoch,
            registered_at_ms: broker.registered_at_ms,
            rack: broker.rack,
            endpoints: broker.endpoints,
        });
        let base = ImageV1 {
            level: image.level,
            revision: image.revision,
            next_incarnation: image.next_incarnation,
            next_broker_epoch: image.next_broker_epoch,
            next_producer_id: image.next_producer_id,
            brokers: brokers.collect(),
            topics: image.topics.into_iter().map(TopicV1::from).collect(),
            broker_configs: image.broker_configs,
            all_brokers_configs: image.all_brokers_configs,
        };
        Self {
            base: ImageV2 {
                base,
                quotas: image.quotas,
            },
            skipped_incarnations: image.skipped_incarnations,
        }
    }
}

impl From<TopicV2> for TopicV1 {
    fn from(topic: TopicV2) -> Self {
        let partitions = topic.partitions.into_iter().map(|partition| PartitionV1 {
            incarnation: partition.replicas.first().map_or(0, |it| it.incarnation),
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            replicas: vec![partition.leader],
            isr: vec![partition.leader],
        });
        Self {
            id: topic.id,
            name: topic.name,
            created_at_ms: topic.created_at_ms,
            partitions: partitions.collect(),
            configs: topic.configs,
        }
    }
}
