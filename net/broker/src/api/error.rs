//! Error codes and messages that several features share. The match is exhaustive, so a new failure
//! needs an explicit code.

use storage::ReadError;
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
        PartitionError::Read(error) => match error {
            ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            ReadError::Corrupt { .. } => ErrorCode::CorruptMessage,
            ReadError::Offline(_) | ReadError::Io(_) => ErrorCode::KafkaStorageError,
        },
        PartitionError::Remote(RemoteError::Damaged { .. }) => ErrorCode::CorruptMessage,
        PartitionError::Storage(_) | PartitionError::Remote(_) => ErrorCode::KafkaStorageError,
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
