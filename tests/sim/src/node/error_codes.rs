//! Error codes.

use types::ErrorCode;

pub(super) fn error_name(code: i16) -> String {
    match ErrorCode::from_wire(code) {
        Some(code) => code.name().to_owned(),
        None => format!("error code {code}"),
    }
}

/// Returns whether an error is retriable. Unknown topics and corrupt records are excluded, although
/// Kafka's clients retry them, because here they indicate a bug.
pub(super) fn is_transient(code: i16) -> bool {
    let code = ErrorCode::from_wire(code);
    let accuses = matches!(
        code,
        Some(
            ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::CorruptMessage
        )
    );
    !accuses && code.is_some_and(ErrorCode::is_retriable)
}
