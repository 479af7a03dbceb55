//! The error types of this crate.

use std::io;
use std::path::PathBuf;

use record::Damaged;
use thiserror::Error;
use types::{LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, ShardId};

use crate::log_id::Identity;

/// A store, journal or directory could not be opened, recovered or closed.
#[derive(Debug, Error)]
pub enum Error {
    /// A file system operation failed.
    #[error("{action} of {path} failed")]
    Io {
        /// The operation, as a noun such as `sync` or `read`.
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Another process has locked the data directory.
    #[error("data directory {path} is in use by process {pid}")]
    Locked {
        path: PathBuf,
        /// The ID of the other process, or 0 if it is unknown.
        pid: u32,
    },
    /// The directory is not empty, but it is not a data directory.
    #[error("directory {path} is not empty and contains no riverrun data")]
    NotADataDirectory { path: PathBuf },
    /// The data was written by a newer release.
    #[error("{path} has format version {found}; this release supports versions up to {supported}")]
    NewerFormat {
        path: PathBuf,
        found: u32,
        /// The newest version that this release reads.
        supported: u32,
    },
    #[error("data directory {path} belongs to node {found}, but this is node {expected}")]
    ForeignNode {
        path: PathBuf,
        found: NodeId,
        expected: NodeId,
    },
    #[error("data directory {path} belongs to cluster {found}, but this is cluster {expected}")]
    ForeignCluster {
        path: PathBuf,
        found: Identity,
        expected: Identity,
    },
    /// The first configured directory has no metadata log, although the node has data.
    #[error(
        "data directory {path} is the first in data.dir but has no metadata log, although there is \
         data; is its disk mounted, and is it the first?"
    )]
    NoMetadata { path: PathBuf },
    /// The directory with the metadata log is not configured first.
    #[error("data directory {path} contains the metadata log: it must be the first in data.dir")]
    MetadataNotFirst { path: PathBuf },
    /// An empty directory is not initialized while another one is missing, because it may be an
    /// unmounted disk.
    #[error(
        "data directory {path} is empty, and {missing} data directories of this node are missing: is \
         its disk mounted?"
    )]
    DirectoryMissing {
        path: PathBuf,
        /// The number of the node's directories that were not found.
        missing: usize,
    },
    /// The directory no longer belongs to the node, and its logs may have been recreated elsewhere.
    #[error(
        "data directory {path} was removed from this node earlier: delete its content to use it again"
    )]
    DirectoryRemoved { path: PathBuf },
    /// A file has a wrong checksum, magic number or length.
    #[error("{path} is damaged at byte {position}")]
    Damaged { path: PathBuf, position: u64 },
    /// Part of a journal that had been synced is missing, so acknowledged data is lost.
    ///
    /// Recovery does not guess or truncate. Only other replicas or a backup have the data.
    #[error("journal of shard {shard} is damaged: {path} at byte {position}")]
    JournalDamaged {
        shard: ShardId,
        path: PathBuf,
        /// The position at which the sequence of chunks breaks.
        position: u64,
    },
    /// The shard's store is offline.
    #[error(transparent)]
    Offline(#[from] Offline),
    /// A read that the operation depends on failed.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl Error {
    /// Returns whether the only problem is a full disk.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::Io { source, .. } | Self::Read(ReadError::Io(source)) => {
                runtime::is_disk_full(source)
            }
            _ => false,
        }
    }

    /// Returns whether a file has lost content, although the disk works.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::JournalDamaged { .. })
    }

    /// Returns a closure that adds the operation and the path to an I/O error.
    pub(crate) fn io(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io {
            action,
            path,
            source,
        }
    }
}

/// The reason why a store or log is permanently offline.
///
/// A failed write or sync is never retried, because the state of the disk is unknown afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Offline {
    /// A write or sync failed, or the data directory could not be opened. The cause is logged and
    /// available in [`crate::StoreMetrics`].
    #[error("the data directory is offline")]
    Failed,
    /// The log was deleted.
    #[error("the log was removed")]
    Removed,
    #[error("the store is closed")]
    Closed,
}

/// The reason why a batch was not appended. The log is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AppendError {
    /// The shard's tail memory is exhausted, or the log is being loaded or truncated. Await
    /// [`crate::Log::until_writable`] and retry.
    #[error("the log cannot accept a batch at the moment")]
    Busy,
    /// The disk is full. Appends resume automatically when space is freed.
    #[error("the disk is full")]
    Full,
    /// Duplicates from idempotent producers cannot be detected until the repair has finished.
    #[error("damaged records are being repaired")]
    Repairing,
    #[error(transparent)]
    Offline(#[from] Offline),
    /// The leader's epoch has not been started on this log, or is older than the log's.
    #[error("leader epoch {got} is older than {current}, the epoch of the log")]
    LeaderEpoch {
        /// The caller's epoch.
        got: LeaderEpoch,
        /// The log's epoch.
        current: LeaderEpoch,
    },
    /// The batch exceeds the maximum request size.
    #[error("batch of {size} bytes is larger than {size_max}")]
    TooLarge { size: u64, size_max: u64 },
    /// A sequence number was skipped, or a duplicate is too old to be recognized.
    #[error("producer {producer:?}: expected sequence {want}, found {got}")]
    OutOfOrderSequence {
        producer: ProducerId,
        /// The batch's first sequence.
        got: i32,
        /// The expected sequence.
        want: i32,
    },
    /// The producer has been fenced by a newer epoch.
    #[error("producer {producer:?}: epoch {got:?} is fenced by {current:?}")]
    InvalidProducerEpoch {
        producer: ProducerId,
        /// The batch's epoch.
        got: ProducerEpoch,
        /// The producer's newest epoch.
        current: ProducerEpoch,
    },
    /// The batch is not transactional, but its producer has an open transaction.
    #[error("producer {producer} has an open transaction, so its batches must be transactional")]
    TransactionOpen { producer: ProducerId },
    /// The batch would open a transaction, and the log has reached its limit.
    #[error("the partition has too many open transactions")]
    TooManyTransactions,
}

/// The reason why a leader's batches were not copied. The log is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum CopyError {
    /// See [`AppendError::Busy`].
    #[error("the log cannot accept batches at the moment")]
    Busy,
    /// The disk is full. Copies resume automatically when space is freed.
    #[error("the disk is full")]
    Full,
    #[error(transparent)]
    Offline(#[from] Offline),
    /// The batches are incomplete or corrupt.
    #[error(transparent)]
    Damaged(#[from] Damaged),
    /// A batch exceeds the maximum request size.
    #[error("batch of {size} bytes is larger than {size_max}")]
    TooLarge { size: u64, size_max: u64 },
    /// A batch overlaps the one before it.
    #[error("batch at offset {first} begins before {end}, the end of the log")]
    Offset {
        /// The batch's base offset.
        first: Offset,
        /// The end of the log, or of the previous batch.
        end: Offset,
    },
    /// A batch has no leader epoch, or an older one than the previous batch.
    #[error("batch at offset {first} has leader epoch {epoch:?} after {latest:?}")]
    LeaderEpoch {
        /// The batch's base offset.
        first: Offset,
        epoch: Option<LeaderEpoch>,
        /// The epoch of the previous record.
        latest: Option<LeaderEpoch>,
    },
}

/// The reason why a read failed.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The offset is below the log start offset or above the log end offset.
    #[error("offset {offset} is outside [{start}, {end}]")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// The stored bytes are corrupt, so they are not served.
    #[error("segment {segment} is damaged at byte {position}")]
    Corrupt {
        /// The segment's base offset.
        segment: Offset,
        /// The position of the first corrupt batch.
        position: u64,
    },
    #[error(transparent)]
    Offline(#[from] Offline),
    #[error("cannot read the segment")]
    Io(#[from] io::Error),
}

/// The reason why the bytes of a file could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecodeError {
    /// The data is torn, missing or corrupt.
    Damaged { position: u64 },
    /// The file was written by a newer release.
    NewerFormat { found: u32, supported: u32 },
}

impl DecodeError {
    /// The file does not begin with a valid header.
    pub(crate) const INVALID: Self = Self::Damaged { position: 0 };

    pub(crate) fn in_file(self, path: impl Into<PathBuf>) -> Error {
        let path = path.into();
        match self {
            Self::Damaged { position } => Error::Damaged { path, position },
            Self::NewerFormat { found, supported } => Error::NewerFormat {
                path,
                found,
                supported,
            },
        }
    }
}
