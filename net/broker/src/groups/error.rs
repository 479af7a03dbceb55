//! Kafka error codes for the errors of a coordinator, and for identifiers that cannot be parsed.

use coordinator::GroupError;
use types::ErrorCode;

/// Returns the code of a request to a group, or an item of one, that was refused.
fn group_code(error: GroupError) -> ErrorCode {
    match error {
        GroupError::Loading => ErrorCode::CoordinatorLoadInProgress,
        GroupError::NotAvailable => ErrorCode::CoordinatorNotAvailable,
        GroupError::NotCoordinator => ErrorCode::NotCoordinator,
        GroupError::RecordTooLarge => ErrorCode::UnknownServerError,
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
        GroupError::UnknownMember => ErrorCode::UnknownMemberId,
        GroupError::FencedInstance => ErrorCode::FencedInstanceId,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::InconsistentProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::GroupFull => ErrorCode::GroupMaxSizeReached,
        GroupError::CoordinatorFull => ErrorCode::PolicyViolation,
        GroupError::MetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        GroupError::GroupNotFound => ErrorCode::GroupIdNotFound,
        GroupError::GroupNotEmpty => ErrorCode::NonEmptyGroup,
        GroupError::SubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
    }
}

/// Returns the code of a result: 0 if it went well.
pub(super) fn code_of<T>(result: &Result<T, GroupError>) -> i16 {
    result.as_ref().err().map_or(0, |error| code(*error))
}

pub(super) fn code(error: GroupError) -> i16 {
    group_code(error).code()
}

/// Reads a text that a client chose.
///
/// *Errors*: 42 if it is longer than a record could hold.
pub(super) fn parse<T: std::str::FromStr>(text: &str) -> Result<T, ErrorCode> {
    text.parse().map_err(|_| ErrorCode::InvalidRequest)
}

/// Reads a text that a client may leave out.
pub(super) fn parse_optional<T: std::str::FromStr>(
    text: Option<&str>,
) -> Result<Option<T>, ErrorCode> {
    text.map(parse).transpose()
}
