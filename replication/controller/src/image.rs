//! The cluster's metadata after applying a prefix of the log.
//!
//! Every shard has its own image. Cloning is cheap, because topics are shared until they change.
//! Images are modified by `apply.rs`, decoded and validated by `snapshot.rs`, and rewritten by
//! `recovery.rs`.
//!
//! These invariants are checked when a snapshot is read and maintained by `apply`:
//! 1. Topic names, IDs and collision keys are unique and refer to each other consistently.
//! 2. A topic has at least one partition, and each satisfies the invariants of [`Partition`].
//! 3. Incarnations are unique and below `next_incarnation`.
//! 4. Broker epochs are below `next_broker_epoch`.
//! 5. Every entity in `quotas` has at least one quota.
//! 6. Skipped incarnations are below `next_incarnation`, and no partition uses one.
//! 7. `first_leader_epoch` never decreases and is at most [`FIRST_LEADER_EPOCH_MAX`].
//! 8. Every user in `credentials` has a credential, and every group in `group_configs` a config.
//! 9. Every tier belongs to an existing partition, and has the allocated ID of its topic's tier.
//! 10. `have_all_reported` says whether there are brokers, and [`Image::has_reported`] holds for each.

mod broker;
pub(crate) mod defaults;
mod effective_quota;
mod partition;
mod restore;
pub(crate) mod shared_map;
mod tiers;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tier::{Claim, Tier, TierName};
use types::{
    Incarnation, LeaderEpoch, NodeId, PartitionIndex, ProducerId, TimestampMs, TopicId, TopicName,
    TopicPartition,
};

use crate::acl::Acls;
use crate::credential::{ScramCredential, ScramMechanism};
use crate::mutants::{self, Mutant};
use crate::quota::{QuotaEntity, Quotas};
use shared_map::SharedMap;

pub use broker::{Broker, DirectoryId, Endpoint, Run};
pub use defaults::{EXPECTED_PROTECTIONS, PROTECTIONS, STORED, Shortfall, UNSET};
pub use partition::{MinIsr, Partition, Reassignment, Replica, ReplicaState};
pub use restore::Restore;
pub use types::{BrokerEpoch, PartitionEpoch};

/// Explicitly set configs, by name.
pub type Configs = BTreeMap<String, String>;

/// The newest metadata level that this release reads and writes.
pub const LEVEL_NEWEST: u16 = LEVEL_DEAD_LETTERS;

/// The feature name under which clients see and raise the metadata level.
pub const LEVEL_FEATURE: &str = "riverrun.version";

/// The first metadata level that supports more than one broker.
pub const LEVEL_CLUSTER: u16 = 2;

/// The first metadata level at which new partitions can start with a leader epoch above 0.
pub const LEVEL_EPOCHS: u16 = 3;

/// The first metadata level that stores ACLs and SCRAM credentials.
pub const LEVEL_SECURITY: u16 = 4;

/// The first metadata level with transactions, the consumer group protocol and group configs.
pub const LEVEL_TRANSACTIONS: u16 = 5;

/// The first metadata level that only releases with dedicated controllers read. An earlier release
/// would place replicas on one.
pub const LEVEL_DEDICATED_CONTROLLERS: u16 = 5;

/// The first metadata level at which the quorum's terms have IDs, and an election can skip leader
/// epochs.
pub const LEVEL_TERM_IDS: u16 = 6;

/// The first metadata level with mirror topics. An earlier release would let producers write to one.
pub const LEVEL_MIRRORS: u16 = 7;

/// The first metadata level with share groups. An earlier release would ignore their records.
pub const LEVEL_SHARE_GROUPS: u16 = 8;

/// The first metadata level with tiered topics.
pub const LEVEL_TIERS: u16 = 9;

/// The first metadata level with dead-letter topics. An earlier release would take the mark of a
/// dead letter for failed attempts.
pub const LEVEL_DEAD_LETTERS: u16 = 10;

/// The highest initial leader epoch of a partition. It is half the range of an epoch, to leave room
/// for elections.
pub const FIRST_LEADER_EPOCH_MAX: LeaderEpoch =
    LeaderEpoch::new(1 << 30).expect("the epoch is positive");

/// The config that [`Image::min_insync_replicas`] reads.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The topic config that gives a topic a tier.
pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";

/// The broker config that [`Image::is_drained`] reads.
pub const DRAINED: &str = "broker.drained";

/// The broker config that [`Image::vote`] reads.
pub const VOTE: &str = "quorum.vote";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    pub id: TopicId,
    pub name: TopicName,
    pub created_at: TimestampMs,
    /// The partitions in index order. There is always at least one.
    pub partitions: Vec<Partition>,
    /// The configs that override the defaults.
    pub configs: Configs,
}

impl Topic {
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(index.index())
    }

    /// Returns whether the topic copies one of another cluster, and has not been promoted.
    pub fn is_mirror(&self) -> bool {
        self.configs.contains_key(types::mirror::SOURCE_KEY)
    }

    /// Returns the replica count of the first partition, excluding replicas that are being removed.
    pub fn replication_factor(&self) -> usize {
        self.partitions.first().map_or(0, |first| {
            first.replicas.len() - first.reassigned(Reassignment::Removing).count()
        })
    }
}

/// The number of removed tiers that are remembered. Only their objects are deleted from the store.
pub(crate) const REMOVED_TIERS_MAX: usize = 10_000;

/// No real cluster reaches this value. A larger counter is treated as corruption, because it could
/// overflow later.
pub(crate) const COUNTER_MAX: u64 = 1 << 62;

/// The state of the cluster after some number of records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    pub(crate) level: u16,
    pub(crate) revision: u64,
    pub(crate) topics: SharedMap<TopicId, Arc<Topic>>,
    pub(crate) names: SharedMap<TopicName, TopicId>,
    /// Has entries only for names that contain `.` or `_`. See [`collision_key`].
    pub(crate) collision_keys: SharedMap<String, TopicId>,
    pub(crate) partition_count: usize,
    pub(crate) loads: Loads,
    pub(crate) brokers: BTreeMap<NodeId, Arc<Broker>>,
    pub(crate) broker_configs: BTreeMap<NodeId, Configs>,
    pub(crate) all_brokers_configs: Configs,
    pub(crate) have_all_reported: bool,
    /// Quotas rarely change, so clones share the whole map.
    pub(crate) quotas: Arc<BTreeMap<QuotaEntity, Quotas>>,
    pub(crate) next_incarnation: u64,
    /// Ascending ranges of incarnations that this metadata never allocated, but that may exist on
    /// brokers' disks.
    pub(crate) skipped_incarnations: Vec<Range<u64>>,
    pub(crate) next_broker_epoch: i64,
    pub(crate) next_producer_id: i64,
    pub(crate) first_leader_epoch: LeaderEpoch,
    pub(crate) acls: Arc<Acls>,
    /// The credentials of each user, indexed by mechanism.
    pub(crate) credentials:
        SharedMap<String, [Option<Arc<ScramCredential>>; ScramMechanism::ALL.len()]>,
    pub(crate) has_had_credentials: bool,
    pub(crate) group_configs: SharedMap<String, Configs>,
    /// For each tiered topic, the tier of its partitions that have had no commit.
    pub(crate) tiered_topics: SharedMap<TopicId, Tier>,
    /// The tiers of the other partitions. They are apart from the topics, so that a commit does not
    /// copy its topic.
    pub(crate) tiers: SharedMap<TopicPartition, Tier>,
    /// The latest [`REMOVED_TIERS_MAX`] tiers that were removed, by the revision at that time.
    pub(crate) removed_tiers: SharedMap<u64, TierName>,
    pub(crate) claim: Claim,
}

impl Image {
    /// Returns the image of an empty log.
    pub fn empty() -> Self {
        Self::default()
    }

    /// Returns the current metadata level, which is 0 before the first record.
    pub fn level(&self) -> u16 {
        self.level
    }

    /// Returns the number of records applied since the log was empty.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id).map(Arc::as_ref)
    }

    pub fn topic_named(&self, name: &str) -> Option<&Topic> {
        self.names.get(name).and_then(|&id| self.topic(id))
    }

    /// Returns every topic, in name order.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.names.iter().filter_map(|&(_, id)| self.topic(id))
    }

    /// Returns every topic in ID order, which avoids a lookup per topic.
    pub(crate) fn topics_by_id(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter().map(|(_, topic)| topic.as_ref())
    }

    /// Returns every topic whose name is `first` or sorts after it, in name order.
    pub fn topics_from(&self, first: &str) -> impl Iterator<Item = &Topic> {
        let names = self.names.iter_from(first);
        names.filter_map(|&(_, id)| self.topic(id))
    }

    pub fn partition(&self, partition: TopicPartition) -> Option<&Partition> {
        self.topic(partition.topic)?.partition(partition.partition)
    }

    /// Returns the partitions that are being reassigned, in order of topic name.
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

    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns the number of partitions across all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// Returns the total number of replicas, including those that a reassignment is adding or
    /// removing.
    pub fn replica_count(&self) -> usize {
        self.loads.replica_count()
    }

    pub fn broker(&self, node: NodeId) -> Option<&Broker> {
        self.brokers.get(&node).map(Arc::as_ref)
    }

    /// Returns every registered broker, in ID order.
    pub fn brokers(&self) -> impl Iterator<Item = (NodeId, &Broker)> {
        self.brokers
            .iter()
            .map(|(&node, broker)| (node, broker.as_ref()))
    }

    /// Returns the brokers whose release does not read `level`, fenced or not.
    ///
    /// A registration at level 1 does not record what the broker reads. There is only one such
    /// broker, and it is the process that raises the level, so it is not listed.
    pub fn brokers_below(&self, level: u16) -> impl Iterator<Item = (NodeId, &Broker)> {
        let is_alone = self.brokers.len() == 1;
        self.brokers().filter(move |(_, broker)| {
            broker.level_max < level && !(is_alone && broker.level_max < LEVEL_CLUSTER)
        })
    }

    /// Returns the configs set for one broker, or `None` if it has none.
    pub fn broker_configs(&self, node: NodeId) -> Option<&Configs> {
        self.broker_configs.get(&node)
    }

    /// Returns the cluster-wide broker configs, which also provide the defaults for topics.
    pub fn all_brokers_configs(&self) -> &Configs {
        &self.all_brokers_configs
    }

    /// Returns the brokers that may receive new replicas.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = (NodeId, &Broker)> {
        let takes_any = mutants::is_on(Mutant::ControllerGetsReplicas);
        self.brokers().filter(move |&(node, it)| {
            !self.is_drained(node) && (takes_any || !it.is_dedicated_controller())
        })
    }

    /// Returns whether a broker is excluded from automatic replica placement.
    pub fn is_drained(&self, node: NodeId) -> bool {
        let own = self.broker_configs(node).and_then(|it| it.get(DRAINED));
        let value = own.or_else(|| self.all_brokers_configs.get(DRAINED));
        value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns whether a node should be a voter in the quorum, or `None` if that is left to the
    /// nodes' configuration.
    pub fn vote(&self, node: NodeId) -> Option<bool> {
        self.broker_configs(node)?.get(VOTE)?.parse().ok()
    }

    /// Returns the quotas of every entity that has any.
    pub fn quotas(&self) -> &BTreeMap<QuotaEntity, Quotas> {
        &self.quotas
    }

    /// Returns the quotas set for exactly this entity, without falling back to defaults.
    pub fn quotas_of(&self, entity: &QuotaEntity) -> Option<&Quotas> {
        self.quotas.get(entity)
    }

    /// Returns the configs set for a group, or `None` if it has none. The group need not exist.
    pub fn group_configs(&self, group: &str) -> Option<&Configs> {
        self.group_configs.get(group)
    }

    /// Returns the groups that have configs, in order.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        self.group_configs.iter().map(|(group, _)| group.as_str())
    }

    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    pub fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.credentials.get(user)?[mechanism as usize].as_deref()
    }

    /// Returns the credentials of a user, in order of mechanism.
    pub fn credentials_of<'a>(
        &'a self,
        user: &str,
    ) -> impl Iterator<Item = (ScramMechanism, &'a ScramCredential)> + use<'a> {
        let own = self.credentials.get(user).into_iter().flatten();
        let own = ScramMechanism::ALL.into_iter().zip(own);
        own.filter_map(|(mechanism, credential)| Some((mechanism, credential.as_deref()?)))
    }

    /// Returns the users that have a credential, in order.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.credentials.iter().map(|(user, _)| user.as_str())
    }

    /// Returns whether a credential was ever stored, even if all have been deleted since.
    pub fn has_had_credentials(&self) -> bool {
        self.has_had_credentials
    }

    /// Returns the lowest producer ID that has not been allocated.
    pub fn next_producer_id(&self) -> ProducerId {
        ProducerId(self.next_producer_id)
    }

    /// Returns the initial leader epoch of new partitions. It is above the epochs of deleted
    /// topics, because clients that know a topic by name ignore metadata with a lower epoch than
    /// they have seen.
    pub fn first_leader_epoch(&self) -> LeaderEpoch {
        self.first_leader_epoch
    }

    /// Returns the epoch of a partition's next leader. It lies above the epochs that undone changes
    /// may have used, so that no replica mistakes their records for the leader's.
    pub(crate) fn leader_epoch_after(&self, current: LeaderEpoch) -> LeaderEpoch {
        if self.level < LEVEL_TERM_IDS || mutants::is_on(Mutant::UndoneEpochsReused) {
            return current.next();
        }
        current.next().max(self.first_leader_epoch)
    }

    /// Returns the next incarnation to be allocated.
    pub fn next_incarnation(&self) -> Incarnation {
        Incarnation(self.next_incarnation)
    }

    /// Returns the incarnations that no partition has ever had, because they were skipped or are
    /// not allocated yet.
    pub fn unused_incarnations(&self) -> impl Iterator<Item = Range<Incarnation>> {
        let skipped = self.skipped_incarnations.iter().cloned();
        let unused = skipped.chain(std::iter::once(self.next_incarnation..u64::MAX));
        unused.map(|range| Incarnation(range.start)..Incarnation(range.end))
    }

    /// Returns the existing topic whose name collides with `name`.
    ///
    /// As in Kafka's `Topic.hasCollision`, names collide because metric names replace `.` with `_`.
    pub fn collision(&self, name: &TopicName) -> Option<&Topic> {
        let id = *self.collision_keys.get(&collision_key(name)?)?;
        self.topic(id)
    }
}

/// Returns the name with `.` replaced by `_`, which must be unique. Returns `None` if the name
/// contains neither character.
pub(crate) fn collision_key(name: &TopicName) -> Option<String> {
    name.as_str()
        .contains(['.', '_'])
        .then(|| name.as_str().replace('.', "_"))
}

/// The replica counts of one broker, across all topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) replicas: usize,
    /// The number of partitions with this broker as preferred leader.
    pub(crate) leaders: usize,
}

/// The load of every broker that has a replica. The image maintains these counts so that placing a
/// partition does not have to visit all others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Loads(BTreeMap<NodeId, Load>);

impl Loads {
    pub(crate) fn of(&self, node: NodeId) -> Load {
        self.0.get(&node).copied().unwrap_or_default()
    }

    pub(crate) fn replica_count(&self) -> usize {
        self.0.values().map(|load| load.replicas).sum()
    }

    /// Returns the number of preferred leaders, of which each partition has one.
    pub(crate) fn leader_count(&self) -> usize {
        self.0.values().map(|load| load.leaders).sum()
    }

    pub(crate) fn add(&mut self, partition: &Partition) {
        for (index, replica) in partition.replicas.iter().enumerate() {
            let load = self.0.entry(replica.node).or_default();
            load.replicas += 1;
            load.leaders += usize::from(index == 0);
        }
    }

    /// Panics if the partition was not added before.
    pub(crate) fn remove(&mut self, partition: &Partition) {
        for (index, replica) in partition.replicas.iter().enumerate() {
            let load = self
                .0
                .get_mut(&replica.node)
                .expect("the partition was added");
            load.replicas -= 1;
            load.leaders -= usize::from(index == 0);
            if load.replicas == 0 {
                self.0.remove(&replica.node);
            }
        }
    }
}
