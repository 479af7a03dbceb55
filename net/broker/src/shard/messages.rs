//! The messages between shards.
//!
//! Only references cross cores: records as shared slices of a frame, fetched data as chunks. The
//! requests of one shard to another arrive in order, so the order of sending fixes the position of
//! an append in its log.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use controller::quota::EffectiveQuota;
use controller::{Image, Record};
use coordinator::GroupError;
use runtime::{Mesh, Payer, Waits};
use server::IncomingConnection;
use storage::FirstSequence;
use types::{ByteCount, LeaderEpoch, Monotonic, NodeId, Offset, PartitionIndex, TopicPartition};

use super::placement::PlacedTopics;
use crate::metrics::ShardReport;
use crate::partition::{
    Acks, AppendRejection, AppendedBatch, Isolation, PartitionData, PartitionError, SharedCount,
    Subscription,
};

/// One shard's end of the mesh.
pub type ShardMesh = Mesh<ShardRequest, ShardResponse>;

/// A request to a shard.
///
/// New work uses `Shard::run_on` instead of a new variant. The variants are either sent for every
/// client request, and must not pay for a boxed closure, or are served by `node` itself.
#[derive(Debug)]
pub enum ShardRequest {
    /// Appends batches, in order.
    Append {
        parts: Vec<AppendPart>,
        ack: AppendAck,
        payer: Payer,
    },
    /// Subscribes to partitions and reads their available data, in order, until the budget is
    /// spent.
    Read {
        parts: Vec<ReadPart>,
        budget: ReadBudget,
        payer: Payer,
    },
    /// Wakes the parked fetch of a watchlist. Nothing waits for the response.
    Ready {
        watchlist: u64,
        delivery: Option<Box<Delivery>>,
    },
    /// Submits a request to the group coordinator of one partition of `__consumer_offsets`.
    Coordinate {
        partition: PartitionIndex,
        request: Box<coordinator::Request>,
        payer: Payer,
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
    Appended(Vec<Result<AppendedBatch, AppendRejection>>),
    /// Also has what the acknowledgement has waited for.
    Acknowledged(Vec<Result<AppendedBatch, AppendRejection>>, Waits),
    Read(Vec<Result<PartitionData, PartitionError>>),
    Coordinated(Result<coordinator::Response, GroupError>),
    /// The time for which the client is throttled. It is an error if the usage was refused.
    Charged(Result<Duration, Duration>),
    Report(Box<ShardReport>),
    /// The result of closing each store, in the order of the data directories.
    Stopped(Vec<Result<(), storage::Error>>),
    /// The result of a closure.
    Ran(Box<dyn Any + Send>),
}

/// The point at which an append gets its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendAck {
    /// As soon as its offsets are assigned.
    Appended,
    /// Once it satisfies the producer's `acks`.
    Acknowledged(Acks),
}

/// One batch for one partition.
#[derive(Debug)]
pub struct AppendPart {
    pub(crate) partition: TopicPartition,
    /// The records as the client sent them, not yet validated. They share the memory of the request
    /// frame.
    pub(crate) records: Bytes,
    pub(crate) first_sequence: FirstSequence,
    /// Whether a stopping node has forwarded the batch. Its client then retries after a sequence
    /// error too.
    pub(crate) is_forwarded: bool,
    /// The epoch in which the sender's metadata names this node as the leader.
    pub(crate) leader_epoch: LeaderEpoch,
    /// The time until which the request waits for this node's disk.
    pub(crate) deadline: Monotonic,
}

/// The limits on one shard's reads for one fetch. Once a limit is reached, the remaining partitions
/// return no data.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_field_names, reason = "every field is a limit")]
pub struct ReadBudget {
    /// The total size of the batches.
    pub(crate) size_max: ByteCount,
    /// The memory that the batches keep alive, most of which is shared with the tails.
    pub(crate) shared_max: ByteCount,
    /// The bytes that are read from disk into memory. With zero, the first batches that are found
    /// are returned as file ranges, even if they are in memory.
    pub(crate) checked_max: ByteCount,
}

/// One partition to read from.
#[derive(Debug)]
pub struct ReadPart {
    pub(crate) partition: TopicPartition,
    /// The fetch offset.
    pub(crate) from: Offset,
    /// The size limit. The first batch is returned whole even if it is larger (KIP-74).
    pub(crate) size_max: ByteCount,
    pub(crate) subscription: Arc<Subscription>,
}

impl ReadPart {
    pub(crate) fn isolation(&self) -> Isolation {
        self.subscription.subscriber.isolation
    }
}

/// A read that an owner has done for a parked fetch, without being asked.
#[derive(Debug)]
pub struct Delivery {
    pub(crate) part: ReadPart,
    pub(crate) data: PartitionData,
    /// The partition's count of delivered bytes, which a fetch increases if it uses the data.
    pub(crate) delivered: SharedCount,
}

/// Usage to charge to a quota entity.
#[derive(Debug)]
pub struct Charge {
    pub(crate) quota: EffectiveQuota,
    /// The amount used, in bytes, seconds, partitions or connections.
    pub(crate) amount: f64,
    pub(crate) terms: Terms,
}

/// The condition under which usage is charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Terms {
    Always,
    /// The usage is refused while the entity is throttled.
    UnlessInDebt,
}

/// The metadata changes since the last update of a shard.
#[derive(Clone, Debug, Default)]
pub struct MetadataChange {
    /// A snapshot that replaces the shard's image. There are no `records` in that case.
    pub(crate) image: Option<Image>,
    /// Committed records, in order.
    pub(crate) records: Vec<Record>,
    /// The shards of the partitions after this change.
    pub(crate) placed: PlacedTopics,
    /// The active controller's node.
    pub(crate) leader: Option<NodeId>,
    /// The index of the last log entry in this change.
    pub(crate) index: u64,
    /// The image's revision after this change.
    pub(crate) revision: u64,
}
