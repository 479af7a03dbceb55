//! What can go wrong, by what happened.

use std::io;
use std::path::PathBuf;

use record::Damaged;
use thiserror::Error;
use types::{LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, ShardId};

use crate::identity::Identity;

/// A store, journal or directory could not be opened, recovered or closed.
#[derive(Debug, Error)]
pub enum Error {
    /// The file system said no.
    #[error("{action} of {path} failed")]
    Io {
        /// What was attempted, as a noun: `sync`, `read`.
        action: &'static str,
        /// On which file or directory.
        path: PathBuf,
        /// What the kernel said.
        #[source]
        source: io::Error,
    },
    /// Another process uses the data directory.
    #[error("data directory {path} is in use by process {pid}")]
    Locked {
        /// The directory.
        path: PathBuf,
        /// The other process; 0 if unknown.
        pid: u32,
    },
    /// The directory holds files but is no data directory.
    #[error("directory {path} is not empty and contains no riverrun data")]
    NotADataDirectory {
        /// The directory.
        path: PathBuf,
    },
    /// The data was written by a newer release.
    #[error("{path} has format version {found}; this release supports versions up to {supported}")]
    NewerFormat {
        /// The file that says so.
        path: PathBuf,
        /// Its version.
        found: u32,
        /// The newest version known here.
        supported: u32,
    },
    /// The data belongs to another node.
    #[error("data directory {path} belongs to node {found}, but this is node {expected}")]
    ForeignNode {
        /// The directory.
        path: PathBuf,
        found: NodeId,
        /// Who asked.
        expected: NodeId,
    },
    /// The data belongs to another cluster.
    #[error("data directory {path} belongs to cluster {found}, but this is cluster {expected}")]
    ForeignCluster {
        /// The directory.
        path: PathBuf,
        found: Identity,
        /// Who asked.
        expected: Identity,
    },
    /// The directory that is named first is not the one with the metadata log.
    #[error(
        "data directory {path} is the first in data.dir but has no metadata log, although there is \
         data; is its disk mounted, and is it the first?"
    )]
    NoMetadata {
        /// The directory.
        path: PathBuf,
    },
    /// The directory with the metadata log is not named first.
    #[error("data directory {path} contains the metadata log: it must be the first in data.dir")]
    MetadataBeside {
        /// The directory.
        path: PathBuf,
    },
    /// No directory is made where one may be missing.
    #[error(
        "data directory {path} is empty, and {missing} data directories of this node are missing: is \
         its disk mounted?"
    )]
    DirectoryMissing {
        /// The empty directory.
        path: PathBuf,
        /// How many directories that the node has were not found.
        missing: usize,
    },
    /// The directory is none of the node's any more: its logs may have begun anew elsewhere.
    #[error(
        "data directory {path} was removed from this node earlier: delete its content to use it again"
    )]
    DirectoryGivenUp {
        /// The directory.
        path: PathBuf,
    },
    /// A file is not what was written: its checksum, magic or lengths are wrong.
    #[error("{path} is damaged at byte {position}")]
    Damaged {
        /// The file.
        path: PathBuf,
        position: u64,
    },
    /// A journal has a hole where everything was synced: acknowledged bytes are lost.
    ///
    /// Nothing is guessed or cut: restore the file, or recover by hand.
    #[error("journal of shard {shard} is damaged: {path} at byte {position}")]
    JournalDamaged {
        /// Whose journal.
        shard: ShardId,
        /// The file.
        path: PathBuf,
        /// Where the sequence of chunks breaks.
        position: u64,
    },
    /// The shard's store is offline.
    #[error(transparent)]
    Offline(#[from] Offline),
    /// What has to be read first cannot be.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record of the metadata log is larger than one may be.
    #[error("metadata record of {size} bytes is larger than {size_max}")]
    MetadataRecordTooLarge {
        /// Its size in bytes.
        size: usize,
        /// The bound.
        size_max: u64,
    },
}

impl Error {
    /// Returns whether there was no room on the disk: nothing else is wrong then.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Self::Io { source, .. } | Self::Read(ReadError::Io(source)) => {
                runtime::is_disk_full(source)
            }
            _ => false,
        }
    }

    /// Names what an I/O error was about.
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

/// The store or the log takes part in nothing any more.
///
/// A write or sync failed (nothing is known of the disk then, so nothing is retried), the data
/// directory could not be opened, the log was removed, or the store was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Offline {
    /// A write or sync failed, or the data directory was never opened; the reason is in the log and in
    /// [`crate::StoreMetrics`].
    #[error("the data directory is offline")]
    Failed,
    /// The log was deleted.
    #[error("the log was removed")]
    Removed,
    /// The store was closed.
    #[error("the store is closed")]
    Closed,
}

/// Why a batch was not appended. Nothing of it was kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AppendError {
    /// Not now: the shard's tail memory is spent, or the log is being loaded or truncated.
    /// Await [`crate::Log::room`] and append again.
    #[error("the log cannot accept a batch at the moment")]
    Busy,
    /// The disk is full; service resumes by itself.
    #[error("the disk is full")]
    Full,
    /// Until then it cannot be told whether a batch of an idempotent producer is a repeat.
    #[error("damaged records are being repaired")]
    Repairing,
    /// The store or the log is gone.
    #[error(transparent)]
    Offline(#[from] Offline),
    /// The leader's epoch was not started on this log, or an older one writes.
    #[error("leader epoch {got} is older than {current}, the epoch of the log")]
    LeaderEpoch {
        /// The epoch of the caller.
        got: LeaderEpoch,
        /// The epoch of the log.
        current: LeaderEpoch,
    },
    /// The batch is larger than any request may be.
    #[error("batch of {size} bytes is larger than {size_max}")]
    TooLarge {
        /// Its size in bytes.
        size: u64,
        /// The bound.
        size_max: u64,
    },
    /// A sequence was left out, or a duplicate is too old to be known.
    #[error("producer {producer:?}: expected sequence {want}, found {got}")]
    OutOfOrderSequence {
        producer: ProducerId,
        /// The batch's first sequence.
        got: i32,
        /// What should have come.
        want: i32,
    },
    /// A newer generation of the producer has written.
    #[error("producer {producer:?}: epoch {got:?} is fenced by {current:?}")]
    InvalidProducerEpoch {
        producer: ProducerId,
        /// The batch's epoch.
        got: ProducerEpoch,
        /// The newest epoch seen.
        current: ProducerEpoch,
    },
}

/// Why a leader's batches were not copied. Nothing of them was kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum CopyError {
    /// Not now, as [`AppendError::Busy`].
    #[error("the log cannot accept batches at the moment")]
    Busy,
    /// The disk is full; service resumes by itself.
    #[error("the disk is full")]
    Full,
    /// The store or the log is gone.
    #[error(transparent)]
    Offline(#[from] Offline),
    /// The bytes are not whole batches, or not those that the leader has.
    #[error(transparent)]
    Damaged(#[from] Damaged),
    /// A batch is larger than any request may be.
    #[error("batch of {size} bytes is larger than {size_max}")]
    TooLarge {
        /// Its size in bytes.
        size: u64,
        /// The bound.
        size_max: u64,
    },
    /// A batch begins before the end of the one that it should follow.
    #[error("batch at offset {first} begins before {end}, the end of the log")]
    Offset {
        /// The batch's first offset.
        first: Offset,
        /// The end of the log, or of the batch before.
        end: Offset,
    },
    /// A batch has no leader epoch, or an older one than the batch before it.
    #[error("batch at offset {first} has leader epoch {epoch:?} behind {latest:?}")]
    LeaderEpoch {
        /// The batch's first offset.
        first: Offset,
        /// The batch's epoch.
        epoch: Option<LeaderEpoch>,
        /// The epoch of the last record before it.
        latest: Option<LeaderEpoch>,
    },
}

/// Why a read returned nothing.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The offset lies below the log's start or behind the bound of the read.
    #[error("offset {offset} is outside [{start}, {end}]")]
    OutOfRange {
        /// The offset asked for.
        offset: Offset,
        /// The first offset of the log.
        start: Offset,
        /// The end of the log.
        end: Offset,
    },
    /// The stored bytes are not those that were written; they are not served.
    #[error("segment {segment} is damaged at byte {position}")]
    Corrupt {
        /// The segment's base offset.
        segment: Offset,
        /// Where the first bad batch starts.
        position: u64,
    },
    /// The store or the log is gone.
    #[error(transparent)]
    Offline(#[from] Offline),
    /// A read failed.
    #[error("cannot read the segment")]
    Io(#[from] io::Error),
}
