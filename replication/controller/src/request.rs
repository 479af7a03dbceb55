//! The controller's requests, decisions and replies.
//!
//! Numbers arrive exactly as the client sent them and are validated in `decide`. Names are already
//! parsed.

mod cluster;

use std::collections::BTreeSet;
use std::sync::Arc;

use tier::{Claim, ClaimName, Commit, Refusal};
use types::{Incarnation, NodeId, ProducerId, TopicId, TopicName, TopicPartition};

use crate::acl::{Acl, AclFilter};
use crate::credential::CredentialChange;
use crate::error::DecideError;
use crate::image::{BrokerEpoch, Configs, Partition};
use crate::log_ends::LogEnds;
use crate::quota::EntityParts;
use crate::record::Record;

pub use cluster::{
    BrokerStep, Election, IsrProposal, LogCondition, PartitionName, Registration,
    ReplicaAssignment, ReportedLogs, Resignation, Standalone,
};

/// Whether to execute a request or only validate it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Commit,
    /// Returns the same reply, but writes no records.
    ValidateOnly,
}

/// A request to the controller. Each variant has a [`Reply`] variant of the same name.
///
/// The items of a request are processed in order, and succeed or fail individually.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "requests are not kept in bulk")]
pub enum Request {
    CreateTopics {
        topics: Vec<NewTopic>,
        mode: Mode,
    },
    DeleteTopics(Vec<TopicReference>),
    CreatePartitions {
        topics: Vec<NewPartitions>,
        mode: Mode,
    },
    /// Alters configs. The changes to one resource are atomic.
    AlterConfigs {
        resources: Vec<ConfigAlteration>,
        mode: Mode,
    },
    /// Alters quotas. The changes to one entity are atomic. If an entity is repeated, only its
    /// later occurrences are rejected.
    AlterQuotas {
        alterations: Vec<QuotaAlteration>,
        mode: Mode,
    },
    /// Allocates a block of producer IDs to a broker.
    AllocateProducerIds(NodeId),
    /// Skips a random number of producer IDs, so that a history that was rolled back and its
    /// successor continue far apart. This must precede each leader's first allocation.
    SkipProducerIds {
        node: NodeId,
        random: u64,
    },
    /// Registers a broker that has started. A retry gets the same reply.
    RegisterBroker(Registration),
    /// Fences or unfences a broker, or starts its controlled shutdown. [`crate::BrokerLeases`]
    /// generates these requests.
    ChangeBroker {
        node: NodeId,
        /// The registration to change. The request fails if the broker has registered again.
        epoch: BrokerEpoch,
        step: BrokerStep,
    },
    /// Stores [`Registration::defaults`] later, if the metadata lacks them.
    ReportDefaults {
        node: NodeId,
        epoch: BrokerEpoch,
        defaults: Configs,
    },
    /// Marks the replicas in a failed data directory as offline until their broker registers again.
    TakeOffline {
        node: NodeId,
        epoch: BrokerEpoch,
        logs: BTreeSet<Incarnation>,
    },
    /// Removes a broker permanently. Its replicas stay assigned, but are no longer in sync or
    /// eligible.
    UnregisterBroker(NodeId),
    /// Applies the ISR changes that a leader proposes, like Kafka's `AlterPartition`.
    AlterPartitions {
        /// The leader that makes the proposals.
        node: NodeId,
        epoch: BrokerEpoch,
        proposals: Vec<IsrProposal>,
    },
    /// Gives up a broker's leadership or eligibility. A partition stays unchanged if no other
    /// replica can take over.
    Resign {
        node: NodeId,
        epoch: BrokerEpoch,
        partitions: Vec<(TopicPartition, Resignation)>,
    },
    ElectLeaders {
        election: Election,
        /// `None` selects all partitions, and the reply then omits those that need no election.
        partitions: Option<Vec<PartitionName>>,
    },
    /// Elects preferred leaders that are in sync, up to a limit per request.
    BalanceLeaders {
        /// The brokers that would hand the leadership straight back.
        except: Vec<NodeId>,
    },
    /// Elects the replica with the longest log for partitions that have no in-sync or eligible
    /// replica, once enough log ends have been reported.
    RecoverPartitions(LogEnds),
    /// Skips the leader epochs, incarnations and producer IDs that undone changes may have handed
    /// out. This must be the first request after an election that could have undone any.
    SkipCounters,
    /// Takes the place of `SkipCounters` if the controller's own files are a copy. No other voter has
    /// verified them, so the whole cluster counts as restored.
    SkipAfterRestore,
    /// Starts or cancels partition reassignments.
    AlterPartitionReassignments {
        assignments: Vec<ReplicaAssignment>,
        /// Whether a reassignment may change the number of replicas (KIP-860).
        allow_replication_factor_change: bool,
    },
    /// Raises the metadata level if every broker supports the new one.
    UpdateFeatures {
        level: i16,
        mode: Mode,
    },
    CreateAcls(Vec<Acl>),
    /// Deletes the ACLs that match any of the filters.
    DeleteAcls(Vec<AclFilter>),
    AlterCredentials(Vec<CredentialChange>),
    /// Stores all of the credentials if the cluster has never had one, and otherwise none.
    BootstrapCredentials(Vec<CredentialChange>),
    /// Commits the objects and log start offsets of tiered partitions.
    AdvanceTiers {
        /// The leader of the partitions.
        node: NodeId,
        epoch: BrokerEpoch,
        commits: Vec<(TopicPartition, Commit)>,
    },
    /// Commits a claim that is in the object store, if the current one is still `previous`.
    ChangeClaim {
        previous: Claim,
        name: ClaimName,
    },
}

/// The reply to a [`Request`]. Per-item results are in the order of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    CreateTopics(Vec<Result<CreatedTopic, DecideError>>),
    DeleteTopics(Vec<Result<DeletedTopic, DecideError>>),
    CreatePartitions(Vec<Result<(), DecideError>>),
    AlterConfigs(Vec<Result<(), DecideError>>),
    AlterQuotas(Vec<Result<(), DecideError>>),
    AllocateProducerIds(ProducerIdBlock),
    RegisterBroker(BrokerEpoch),
    ChangeBroker,
    ReportDefaults,
    TakeOffline,
    UnregisterBroker,
    /// The new state of each partition. If its leader is no longer the requesting broker, the
    /// proposal completed a reassignment.
    AlterPartitions(Vec<Result<Partition, DecideError>>),
    /// The number of partitions that changed.
    Resign(usize),
    ElectLeaders(Vec<(PartitionName, Result<(), DecideError>)>),
    BalanceLeaders {
        /// Whether the limit was reached, so that the request should be repeated immediately.
        more: bool,
    },
    /// The number of partitions that have a leader again.
    RecoverPartitions(usize),
    SkipCounters,
    AlterPartitionReassignments(Vec<Result<(), DecideError>>),
    UpdateFeatures,
    CreateAcls(Vec<Result<(), DecideError>>),
    /// The deleted ACLs that each filter matched.
    DeleteAcls(Vec<Vec<Arc<Acl>>>),
    AlterCredentials(Vec<Result<(), DecideError>>),
    /// Whether the credentials were stored.
    BootstrapCredentials(bool),
    AdvanceTiers(Vec<Result<(), Refusal>>),
    /// Whether the claim was committed.
    ChangeClaim(bool),
}

/// The outcome of a request: the records to commit and the reply to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The records in order. Empty if nothing changes.
    pub records: Vec<Record>,
    /// Must not be sent until every record is durable and applied.
    pub reply: Reply,
}

/// A request to create one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// A random ID that the caller generates.
    pub id: TopicId,
    pub name: TopicName,
    /// The number of partitions, or -1 for the default.
    pub partition_count: i32,
    /// The number of replicas per partition, or -1 for the default.
    pub replication_factor: i16,
    /// Each partition's index and replicas, preferred leader first. If empty, the controller
    /// assigns them.
    pub assignments: Vec<(i32, Vec<NodeId>)>,
    pub configs: Vec<(String, String)>,
}

/// A topic that was created, or that would be without [`Mode::ValidateOnly`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    pub id: TopicId,
    pub partition_count: usize,
    /// The replica count of the first partition.
    pub replication_factor: usize,
}

/// Identifies a topic by name or by ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicReference {
    Name(TopicName),
    Id(TopicId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    pub id: TopicId,
    pub name: TopicName,
}

/// A request to add partitions to one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewPartitions {
    pub topic: TopicName,
    /// The new total number of partitions.
    pub partition_count: i32,
    /// The replicas of each new partition. If `None`, the controller assigns them.
    pub assignments: Option<Vec<Vec<NodeId>>>,
    /// Whether the request is a copier's, which must not change a promoted topic.
    pub only_mirror: bool,
}

/// The resource whose configs a request changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigResource {
    Topic(TopicName),
    Broker(NodeId),
    /// The cluster-wide broker configs, which also provide the defaults for topics.
    AllBrokers,
    /// A group, which need not exist.
    Group(String),
}

/// Changes to the configs of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigAlteration {
    pub resource: ConfigResource,
    pub change: ConfigChanges,
}

/// A full or incremental update of a resource's configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChanges {
    /// Sets these configs and resets all others to their defaults (`AlterConfigs`).
    Replace(Vec<(String, String)>),
    /// Changes only these configs (`IncrementalAlterConfigs`, KIP-339).
    Edit(Vec<(String, ConfigOperation)>),
}

/// An incremental operation on one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    Set(String),
    /// Restores the default.
    Delete,
    /// Adds these comma-separated items to the list, unless it already contains them.
    Append(String),
    /// Removes these comma-separated items from the list.
    Subtract(String),
}

/// Changes to the quotas of one entity, as the client sent them.
#[derive(Clone, Debug, PartialEq)]
pub struct QuotaAlteration {
    pub entity: EntityParts,
    /// The quota keys and their new values. `None` removes the quota.
    pub changes: Vec<(String, Option<f64>)>,
}

/// A range of producer IDs reserved for one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    pub count: u32,
}
