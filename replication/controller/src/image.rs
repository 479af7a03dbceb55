//! The cluster as it is: what the applied records add up to.
//!
//! Cheap to clone (topics are shared until one of them changes), so that every shard has its own.
//! Only `apply.rs` changes one, and `snapshot.rs` makes one anew from bytes that it checks.
//!
//! Invariants, asserted by `check` when a snapshot is read, and held by `apply`:
//! 1. Names, ids and collision keys of topics are unique and point at each other.
//! 2. A topic has 1 or more partitions, each as [`Partition`] says.
//! 3. No incarnation is at or above `next_incarnation`, and none occurs twice.
//! 4. No broker epoch is at or above `next_broker_epoch`.
//! 5. An entity stands among the quotas only while it has one.
//! 6. Skipped incarnations lie below `next_incarnation`, and no partition has one.
//! 7. `first_leader_epoch` never falls, and is at most [`FIRST_LEADER_EPOCH_MAX`].

mod allowance;
mod broker;
mod load;
mod partition;
pub(crate) mod shared_map;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use types::{
    Incarnation, LeaderEpoch, NodeId, PartitionIndex, ProducerId, TimestampMs, TopicId, TopicName,
    TopicPartition,
};

use crate::quota::{QuotaEntity, Quotas};
use load::Loads;
use shared_map::SharedMap;

pub use broker::{Broker, DirectoryId, Endpoint, Run};
pub use partition::{Partition, Reassignment, Replica, ReplicaState};
pub use types::{BrokerEpoch, PartitionEpoch};

/// Names and values of configs that somebody set, in name order.
pub type Configs = BTreeMap<String, String>;

/// The newest level of the metadata format that this code reads and writes.
pub const LEVEL_NEWEST: u16 = 3;

/// The feature under which clients see and raise the level.
pub const LEVEL_FEATURE: &str = "riverrun.version";

/// The level that knows more than one broker.
pub const LEVEL_CLUSTER: u16 = 2;

/// The level at which new partitions can start with a leader epoch above 0.
pub const LEVEL_EPOCHS: u16 = 3;

/// The highest leader epoch of a new partition. It leaves every partition a billion elections.
pub const FIRST_LEADER_EPOCH_MAX: LeaderEpoch = LeaderEpoch::new(1 << 30).expect("it is positive");

/// The config that [`Image::min_insync_replicas`] reads.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The config of a broker that [`Image::is_drained`] reads.
pub const DRAINED: &str = "broker.drained";

/// The config of a broker that [`Image::vote`] reads.
pub const VOTE: &str = "quorum.vote";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its identity, for ever.
    pub id: TopicId,
    pub name: TopicName,
    /// When it was created.
    pub created_at: TimestampMs,
    /// Its partitions, in index order, never empty.
    pub partitions: Vec<Partition>,
    /// What differs from the defaults.
    pub configs: Configs,
}

impl Topic {
    /// Returns one partition; `None` beyond the last.
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(index.index())
    }

    /// Returns how many replicas its first partition has, once no reassignment is under way.
    pub fn replication_factor(&self) -> usize {
        self.partitions.first().map_or(0, |first| {
            first.replicas.len() - first.reassigned(Reassignment::Removing).count()
        })
    }
}

/// No cluster counts this far: a counter beyond is damage, and would overflow later.
pub(crate) const COUNTER_MAX: u64 = 1 << 62;

/// The state of the cluster after some number of records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    pub(crate) level: u16,
    pub(crate) revision: u64,
    pub(crate) topics: SharedMap<TopicId, Arc<Topic>>,
    pub(crate) names: SharedMap<TopicName, TopicId>,
    /// Only names with `.` or `_`, see [`collision_key`].
    pub(crate) collision_keys: SharedMap<String, TopicId>,
    pub(crate) partition_count: usize,
    pub(crate) loads: Loads,
    pub(crate) brokers: BTreeMap<NodeId, Arc<Broker>>,
    pub(crate) broker_configs: BTreeMap<NodeId, Configs>,
    pub(crate) all_brokers_configs: Configs,
    /// No entity without a quota; seldom changed, so shared as a whole.
    pub(crate) quotas: Arc<BTreeMap<QuotaEntity, Quotas>>,
    pub(crate) next_incarnation: u64,
    /// Incarnations that brokers had logs of, and that were never given out; in order.
    pub(crate) skipped_incarnations: Vec<Range<u64>>,
    pub(crate) next_broker_epoch: i64,
    pub(crate) next_producer_id: i64,
    pub(crate) first_leader_epoch: LeaderEpoch,
}

impl Image {
    /// Makes the image of an empty log.
    pub fn empty() -> Self {
        Self::default()
    }

    /// Returns the level of the metadata format in force; 0 before the first record.
    pub fn level(&self) -> u16 {
        self.level
    }

    /// Returns how many records made this image, counted from the empty log.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Finds a topic by its id.
    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id).map(Arc::as_ref)
    }

    /// Finds a topic by its name.
    pub fn topic_named(&self, name: &str) -> Option<&Topic> {
        self.names.get(name).and_then(|&id| self.topic(id))
    }

    /// Returns every topic, in name order.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.names.iter().filter_map(|&(_, id)| self.topic(id))
    }

    /// Returns every topic in the order of the IDs, which takes no lookups.
    pub(crate) fn topics_by_id(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter().map(|(_, topic)| topic.as_ref())
    }

    /// Returns every topic whose name is `first` or sorts after it, in name order.
    pub fn topics_from(&self, first: &str) -> impl Iterator<Item = &Topic> {
        let names = self.names.iter_from(first);
        names.filter_map(|&(_, id)| self.topic(id))
    }

    /// Finds a partition.
    pub fn partition(&self, partition: TopicPartition) -> Option<&Partition> {
        self.topic(partition.topic)?.partition(partition.partition)
    }

    /// Returns the partitions that are on their way to other brokers, in name order.
    pub fn reassignments(&self) -> impl Iterator<Item = (&Topic, PartitionIndex, &Partition)> {
        self.topics().flat_map(|topic| {
            let partitions = topic.partitions.iter().zip(0..);
            let moving = partitions.filter(|(partition, _)| partition.is_being_reassigned());
            moving.map(move |(partition, index)| {
                let index = PartitionIndex::new(index).expect("counted from zero");
                (topic, index, partition)
            })
        })
    }

    /// Returns how many topics there are.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns how many partitions there are, over all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// Returns how many replicas all partitions have, with those that a reassignment adds or removes.
    pub fn replica_count(&self) -> usize {
        self.loads.replica_count()
    }

    /// Finds a registered broker.
    pub fn broker(&self, node: NodeId) -> Option<&Broker> {
        self.brokers.get(&node).map(Arc::as_ref)
    }

    /// Returns every registered broker, in id order.
    pub fn brokers(&self) -> impl Iterator<Item = (NodeId, &Broker)> {
        self.brokers
            .iter()
            .map(|(&node, broker)| (node, broker.as_ref()))
    }

    /// Returns the configs set for one broker; none if there are none.
    pub fn broker_configs(&self, node: NodeId) -> Option<&Configs> {
        self.broker_configs.get(&node)
    }

    /// Returns the configs set for all brokers at once, which are defaults of topics too.
    pub fn all_brokers_configs(&self) -> &Configs {
        &self.all_brokers_configs
    }

    /// Returns the `min.insync.replicas` of a topic: its own, or the default of all brokers.
    /// [`Partition::min_isr`] says what it means for one partition.
    ///
    /// Only committed metadata counts, never a node's file or the configs of one broker: all leaders
    /// and the controller must agree on it.
    pub fn min_insync_replicas(&self, topic: &Topic) -> usize {
        let own = topic.configs.get(MIN_INSYNC_REPLICAS);
        let value = own.or_else(|| self.all_brokers_configs.get(MIN_INSYNC_REPLICAS));
        let number = value.and_then(|value| value.parse().ok());
        number.unwrap_or(1).max(1)
    }

    /// Returns whether a broker gets no new replicas but those that an administrator places there.
    pub fn is_drained(&self, node: NodeId) -> bool {
        let own = self.broker_configs(node).and_then(|it| it.get(DRAINED));
        let value = own.or_else(|| self.all_brokers_configs.get(DRAINED));
        value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns whether a node is to vote in the quorum; `None` if the configuration of the nodes decides.
    pub fn vote(&self, node: NodeId) -> Option<bool> {
        self.broker_configs(node)?.get(VOTE)?.parse().ok()
    }

    /// Returns the quotas of every entity that has one, in order of entities.
    pub fn quotas(&self) -> &BTreeMap<QuotaEntity, Quotas> {
        &self.quotas
    }

    /// Returns the quotas set for exactly this entity; `None` if there are none.
    pub fn quotas_of(&self, entity: &QuotaEntity) -> Option<&Quotas> {
        self.quotas.get(entity)
    }

    /// Returns the lowest producer id that was never given out.
    pub fn next_producer_id(&self) -> ProducerId {
        ProducerId(self.next_producer_id)
    }

    /// Returns the leader epoch of new partitions. It is above the epochs of deleted topics, because clients
    /// that know a topic by name ignore metadata with a lower epoch than they have seen.
    pub fn first_leader_epoch(&self) -> LeaderEpoch {
        self.first_leader_epoch
    }

    /// Returns the lowest incarnation that was never given out.
    pub fn next_incarnation(&self) -> Incarnation {
        Incarnation(self.next_incarnation)
    }

    /// Returns the incarnations that no partition ever had: those that were skipped, and those to come.
    pub fn unused_incarnations(&self) -> impl Iterator<Item = Range<Incarnation>> {
        let skipped = self.skipped_incarnations.iter().cloned();
        let unused = skipped.chain(std::iter::once(self.next_incarnation..u64::MAX));
        unused.map(|range| Incarnation(range.start)..Incarnation(range.end))
    }

    /// Returns the topic that a new topic of this name would be confused with.
    ///
    /// *Source*: Kafka's `Topic.hasCollision`: metric names turn `.` into `_`.
    pub fn collision(&self, name: &TopicName) -> Option<&Topic> {
        let id = *self.collision_keys.get(&collision_key(name)?)?;
        self.topic(id)
    }
}

/// Returns what must be unique over all names with `.` or `_`; `None` for a name with neither.
pub(crate) fn collision_key(name: &TopicName) -> Option<String> {
    name.as_str()
        .contains(['.', '_'])
        .then(|| name.as_str().replace('.', "_"))
}
