//! Kafka error codes for coordinator errors and invalid identifiers.

use coordinator::GroupError;
use types::ErrorCode;

pub(crate) fn group_code(error: GroupError) -> ErrorCode {
    match error {
        GroupError::Loading => ErrorCode::CoordinatorLoadInProgress,
        GroupError::NotAvailable | GroupError::TimedOut => ErrorCode::CoordinatorNotAvailable,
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
        GroupError::GroupNotFound | GroupError::CannotUpgrade(_) => ErrorCode::GroupIdNotFound,
        GroupError::GroupNotEmpty => ErrorCode::NonEmptyGroup,
        GroupError::SubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
        GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::UnreleasedInstance => ErrorCode::UnreleasedInstanceId,
        GroupError::UnsupportedAssignor => ErrorCode::UnsupportedAssignor,
        GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        GroupError::ProducerFenced => ErrorCode::InvalidProducerEpoch,
    }
}

/// Returns the error code of a result, or 0 on success.
pub(super) fn code_of<T>(result: &Result<T, GroupError>) -> i16 {
    result.as_ref().err().map_or(0, |error| code(*error))
}

pub(super) fn code(error: GroupError) -> i16 {
    group_code(error).code()
}

/// Parses a client-supplied string. Fails with `INVALID_REQUEST` if it is too long to store in a
/// record.
pub(super) fn parse<T: std::str::FromStr>(text: &str) -> Result<T, ErrorCode> {
    text.parse().map_err(|_| ErrorCode::InvalidRequest)
}

/// Like [`parse`], for a nullable string.
pub(super) fn parse_optional<T: std::str::FromStr>(
    text: Option<&str>,
) -> Result<Option<T>, ErrorCode> {
    text.map(parse).transpose()
}
