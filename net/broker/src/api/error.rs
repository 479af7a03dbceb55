//! Error codes and messages that several features share. The match is exhaustive, so a new failure
//! needs an explicit code.

use storage::{Offline, ReadError};
use types::ErrorCode;

use crate::causes::with_causes;
use crate::partition::PartitionError;
use crate::remote::RemoteError;

/// The maximum length of an error message, in characters.
const MESSAGE_LENGTH_MAX: usize = 1_024;

/// Returns the error code for a failed read or other partition operation.
pub(crate) fn partition_error_code(error: &PartitionError) -> ErrorCode {
    match error {
        PartitionError::Gone => ErrorCode::UnknownTopicOrPartition,
        PartitionError::NotLeader => ErrorCode::NotLeaderOrFollower,
        PartitionError::TimedOut => ErrorCode::RequestTimedOut,
        PartitionError::NotAvailable => ErrorCode::OffsetNotAvailable,
        PartitionError::BeyondHighWatermark { .. } => ErrorCode::OffsetOutOfRange,
        PartitionError::Read(error)
        | PartitionError::Storage(storage::Error::Read(error @ ReadError::Offline(_))) => {
            match error {
                ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
                ReadError::Corrupt { .. } => ErrorCode::CorruptMessage,
                ReadError::Offline(why) => offline_code(*why),
                ReadError::Io(_) => ErrorCode::KafkaStorageError,
            }
        }
        PartitionError::Storage(storage::Error::Offline(why)) => offline_code(*why),
        PartitionError::Remote(RemoteError::Damaged { .. }) => ErrorCode::CorruptMessage,
        PartitionError::Storage(_) | PartitionError::Remote(_) => ErrorCode::KafkaStorageError,
    }
}

/// Returns the error code for an offline log. A request can outlive its replica or its store, which
/// says nothing about the disk.
pub(crate) fn offline_code(why: Offline) -> ErrorCode {
    match why {
        Offline::Failed => ErrorCode::KafkaStorageError,
        Offline::Removed | Offline::Closed => ErrorCode::NotLeaderOrFollower,
    }
}

/// Formats an error and its causes as one line, truncated to fit in a response.
pub(crate) fn error_text(error: &dyn std::error::Error) -> String {
    let mut text = with_causes(error);
    if let Some((end, _)) = text.char_indices().nth(MESSAGE_LENGTH_MAX) {
        text.truncate(end);
    }
    text
}
