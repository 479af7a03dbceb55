//! Kafka error codes for refused appends. The matches are exhaustive, so a new failure needs an
//! explicit code.

use record::{Invalid, Malformed, RecordErrors};
use storage::AppendError;
use types::ErrorCode;

use crate::api::offline_code;
use crate::partition::AppendRejection;
use crate::transactions::unconfirmed_code;

/// Returns the Kafka error code of a failed append.
pub(super) fn append_code(rejection: &AppendRejection) -> ErrorCode {
    match rejection {
        AppendRejection::Gone => ErrorCode::UnknownTopicOrPartition,
        AppendRejection::NotLeader => ErrorCode::NotLeaderOrFollower,
        AppendRejection::Mirror => ErrorCode::PolicyViolation,
        AppendRejection::NotEnoughReplicas | AppendRejection::MustBeRepeated => {
            ErrorCode::NotEnoughReplicas
        }
        AppendRejection::TimedOut => ErrorCode::RequestTimedOut,
        AppendRejection::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
        AppendRejection::Invalid(invalid) => invalid_code(invalid),
        AppendRejection::Recompress(_) => ErrorCode::InvalidRecord,
        AppendRejection::LogOffline(_) => ErrorCode::KafkaStorageError,
        AppendRejection::Transaction(error) => {
            unconfirmed_code(*error, ErrorCode::NotEnoughReplicas)
        }
        AppendRejection::Storage(error) => match error {
            AppendError::Busy | AppendError::LeaderEpoch { .. } => ErrorCode::NotLeaderOrFollower,
            AppendError::Offline(why) => offline_code(*why),
            AppendError::Full | AppendError::Repairing => ErrorCode::KafkaStorageError,
            AppendError::TooLarge { .. } => ErrorCode::MessageTooLarge,
            AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            AppendError::TransactionOpen { .. } => ErrorCode::InvalidTxnState,
            AppendError::TooManyTransactions => ErrorCode::NotEnoughReplicas,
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
        | Invalid::RecordTooLarge { .. }
        | Invalid::OffsetDelta { .. }
        | Invalid::KeysMissing(_) => ErrorCode::InvalidRecord,
    }
}

/// Returns the per-record errors, if individual records caused the rejection.
pub(super) fn record_errors(rejection: &AppendRejection) -> Option<&RecordErrors> {
    match rejection {
        AppendRejection::Invalid(Invalid::Timestamps(errors) | Invalid::KeysMissing(errors)) => {
            Some(errors)
        }
        _ => None,
    }
}
