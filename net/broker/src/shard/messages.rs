//! Everything that may cross cores: one question, one answer.
//!
//! Data does not cross, references do: records as shared slices of a frame, what is fetched as chunks.
//! Requests of one shard to one other arrive in their order, so an append's place in a log is fixed
//! by the order in which it was sent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use controller::quota::{QuotaEntity, QuotaKind};
use controller::request::Resignation;
use controller::{Image, Record};
use coordinator::GroupError;
use peer::{Admitted, Identity};
use replica::Rivals;
use server::Arrival;
use storage::{FirstSequence, KnownLogs, Layout, Replayed, Shutdown};
use types::{
    ByteCount, Monotonic, NodeId, Offset, PartitionIndex, ShardId, TimestampMs, TopicPartition,
};
use wire::cluster::calls::{Forward, LogEnd, Proposal};

use super::faults::FaultGroups;
use super::stores::Directories;
use crate::controller::ControlError;
use crate::groups::Committed;
use crate::metrics::ShardReport;
use crate::partition::{
    Acks, AppendRefused, AppendedBatch, PartitionData, PartitionError, PartitionOffset,
    PartitionOp, PartitionOpResult,
};
use crate::rpc::{CallError, ClusterSettings};

/// What a shard needs to open its logs.
#[derive(Clone, Debug)]
pub struct Opening {
    /// The data directories.
    pub directories: Directories,
    /// The metadata.
    pub image: Image,
    /// The cluster's id as text.
    pub(crate) cluster_id: String,
    /// What the shard needs to reach other nodes, if there are any.
    pub cluster: Option<(Arc<ClusterSettings>, Identity)>,
}

/// What one shard may ask of another.
#[derive(Debug)]
pub enum ShardRequest {
    /// Own this connection, which is new or was another shard's. Answered when it is over; the ticket goes
    /// back to the first shard.
    Adopt(Box<Arrival>),
    /// Append these batches, in this order.
    Append {
        /// The batches.
        parts: Vec<AppendPart>,
        /// When to answer.
        ack: AppendAck,
    },
    /// Read what is there now.
    Read {
        /// The partitions, in the order in which they are served.
        parts: Vec<ReadPart>,
        budget: ReadBudget,
    },
    /// ShardResponse when one of these partitions has more than the offset beside it, or at the end of the
    /// wait.
    AwaitData {
        /// The wait's number, chosen by the asking shard.
        wait: u64,
        /// Partitions, and the end of what the asker has of each.
        parts: Vec<(TopicPartition, Offset)>,
    },
    /// The asker needs the answer to this wait no more.
    EndWait(u64),
    /// Look something up in each of these partitions, or cut it.
    Inquire(Vec<(TopicPartition, PartitionOp)>),
    /// Coordinate: a request to the groups of one partition of `__consumer_offsets`.
    Coordinate {
        partition: PartitionIndex,
        request: Box<coordinator::Request>,
    },
    /// List the groups whose coordinators you have.
    ListGroups(coordinator::List),
    /// Count what the holder of a quota has used.
    Charge(Charge),
    /// Reserve the time that so many bytes take at the node's replication throttle; the first shard does.
    Throttle {
        size: ByteCount,
        bytes_per_second: u64,
    },
    /// Decide on metadata before a deadline; the first shard does.
    Control(controller::Request, Monotonic),
    /// Forward a client's request to the controller before a deadline; the first shard does.
    Forward(Box<Forward>, Monotonic),
    /// Make sure that no newer leader of a partition has committed anything; the first shard does.
    RuleOut(TopicPartition, Rivals),
    /// Make sure that you lead this partition, whatever other nodes have done meanwhile.
    StillLead(TopicPartition),
    /// Have another node serve a client's request for partitions that it has taken over; the first shard does.
    PassOn(NodeId, Box<Forward>),
    /// Take no more batches for partitions that other nodes can take over. Answered when those that were
    /// taken are committed, or will not be soon.
    HandOver,
    /// Propose in-sync replicas to the controller; the first shard does.
    Propose(Vec<Proposal>),
    /// Tell the controller how far logs reach whose partitions have no leader; the first shard does.
    TellLogEnds(Vec<LogEnd>),
    /// Give up this node's part in partitions, because of its disk; the first shard does.
    Resign(Vec<(TopicPartition, Resignation)>),
    /// Give records to a follower over this connection. Answered when it is over.
    Replicate(Box<Admitted>),
    /// The metadata changed: take it over.
    Apply(Arc<MetadataChange>),
    /// Tell what the controller quorum does; the first shard knows.
    DescribeQuorum,
    /// Tell clients that these partitions are out of service.
    OutOfService(Arc<[TopicPartition]>),
    /// Log these faults with those of the other shards; the first shard does.
    NoteFaults(FaultGroups),
    /// Start: replay these journals.
    Replay {
        /// The data directory that they are in.
        layout: Layout,
        journals: Vec<ShardId>,
        /// Every log that the metadata knows.
        known: Arc<KnownLogs>,
        /// How the last run of the data directory ended.
        last_shutdown: Shutdown,
    },
    /// Start: open your logs and serve.
    Open(Box<Opening>),
    /// Serve what you opened: all shards have.
    Serve,
    /// Tell what you counted.
    Report,
    /// Answer: whoever does still turns.
    Ping,
    /// Tell what the groups whose coordinators you have committed.
    Committed,
    /// Tell when the first record at or behind each of these places was stamped.
    Timestamps(Vec<PartitionOffset>),
    /// End your connections, write everything out, close.
    Stop,
}

/// What is answered; each kind of question has one kind of answer.
#[derive(Debug)]
pub enum ShardResponse {
    /// It is done, or the wait is over.
    Done,
    /// To [`ShardRequest::Append`], in order.
    Appended(Vec<Result<AppendedBatch, AppendRefused>>),
    /// To [`ShardRequest::Read`], in order.
    Read(Vec<Result<PartitionData, PartitionError>>),
    /// To [`ShardRequest::Inquire`], in order.
    Found(Vec<Result<PartitionOpResult, PartitionError>>),
    /// To [`ShardRequest::Coordinate`].
    Coordinated(Result<coordinator::Response, GroupError>),
    /// To [`ShardRequest::ListGroups`].
    Groups(Result<Vec<coordinator::Listed>, GroupError>),
    /// To [`ShardRequest::Charge`] and [`ShardRequest::Throttle`]: how long to wait.
    Charged(Duration),
    /// To [`ShardRequest::Control`].
    Controlled(Result<controller::Reply, ControlError>),
    /// To [`ShardRequest::Forward`]: the answer's body; `None` if no controller responded in time.
    Forwarded(Option<Bytes>),
    /// To [`ShardRequest::PassOn`]: the answer's body.
    PassedOn(Result<Bytes, CallError>),
    /// To [`ShardRequest::RuleOut`] and [`ShardRequest::StillLead`].
    Leads(bool),
    /// To [`ShardRequest::DescribeQuorum`].
    Quorum(quorum::Status),
    /// To [`ShardRequest::Replay`].
    Replayed(Result<Replayed, storage::Error>),
    /// To [`ShardRequest::Open`].
    Opened(Result<(), storage::Error>),
    /// To [`ShardRequest::Stop`]: how each store closed, in the order of the data directories.
    Stopped(Vec<Result<(), storage::Error>>),
    /// To [`ShardRequest::Report`].
    Report(Box<ShardReport>),
    /// To [`ShardRequest::Committed`].
    Committed(Vec<Committed>),
    /// To [`ShardRequest::Timestamps`]: for the places where it is known.
    Timestamps(Vec<(PartitionOffset, TimestampMs)>),
}

/// When an append is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendAck {
    /// When its place is fixed.
    Appended,
    /// When it may be acknowledged.
    Acknowledged(Acks),
}

/// One batch for one partition.
#[derive(Debug)]
pub struct AppendPart {
    pub partition: TopicPartition,
    /// What the client sent for it, unchecked, sharing the memory of its frame.
    pub records: Bytes,
    pub(crate) first_sequence: FirstSequence,
}

/// The limits of one shard's reads for one fetch. Once one is reached, further partitions give nothing.
#[derive(Clone, Copy, Debug)]
pub struct ReadBudget {
    /// The bytes of all batches.
    pub size_max: ByteCount,
    /// The memory that they hold, which is shared with the tails for the most part.
    pub(crate) shared_max: ByteCount,
    /// The bytes that are read from the disk into memory.
    pub(crate) checked_max: ByteCount,
}

/// One partition to read from.
#[derive(Clone, Copy, Debug)]
pub struct ReadPart {
    pub partition: TopicPartition,
    /// The first offset wanted.
    pub from: Offset,
    /// How much of it, except that one batch is always whole (KIP-74).
    pub size_max: ByteCount,
}

/// What a holder has used.
#[derive(Debug)]
pub struct Charge {
    pub kind: QuotaKind,
    pub(crate) holder: QuotaEntity,
    /// How much it may use a second.
    pub rate: f64,
    /// How much it has used now.
    pub(crate) amount: f64,
}

/// What changed since a shard was told last.
#[derive(Clone, Debug, Default)]
pub struct MetadataChange {
    /// A snapshot took the place of all that the shard knows.
    pub image: Option<Image>,
    /// Committed records, in order.
    pub records: Vec<Record>,
    /// The node whose controller decides now.
    pub leader: Option<NodeId>,
    /// The last entry that this contains.
    pub(crate) index: u64,
    /// How many records the image has with this.
    pub(crate) revision: u64,
}
