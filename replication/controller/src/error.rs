//! Errors for rejected requests. Their text is sent to the client as the error message.

use types::{LeaderEpoch, NodeId, ProducerId, TopicId, TopicName};

use crate::acl::AclRefusal;
use crate::credential::CredentialRefusal;
use crate::image::{BrokerEpoch, PartitionEpoch};
use crate::quota::{EntityRefusal, ValueRefusal};
use crate::schema::ConfigRefusal;

/// The reason why a request, or one of its items, was rejected. No record is written for it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecideError {
    /// The first registration has not been applied yet. The caller should retry later.
    #[error("no broker has registered yet")]
    NoBroker,
    #[error("topic '{name}' already exists")]
    TopicExists { name: TopicName },
    /// The random ID is in use or is the reserved zero ID. The caller should generate another.
    #[error("topic ID {id} is already in use")]
    TopicIdTaken { id: TopicId },
    /// The name differs from an existing one only in `.` and `_`.
    #[error("topic '{name}' collides with the existing topic '{existing}'")]
    NameCollision {
        name: TopicName,
        existing: TopicName,
    },
    #[error("there is no topic '{name}'")]
    UnknownTopicName { name: TopicName },
    #[error("there is no topic with ID {id}")]
    UnknownTopicId { id: TopicId },
    #[error("topic '{name}' is not a mirror, or has been promoted")]
    NotMirror { name: TopicName },
    /// The request names the same topic or resource more than once. All of its occurrences fail.
    #[error("'{name}' occurs more than once in the request")]
    DuplicateItem { name: String },
    #[error("the number of partitions is {count}; it must be positive, or -1 for the default")]
    PartitionCountNotPositive { count: i32 },
    #[error(
        "topic '{name}' has {have} partition(s); the new number must be larger than that, not {want}"
    )]
    NotAnIncrease {
        name: TopicName,
        have: usize,
        want: i32,
    },
    #[error("a topic can have at most {max} partitions, not {want}")]
    TopicTooLarge { want: usize, max: usize },
    #[error("a request can create at most {max} partitions, not {want}")]
    RequestTooLarge {
        /// The total across all topics in the request.
        want: usize,
        max: usize,
    },
    #[error("the cluster has reached its limit of {max} topics")]
    TooManyTopics { max: usize },
    #[error(
        "the cluster has {have} of at most {max} partitions; {add} more would exceed the limit"
    )]
    TooManyPartitions { have: usize, add: usize, max: usize },
    #[error("the cluster has {have} of at most {max} replicas; {add} more would exceed the limit")]
    ClusterReplicas { have: usize, add: usize, max: usize },
    #[error("the replication factor is {factor}; it must be positive, or -1 for the default")]
    ReplicationFactorNotPositive { factor: i16 },
    /// There are too few registered brokers that are not drained, or none of them is active.
    #[error("the replication factor is {factor}, but only {brokers} broker(s) are available")]
    TooFewBrokers { factor: usize, brokers: usize },
    /// The default replication factor needs a voter that has never registered.
    #[error(
        "node {node} of quorum.voters has not joined the cluster yet; start it, or give the topic a replication factor"
    )]
    VoterAwaited { node: NodeId },
    #[error(
        "with a manual replica assignment, the number of partitions and the replication factor must be -1"
    )]
    CountsWithAssignments,
    #[error("assigned partitions must be numbered from 0 without gaps")]
    AssignmentsNotConsecutive,
    #[error("{want} partition(s) are added, but replicas are assigned for {got}")]
    AssignmentCount { want: usize, got: usize },
    #[error("a partition has an empty replica assignment")]
    AssignmentEmpty,
    #[error("a partition is assigned to broker {node} more than once")]
    AssignmentRepeats { node: NodeId },
    #[error("a partition is assigned to broker {node}, which is not registered")]
    AssignmentUnknownBroker { node: NodeId },
    /// None of the assigned brokers is active, so the partition would have no leader.
    #[error("none of the brokers that a partition is assigned to is available")]
    AssignmentInactive,
    #[error(
        "a partition is assigned to {got} broker(s), but the other partitions of the topic to {want}"
    )]
    AssignmentUneven { want: usize, got: usize },
    #[error("there is no broker {node}")]
    UnknownBroker { node: NodeId },
    /// The registration exceeds the limit on brokers, endpoints or data directories.
    #[error("at most {max} brokers can register")]
    RegistrationTooLarge { max: usize },
    #[error("broker {node} is not registered")]
    BrokerNotRegistered { node: NodeId },
    /// Only a fenced broker can be unregistered.
    #[error("broker {node} is running")]
    BrokerRunning { node: NodeId },
    /// The request refers to a registration other than the current one.
    #[error("the epoch of broker {node} is stale")]
    StaleBrokerEpoch {
        node: NodeId,
        /// The epoch of the current registration, if any.
        current: Option<BrokerEpoch>,
    },
    /// An unfenced broker with different data directories has the same ID.
    #[error("another broker with ID {node} is running")]
    DuplicateBroker { node: NodeId },
    /// Clusters with several brokers require a higher metadata level.
    #[error(
        "this needs metadata version {want}, but the current version is {have}; raise it first"
    )]
    LevelTooLow { have: u16, want: u16 },
    #[error("metadata version {level} is not supported; the newest supported version is {newest}")]
    LevelUnsupported { level: i16, newest: u16 },
    #[error("the metadata version is {have} and cannot be lowered to {level}")]
    LevelLowered { have: u16, level: i16 },
    #[error("broker {node} supports metadata versions up to {newest} only")]
    LevelUnsupportedByBroker { node: NodeId, newest: u16 },
    #[error("topic '{topic}' has no partition {index}")]
    UnknownPartition { topic: TopicName, index: i32 },
    /// Only the leader may propose ISR changes.
    #[error("broker {node} does not lead the partition")]
    NotLeader { node: NodeId },
    /// The proposal is from an earlier leader epoch.
    #[error("the leader epoch is {have}, not {got}")]
    FencedLeaderEpoch { have: LeaderEpoch, got: LeaderEpoch },
    /// The partition has changed since the proposal was made.
    #[error("the partition epoch is {}, not {}", .have.0, .got.0)]
    StalePartitionEpoch {
        have: PartitionEpoch,
        got: PartitionEpoch,
    },
    /// The leader has seen a newer state of the partition, so this controller's image is stale.
    #[error("this controller is behind the leader of the partition")]
    ControllerBehind,
    /// The proposed ISR has duplicates, includes a broker without a replica, or omits the leader.
    #[error("the ISR must consist of distinct replicas and include the leader")]
    InvalidIsr,
    /// The broker is not active, or has registered again since it caught up.
    #[error("broker {node} is not eligible for the ISR")]
    IneligibleReplica { node: NodeId },
    #[error("the partition does not need a leader election")]
    ElectionNotNeeded,
    #[error("the preferred leader is not in sync")]
    PreferredLeaderNotAvailable,
    /// No online replica is on an active broker.
    #[error("no replica can lead the partition")]
    EligibleLeadersNotAvailable,
    /// An election must compare the logs of all candidates, and this one has not been reported.
    #[error("broker {node} has not reported its log end offset yet")]
    LogEndUnknown { node: NodeId },
    #[error("no reassignment is in progress")]
    NoReassignmentInProgress,
    /// Too many of the replicas that would remain may lack committed records.
    #[error(
        "replicas with all committed records: {want} needed, {have} would remain; keep the added ones that are in sync, or wait for the others"
    )]
    ReassignmentLosesRecords { have: usize, want: usize },
    #[error("a partition can have at most {max} replicas, not {factor} at a time")]
    TooManyReplicas { factor: usize, max: usize },
    #[error("the partition has {have} replica(s), and the request does not allow {want}")]
    ReplicationFactorChanged { have: usize, want: usize },
    /// A listener name, host or rack is too long.
    #[error("a string in the registration has {length} bytes; the maximum is {max}")]
    RegistrationTextTooLong { length: usize, max: usize },
    #[error("config '{name}' occurs more than once")]
    DuplicateConfig { name: String },
    /// The schema rejected the config's name or value.
    #[error("config '{name}': {refusal}")]
    ConfigRefused {
        name: String,
        refusal: ConfigRefusal,
    },
    /// Only list configs support the append and subtract operations.
    #[error("config '{name}' is not a list")]
    NotAList { name: String },
    #[error(transparent)]
    QuotaEntity(#[from] EntityRefusal),
    #[error(transparent)]
    QuotaValue(#[from] ValueRefusal),
    #[error("the cluster has reached its limit of {max} entities with quotas")]
    TooManyQuotaEntities { max: usize },
    #[error("the ID of a group with configs must have from 1 to {max} bytes")]
    GroupIdLength { max: usize },
    #[error("the cluster has reached its limit of {max} groups with configs")]
    TooManyConfiguredGroups { max: usize },
    #[error(transparent)]
    InvalidAcl(#[from] AclRefusal),
    #[error("a cluster can have at most {max} ACLs")]
    TooManyAcls { max: usize },
    #[error("a request can change at most {max} ACLs or credentials")]
    TooManyChanges { max: usize },
    #[error("the filters select too many ACLs; send fewer filters in each request")]
    FiltersTooBroad,
    #[error(transparent)]
    InvalidCredential(#[from] CredentialRefusal),
    #[error("the user has no credential for this mechanism")]
    UnknownCredential,
    #[error("the cluster has reached its limit of {max} users")]
    TooManyUsers { max: usize },
    #[error("there are no producer IDs after {next}")]
    ProducerIdsExhausted {
        /// The lowest ID that has not been allocated.
        next: ProducerId,
    },
}
