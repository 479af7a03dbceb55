//! Kafka error codes for the coordinator's errors.

use transaction::TransactionError;
use types::ErrorCode;

/// Returns the code for a request that the client sent to the coordinator.
pub(super) fn coordinator_code(error: TransactionError) -> ErrorCode {
    match error {
        TransactionError::NotCoordinator
        | TransactionError::OlderConnection
        | TransactionError::DoubtfulConnection => ErrorCode::NotCoordinator,
        TransactionError::Loading => ErrorCode::CoordinatorLoadInProgress,
        TransactionError::NotAvailable | TransactionError::Full => {
            ErrorCode::CoordinatorNotAvailable
        }
        TransactionError::Concurrent => ErrorCode::ConcurrentTransactions,
        TransactionError::InvalidTimeout => ErrorCode::InvalidTransactionTimeout,
        TransactionError::UnknownId => ErrorCode::TransactionalIdNotFound,
        TransactionError::WrongProducerId => ErrorCode::InvalidProducerIdMapping,
        TransactionError::Fenced => ErrorCode::ProducerFenced,
        TransactionError::InvalidState | TransactionError::TooManyPartitions => {
            ErrorCode::InvalidTxnState
        }
        TransactionError::NotAdded => ErrorCode::TransactionAbortable,
    }
}

/// Returns the code for a batch that was not confirmed. `temporary` is the API's retriable code.
pub(crate) fn unconfirmed_code(error: TransactionError, temporary: ErrorCode) -> ErrorCode {
    match error {
        TransactionError::Fenced => ErrorCode::InvalidProducerEpoch,
        TransactionError::WrongProducerId | TransactionError::UnknownId => {
            ErrorCode::InvalidProducerIdMapping
        }
        TransactionError::NotAdded
        | TransactionError::InvalidState
        | TransactionError::TooManyPartitions => ErrorCode::TransactionAbortable,
        TransactionError::NotCoordinator
        | TransactionError::Loading
        | TransactionError::NotAvailable
        | TransactionError::Full
        | TransactionError::Concurrent
        | TransactionError::InvalidTimeout
        | TransactionError::OlderConnection
        | TransactionError::DoubtfulConnection => temporary,
    }
}

/// Reverses [`coordinator_code`] for a response of another node.
pub(super) fn check_remote(code: i16) -> Result<(), TransactionError> {
    Err(match ErrorCode::from_wire(code) {
        Some(ErrorCode::None) => return Ok(()),
        Some(ErrorCode::ProducerFenced) => TransactionError::Fenced,
        Some(ErrorCode::InvalidProducerIdMapping) => TransactionError::WrongProducerId,
        Some(ErrorCode::InvalidTxnState) => TransactionError::InvalidState,
        _ => TransactionError::NotAvailable,
    })
}
