//! The failures of a repair.

use std::io;

use thiserror::Error;
use types::Offset;

use crate::error::{Error, Offline, ReadError};

/// The reason why a segment was not repaired.
#[derive(Debug, Error)]
pub enum RepairError {
    /// The segment is still active, or its records are not committed yet.
    #[error("the segment is still in use")]
    InUse,
    /// The log was truncated, or the segment was deleted or compacted meanwhile.
    #[error("the log's segments have changed")]
    Changed,
    #[error("no other replica has the records from offset {from} on")]
    NotFound { from: Offset },
    /// Using the other replica's batches could resurrect a key that a tombstone deleted here.
    #[error("the other replicas have compacted the records from offset {from} on differently")]
    Compacted { from: Offset },
    #[error("the disk is full")]
    DiskFull,
    #[error(transparent)]
    Offline(#[from] Offline),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<Error> for RepairError {
    fn from(error: Error) -> Self {
        match error {
            Error::Offline(why) => why.into(),
            Error::Read(error) => error.into(),
            error if error.is_disk_full() => Self::DiskFull,
            error => ReadError::Io(io::Error::other(error)).into(),
        }
    }
}
