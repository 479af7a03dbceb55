//! Why the controller refuses a request. The text is what the client gets as error message.

use types::{LeaderEpoch, NodeId, ProducerId, TopicId, TopicName};

use crate::image::{BrokerEpoch, PartitionEpoch};
use crate::quota::{EntityRefusal, ValueRefusal};
use crate::schema::ConfigRefusal;

/// Why a request, or one item of it, is refused. Nothing was decided for it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecideError {
    /// The first registration has not been applied yet: ask again later.
    #[error("no broker has registered yet")]
    NoBroker,
    /// A topic of this name exists.
    #[error("topic '{name}' already exists")]
    TopicExists { name: TopicName },
    /// The random id is taken, or is the one that means "none": draw another.
    #[error("topic ID {id} is already in use")]
    TopicIdTaken { id: TopicId },
    /// The name differs from an existing one only by `.` and `_`.
    #[error("topic '{name}' collides with the existing topic '{existing}'")]
    NameCollision {
        /// The name asked for.
        name: TopicName,
        /// The topic it would be confused with.
        existing: TopicName,
    },
    #[error("there is no topic '{name}'")]
    UnknownTopicName { name: TopicName },
    #[error("there is no topic with ID {id}")]
    UnknownTopicId { id: TopicId },
    /// The request names the same topic or resource more than once; none of its items is done.
    #[error("'{name}' occurs more than once in the request")]
    DuplicateItem {
        /// What occurs twice.
        name: String,
    },
    /// A count of partitions that is neither positive nor -1.
    #[error("the number of partitions is {count}; it must be positive, or -1 for the default")]
    PartitionCountNotPositive {
        /// The count asked for.
        count: i32,
    },
    /// The new count of partitions is not above the present one.
    #[error(
        "topic '{name}' has {have} partition(s); the new number must be larger than that, not {want}"
    )]
    NotAnIncrease {
        name: TopicName,
        have: usize,
        /// How many it was asked to have.
        want: i32,
    },
    /// The topic would have more partitions than any may.
    #[error("a topic can have at most {max} partitions, not {want}")]
    TopicTooLarge {
        /// How many it was asked to have.
        want: usize,
        /// The bound.
        max: usize,
    },
    /// One request would create more partitions than any may.
    #[error("a request can create at most {max} partitions, not {want}")]
    RequestTooLarge {
        /// How many it asks for, over all topics.
        want: usize,
        /// The bound.
        max: usize,
    },
    /// The cluster is full of topics.
    #[error("the cluster has reached its limit of {max} topics")]
    TooManyTopics {
        /// The bound.
        max: usize,
    },
    /// The cluster would hold more partitions than it may.
    #[error(
        "the cluster has {have} of at most {max} partitions; {add} more would exceed the limit"
    )]
    TooManyPartitions {
        /// How many there are.
        have: usize,
        add: usize,
        /// The bound.
        max: usize,
    },
    /// The cluster would hold more replicas than it may.
    #[error("the cluster has {have} of at most {max} replicas; {add} more would exceed the limit")]
    ClusterReplicas {
        /// How many there are.
        have: usize,
        add: usize,
        /// The bound.
        max: usize,
    },
    /// A replication factor that is neither positive nor -1.
    #[error("the replication factor is {factor}; it must be positive, or -1 for the default")]
    ReplicationFactorNotPositive {
        /// The factor asked for.
        factor: i16,
    },
    /// More replicas than brokers that are registered and not drained, or none of those is active.
    #[error("the replication factor is {factor}, but only {brokers} broker(s) are available")]
    TooFewBrokers {
        /// The factor asked for.
        factor: usize,
        /// How many brokers can take a replica.
        brokers: usize,
    },
    /// Both counts and assignments were given.
    #[error(
        "with a manual replica assignment, the number of partitions and the replication factor must be -1"
    )]
    CountsBesideAssignments,
    /// The assigned partitions are not numbered from 0 without a gap.
    #[error("assigned partitions must be numbered from 0 without gaps")]
    AssignmentsNotConsecutive,
    /// As many assignments are wanted as there are new partitions.
    #[error("{want} partition(s) are added, but replicas are assigned for {got}")]
    AssignmentCount {
        /// How many partitions are new.
        want: usize,
        /// How many were assigned.
        got: usize,
    },
    /// An assignment without a replica.
    #[error("a partition has an empty replica assignment")]
    AssignmentEmpty,
    /// An assignment with a broker twice.
    #[error("a partition is assigned to broker {node} more than once")]
    AssignmentRepeats {
        /// The broker.
        node: NodeId,
    },
    /// An assignment to a broker that is not registered.
    #[error("a partition is assigned to broker {node}, which is not registered")]
    AssignmentUnknownBroker {
        /// The broker.
        node: NodeId,
    },
    /// An assignment to brokers of which none can lead.
    #[error("none of the brokers that a partition is assigned to is available")]
    AssignmentInactive,
    /// An assignment of another length than the topic's others.
    #[error(
        "a partition is assigned to {got} broker(s), but the other partitions of the topic to {want}"
    )]
    AssignmentUneven {
        /// How many replicas the others have.
        want: usize,
        got: usize,
    },
    /// No broker of this number is registered.
    #[error("there is no broker {node}")]
    UnknownBroker {
        /// The broker.
        node: NodeId,
    },
    /// More brokers, or more addresses of one, than may register.
    #[error("at most {max} brokers can register")]
    RegistrationTooLarge {
        /// The bound.
        max: usize,
    },
    #[error("broker {node} is not registered")]
    BrokerNotRegistered { node: NodeId },
    /// Only a broker that is fenced can be unregistered.
    #[error("broker {node} is running")]
    BrokerRunning { node: NodeId },
    /// The request comes from, or is about, another registration than the present one.
    #[error("broker {node} has another epoch now")]
    StaleBrokerEpoch {
        node: NodeId,
        /// The present registration, if there is one.
        present: Option<BrokerEpoch>,
    },
    /// A process with other data directories has the same number and is active.
    #[error("another broker with ID {node} is running")]
    DuplicateBroker { node: NodeId },
    /// A cluster of several brokers needs a higher metadata level.
    #[error("this needs metadata version {want}, but {have} is in force; raise it first")]
    LevelTooLow {
        /// The level in force.
        have: u16,
        want: u16,
    },
    #[error("metadata version {level} is not supported; the newest supported version is {newest}")]
    LevelUnsupported {
        level: i16,
        /// The newest that this controller knows.
        newest: u16,
    },
    /// The level never goes back.
    #[error("metadata version {have} is in force and cannot be lowered to {level}")]
    LevelLowered { have: u16, level: i16 },
    #[error("broker {node} supports metadata versions up to {newest} only")]
    LevelUnsupportedByBroker { node: NodeId, newest: u16 },
    #[error("topic '{topic}' has no partition {index}")]
    UnknownPartition { topic: TopicName, index: i32 },
    /// Only the leader proposes in-sync sets.
    #[error("broker {node} does not lead the partition")]
    NotLeader { node: NodeId },
    /// The leader of another epoch asked.
    #[error("the leader epoch is {have}, not {got}")]
    FencedLeaderEpoch { have: LeaderEpoch, got: LeaderEpoch },
    /// The partition has changed since the proposal was made.
    #[error("the partition epoch is {}, not {}", .have.0, .got.0)]
    StalePartitionEpoch {
        have: PartitionEpoch,
        got: PartitionEpoch,
    },
    /// The leader knows a later state of the partition: this controller's is not the present one.
    #[error("this controller is behind the leader of the partition")]
    ControllerBehind,
    /// Not a set of replicas with the leader among them.
    #[error("the in-sync set is not one of replicas that includes the leader")]
    InvalidIsr,
    /// The broker is not active, or has registered again since it was in sync.
    #[error("broker {node} cannot be in the in-sync set")]
    IneligibleReplica { node: NodeId },
    #[error("the partition has the leader that it should have")]
    ElectionNotNeeded,
    #[error("the preferred leader is not in sync")]
    PreferredLeaderNotAvailable,
    /// No replica is on an active broker.
    #[error("no replica can lead the partition")]
    EligibleLeadersNotAvailable,
    /// Logs are compared before one is chosen.
    #[error("broker {node} has not yet told where its log ends")]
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
    /// A text in a registration is longer than any may be.
    #[error("a text of the registration has {length} bytes; the maximum is {max}")]
    RegistrationTextTooLong { length: usize, max: usize },
    /// A config occurs more than once in the request.
    #[error("config '{name}' occurs more than once")]
    DuplicateConfig {
        /// The config's name.
        name: String,
    },
    /// The config cannot be set so.
    #[error("config '{name}': {refusal}")]
    ConfigRefused {
        /// The config's name.
        name: String,
        /// Why.
        refusal: ConfigRefusal,
    },
    /// Items can be appended and subtracted only where the value is a list.
    #[error("config '{name}' is not a list")]
    NotAList {
        /// The config's name.
        name: String,
    },
    /// What a quota is set for does not exist.
    #[error(transparent)]
    QuotaEntity(#[from] EntityRefusal),
    /// The quota cannot be set so.
    #[error(transparent)]
    QuotaValue(#[from] ValueRefusal),
    /// The cluster is full of quotas.
    #[error("the cluster has reached its limit of {max} entities with quotas")]
    TooManyQuotaEntities {
        /// The bound.
        max: usize,
    },
    /// Every producer id has been given out.
    #[error("there are no producer IDs after {next}")]
    ProducerIdsExhausted {
        /// The lowest id that was never given out.
        next: ProducerId,
    },
}
