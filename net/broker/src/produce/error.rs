//! Kafka error codes for refused appends. The matches are exhaustive, so a new failure needs an explicit code.

use record::{Invalid, Malformed, RecordErrors};
use storage::AppendError;
use types::ErrorCode;

use crate::partition::AppendRefused;

/// Returns the Kafka error code of a failed append.
pub(super) fn append_code(refused: &AppendRefused) -> ErrorCode {
    match refused {
        AppendRefused::Gone => ErrorCode::UnknownTopicOrPartition,
        AppendRefused::NotLeader => ErrorCode::NotLeaderOrFollower,
        AppendRefused::TooFewInSync => ErrorCode::NotEnoughReplicas,
        AppendRefused::TimedOut => ErrorCode::RequestTimedOut,
        AppendRefused::TooFewInSyncAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
        AppendRefused::Invalid(invalid) => invalid_code(invalid),
        AppendRefused::Recompress(_) => ErrorCode::InvalidRecord,
        AppendRefused::OutOfService(_) => ErrorCode::KafkaStorageError,
        AppendRefused::Storage(error) => match error {
            AppendError::Busy | AppendError::LeaderEpoch { .. } => ErrorCode::NotLeaderOrFollower,
            AppendError::Full | AppendError::Repairing | AppendError::Offline(_) => {
                ErrorCode::KafkaStorageError
            }
            AppendError::TooLarge { .. } => ErrorCode::MessageTooLarge,
            AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        },
    }
}

fn invalid_code(invalid: &Invalid) -> ErrorCode {
    match invalid {
        Invalid::TooLarge { .. } | Invalid::DecompressedTooLarge { .. } => {
            ErrorCode::MessageTooLarge
        }
        // Like Kafka, treat only an unknown magic as corruption. The older formats are invalid
        // records.
        Invalid::Malformed(
            Malformed::UnknownMagic { magic: 3.. } | Malformed::LengthTooSmall { .. },
        )
        | Invalid::Checksum(_) => ErrorCode::CorruptMessage,
        Invalid::Timestamps(_) | Invalid::TimestampType => ErrorCode::InvalidTimestamp,
        Invalid::Codec(_) => ErrorCode::UnsupportedCompressionType,
        Invalid::Malformed(_)
        | Invalid::BaseOffset { .. }
        | Invalid::Counts { .. }
        | Invalid::ControlBatch
        | Invalid::ProducerFields { .. }
        | Invalid::Decompression(_)
        | Invalid::Record { .. }
        | Invalid::OffsetDelta { .. }
        | Invalid::KeysMissing(_) => ErrorCode::InvalidRecord,
    }
}

/// Returns the per-record errors, if individual records caused the rejection.
pub(super) fn record_errors(refused: &AppendRefused) -> Option<&RecordErrors> {
    match refused {
        AppendRefused::Invalid(Invalid::Timestamps(errors) | Invalid::KeysMissing(errors)) => {
            Some(errors)
        }
        _ => None,
    }
}
