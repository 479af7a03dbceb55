//! The coordinator's settings, requests, responses and errors.

use std::time::Duration;

pub use types::time::Now;
use types::{
    ByteCount, EpochOffset, LeaderEpoch, Marker, Monotonic, ProducerId, TimestampMs,
    TransactionResult,
};

use crate::identity::{Claim, PartitionName, Partitions, Producer, Protocol, TransactionalId};
use crate::state::TransactionState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `transaction.max.timeout.ms`
    pub timeout_max: Duration,
    /// `transactional.id.expiration.ms`
    pub id_expiration: Duration,
    /// `transactional.ids.max`
    pub ids_max: usize,
    /// This coordinator's share of `transaction.memory.max.bytes`.
    pub memory_max: ByteCount,
    pub restore: Option<Restore>,
}

/// The last restore of the cluster. It may have undone any part of a transaction, and the fencing of
/// any producer. The producers from before it are therefore fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restore {
    /// Lower IDs were issued before the backup.
    pub next_producer_id: ProducerId,
    /// The first leader epoch of the coordinator's log after the restore, if known. A log that was
    /// not restored with the metadata has producers from after the backup too.
    pub leader_epoch: Option<LeaderEpoch>,
    pub at: TimestampMs,
}

/// Identifies a request until its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// A request to the coordinator. The driver checks that the partitions in it exist.
///
/// A `connection` is the time at which this node accepted the request's connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// InitProducerId. `producer` is `None` for a new instance.
    Init {
        id: TransactionalId,
        timeout_ms: i32,
        producer: Option<Producer>,
    },
    /// AddPartitionsToTxn or AddOffsetsToTxn.
    Add {
        id: TransactionalId,
        producer: Producer,
        partitions: Vec<PartitionName>,
        connection: Monotonic,
    },
    /// A leader asks whether it may append a transaction's batches. Version 2 adds the partitions.
    Confirm {
        claim: Claim,
        partitions: Vec<PartitionName>,
    },
    /// EndTxn.
    End {
        id: TransactionalId,
        producer: Producer,
        result: TransactionResult,
        protocol: Protocol,
        connection: Monotonic,
        /// Whether the request is repeated after [`TransactionError::DoubtfulConnection`].
        is_awaited: bool,
    },
    /// DescribeTransactions.
    Describe { id: TransactionalId },
    /// A leader asks about a transaction that is open in its partition.
    Resolve {
        producer: Producer,
        partition: PartitionName,
        /// Whether to abort the whole transaction if it is still ongoing.
        aborts: bool,
    },
}

impl Request {
    /// Returns the producer that has sent the request, unless it is a new instance.
    pub(crate) fn sender(&self) -> Option<Producer> {
        match self {
            Self::Init { producer, .. } => *producer,
            Self::Add { producer, .. } | Self::End { producer, .. } => Some(*producer),
            Self::Confirm { claim, .. } => Some(claim.identity()),
            Self::Describe { .. } | Self::Resolve { .. } => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The producer ID and epoch to use after [`Request::Init`] or [`Request::End`].
    Producer(Producer),
    Added,
    /// One entry for each partition, which is `None` if it is not part of the transaction.
    Confirmed(Vec<Option<Confirmation>>),
    Described(Description),
    Resolved(Resolution),
}

/// The coordinator's promise that a partition gets the marker of an ongoing transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    /// The location of the committed Ongoing record.
    pub at: EpochOffset,
}

/// What a coordinator knows of a transaction that is open in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    Ongoing,
    /// The transaction is not ongoing, and this marker ends it.
    Decided(Marker),
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub state: TransactionState,
    pub producer: Producer,
    pub timeout: Duration,
    pub started: Option<TimestampMs>,
    /// The partitions of the transaction that have no committed marker yet.
    pub partitions: Partitions,
}

/// A transactional ID as ListTransactions sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: TransactionalId,
    pub producer: ProducerId,
    pub state: TransactionState,
    pub started: Option<TimestampMs>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    #[error("this node is not the transaction's coordinator")]
    NotCoordinator,
    #[error("the transaction's coordinator is loading its state")]
    Loading,
    #[error("the transaction's coordinator is not available")]
    NotAvailable,
    #[error("the coordinator has reached transactional.ids.max or transaction.memory.max.bytes")]
    Full,
    #[error("the producer's previous request or transaction has not completed yet")]
    Concurrent,
    #[error("the transaction timeout is not between 1 ms and transaction.max.timeout.ms")]
    InvalidTimeout,
    #[error("the transactional ID is unknown")]
    UnknownId,
    #[error("the producer ID does not belong to the transactional ID")]
    WrongProducerId,
    #[error("the producer was fenced by a newer instance, the transaction's timeout or a restore")]
    Fenced,
    #[error("the request is not valid in the transaction's state")]
    InvalidState,
    #[error("the partition is not part of an ongoing transaction")]
    NotAdded,
    #[error("the transaction has too many partitions")]
    TooManyPartitions,
    /// The driver closes the connection, so that a live client repeats the request on a new one.
    #[error("the producer has used a newer connection since")]
    OlderConnection,
    /// The driver submits the request again with `is_awaited`, unless the client has closed the
    /// connection.
    #[error("the producer may have abandoned the connection under an earlier coordinator")]
    DoubtfulConnection,
}

impl TransactionError {
    /// Returns whether the same request may succeed later.
    pub fn is_temporary(self) -> bool {
        matches!(
            self,
            Self::NotCoordinator
                | Self::Loading
                | Self::NotAvailable
                | Self::Full
                | Self::Concurrent
        )
    }
}
