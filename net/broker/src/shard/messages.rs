//! The messages between shards.
//!
//! Only references cross cores: records as shared slices of a frame, fetched data as chunks. The requests of one shard
//! to another arrive in order, so the order of sending fixes the position of an append in its log.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use controller::quota::{QuotaEntity, QuotaKind};
use controller::{Image, Record};
use coordinator::GroupError;
use runtime::Mesh;
use server::IncomingConnection;
use storage::FirstSequence;
use types::{ByteCount, NodeId, Offset, PartitionIndex, TopicPartition};

use crate::metrics::ShardReport;
use crate::partition::{Acks, AppendRefused, AppendedBatch, PartitionData, PartitionError};

/// One shard's end of the mesh.
pub type ShardMesh = Mesh<ShardRequest, ShardResponse>;

/// A request to a shard.
///
/// New work uses `Shard::run_on` instead of a new variant. The variants are either sent for every client request, and
/// must not pay for a boxed closure, or are served by `node` itself.
#[derive(Debug)]
pub enum ShardRequest {
    /// Appends batches, in order.
    Append {
        parts: Vec<AppendPart>,
        ack: AppendAck,
    },
    /// Reads the available data of partitions, in order, until the budget is spent.
    Read {
        parts: Vec<ReadPart>,
        budget: ReadBudget,
    },
    /// Responds when a partition has data beyond its offset, or when the wait is ended.
    AwaitData {
        /// Identifies the wait among those of the sender.
        wait: u64,
        parts: Vec<(TopicPartition, Offset)>,
    },
    /// Ends a wait that [`Self::AwaitData`] began.
    EndWait(u64),
    /// Submits a request to the group coordinator of one partition of `__consumer_offsets`.
    Coordinate {
        partition: PartitionIndex,
        request: Box<coordinator::Request>,
    },
    /// Adds to the usage of a quota entity.
    Charge(Charge),
    /// Serves a client connection that is new or has moved. Responds when the connection has ended.
    Adopt(Box<IncomingConnection>),
    /// Applies committed metadata.
    Apply(Arc<MetadataChange>),
    /// Collects the shard's metrics.
    Report,
    /// Ends the connections, then flushes and closes the stores.
    Stop,
    /// Runs a closure. The payload's type is private to `run_on.rs`.
    Run(Box<dyn Any + Send>),
}

/// The response to a [`ShardRequest`]. Lists are in the order of the request.
#[derive(Debug)]
pub enum ShardResponse {
    Done,
    Appended(Vec<Result<AppendedBatch, AppendRefused>>),
    Read(Vec<Result<PartitionData, PartitionError>>),
    Coordinated(Result<coordinator::Response, GroupError>),
    /// The time for which the client is throttled.
    Charged(Duration),
    Report(Box<ShardReport>),
    /// The result of closing each store, in the order of the data directories.
    Stopped(Vec<Result<(), storage::Error>>),
    /// The result of a closure.
    Ran(Box<dyn Any + Send>),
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
    pub(crate) partition: TopicPartition,
    /// What the client sent for it, unchecked, sharing the memory of its frame.
    pub(crate) records: Bytes,
    pub(crate) first_sequence: FirstSequence,
}

/// The limits of one shard's reads for one fetch. Once one is reached, further partitions give nothing.
#[derive(Clone, Copy, Debug)]
pub struct ReadBudget {
    /// The bytes of all batches.
    pub(crate) size_max: ByteCount,
    /// The memory that they hold, which is shared with the tails for the most part.
    pub(crate) shared_max: ByteCount,
    /// The bytes that are read from the disk into memory.
    pub(crate) checked_max: ByteCount,
}

/// One partition to read from.
#[derive(Clone, Copy, Debug)]
pub struct ReadPart {
    pub(crate) partition: TopicPartition,
    /// The first offset wanted.
    pub(crate) from: Offset,
    /// How much of it, except that one batch is always whole (KIP-74).
    pub(crate) size_max: ByteCount,
}

/// What a holder has used.
#[derive(Debug)]
pub struct Charge {
    pub(crate) kind: QuotaKind,
    pub(crate) entity: QuotaEntity,
    /// How much it may use a second.
    pub(crate) rate: f64,
    /// How much it has used now.
    pub(crate) amount: f64,
}

/// What changed since a shard was told last.
#[derive(Clone, Debug, Default)]
pub struct MetadataChange {
    /// A snapshot took the place of all that the shard knows.
    pub(crate) image: Option<Image>,
    /// Committed records, in order.
    pub(crate) records: Vec<Record>,
    /// The node whose controller decides now.
    pub(crate) leader: Option<NodeId>,
    /// The last entry that this contains.
    pub(crate) index: u64,
    /// How many records the image has with this.
    pub(crate) revision: u64,
}
