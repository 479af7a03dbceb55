//! Errors of the controller, and their Kafka error codes. The matches are exhaustive, so a new
//! failure needs an explicit code.

use controller::{ConfigRefusal, DecideError};
use types::ErrorCode;

use super::quorum::QuorumError;
use crate::api::audit::Stalled;
use crate::api::{Failure, error_text};

/// The reason why the controller did not execute a request.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// The whole request was rejected.
    #[error(transparent)]
    Refused(#[from] DecideError),
    /// The quorum did not commit the decision, or the outcome is unknown.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// The deadline has passed. The request may still take effect.
    #[error(
        "the controller is not available, or did not respond within the timeout of the request"
    )]
    TimedOut,
    /// Another node is the active controller, and the request could not be sent to it.
    #[error("the controller is not available")]
    Unavailable,
    #[error("{}", Stalled)]
    Unaudited,
    #[error("the node is stopping")]
    Stopping,
}

/// The failure for a reply that belongs to another kind of request.
pub(crate) const UNEXPECTED_REPLY: Failure = (ErrorCode::UnknownServerError, String::new());

impl From<ControlError> for Failure {
    fn from(error: ControlError) -> Self {
        (control_code(&error), error_text(&error))
    }
}

pub(crate) fn refused(error: &DecideError) -> Failure {
    (decide_code(error), error_text(error))
}

/// Returns the error code for a request that the controller did not execute.
pub(crate) fn control_code(error: &ControlError) -> ErrorCode {
    match error {
        ControlError::Refused(refused) => decide_code(refused),
        ControlError::Quorum(error) => match error {
            QuorumError::Storage(_) | QuorumError::Left => ErrorCode::KafkaStorageError,
            QuorumError::Refused(_) | QuorumError::Superseded => ErrorCode::NotController,
        },
        ControlError::TimedOut | ControlError::Unaudited => ErrorCode::RequestTimedOut,
        ControlError::Unavailable | ControlError::Stopping => ErrorCode::NotController,
    }
}

/// Returns the error code for a request, or one of its items, that the controller rejected.
#[expect(clippy::too_many_lines, reason = "one table")]
pub(crate) fn decide_code(error: &DecideError) -> ErrorCode {
    match error {
        DecideError::NoBroker | DecideError::VoterAwaited { .. } => ErrorCode::LeaderNotAvailable,
        DecideError::BrokerNotRegistered { .. } => ErrorCode::BrokerIdNotRegistered,
        DecideError::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
        DecideError::DuplicateBroker { .. } => ErrorCode::DuplicateBrokerRegistration,
        DecideError::LevelTooLow { .. } | DecideError::LevelUnsupportedByBroker { .. } => {
            ErrorCode::UnsupportedVersion
        }
        DecideError::LevelUnsupported { .. }
        | DecideError::LevelLowered { .. }
        | DecideError::StalePartitionEpoch { .. } => ErrorCode::InvalidUpdateVersion,
        DecideError::UnknownPartition { .. } | DecideError::UnknownTopicName { .. } => {
            ErrorCode::UnknownTopicOrPartition
        }
        DecideError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        DecideError::ControllerBehind => ErrorCode::NotController,
        DecideError::IneligibleReplica { .. } => ErrorCode::IneligibleReplica,
        DecideError::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
        DecideError::PreferredLeaderNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
        DecideError::EligibleLeadersNotAvailable | DecideError::LogEndUnknown { .. } => {
            ErrorCode::EligibleLeadersNotAvailable
        }
        DecideError::NoReassignmentInProgress => ErrorCode::NoReassignmentInProgress,
        DecideError::TopicExists { .. } => ErrorCode::TopicAlreadyExists,
        DecideError::NameCollision { .. } => ErrorCode::InvalidTopic,
        DecideError::UnknownTopicId { .. } => ErrorCode::UnknownTopicId,
        DecideError::PartitionCountNotPositive { .. } | DecideError::NotAnIncrease { .. } => {
            ErrorCode::InvalidPartitions
        }
        DecideError::NotMirror { .. }
        | DecideError::TopicTooLarge { .. }
        | DecideError::RequestTooLarge { .. }
        | DecideError::TooManyTopics { .. }
        | DecideError::TooManyPartitions { .. }
        | DecideError::ClusterReplicas { .. }
        | DecideError::TooManyConfiguredGroups { .. }
        | DecideError::TooManyAcls { .. }
        | DecideError::TooManyChanges { .. }
        | DecideError::FiltersTooBroad
        | DecideError::TooManyUsers { .. }
        | DecideError::TooManyQuotaEntities { .. } => ErrorCode::PolicyViolation,
        DecideError::ReplicationFactorNotPositive { .. }
        | DecideError::ReplicationFactorChanged { .. }
        | DecideError::TooFewBrokers { .. } => ErrorCode::InvalidReplicationFactor,
        DecideError::AssignmentsNotConsecutive
        | DecideError::AssignmentCount { .. }
        | DecideError::AssignmentEmpty
        | DecideError::AssignmentRepeats { .. }
        | DecideError::AssignmentUnknownBroker { .. }
        | DecideError::AssignmentInactive
        | DecideError::ReassignmentLosesRecords { .. }
        | DecideError::TooManyReplicas { .. }
        | DecideError::AssignmentUneven { .. } => ErrorCode::InvalidReplicaAssignment,
        DecideError::TopicIdTaken { .. }
        | DecideError::DuplicateItem { .. }
        | DecideError::DuplicateConfig { .. }
        | DecideError::CountsWithAssignments
        | DecideError::UnknownBroker { .. }
        | DecideError::BrokerRunning { .. }
        | DecideError::NotLeader { .. }
        | DecideError::InvalidIsr
        | DecideError::RegistrationTooLarge { .. }
        | DecideError::RegistrationTextTooLong { .. }
        | DecideError::GroupIdLength { .. }
        | DecideError::InvalidAcl(_)
        | DecideError::QuotaEntity(_)
        | DecideError::QuotaValue(_)
        | DecideError::ConfigRefused {
            refusal: ConfigRefusal::ReadOnly,
            ..
        } => ErrorCode::InvalidRequest,
        DecideError::ConfigRefused { .. } | DecideError::NotAList { .. } => {
            ErrorCode::InvalidConfig
        }
        DecideError::InvalidCredential(_) => ErrorCode::UnacceptableCredential,
        DecideError::UnknownCredential => ErrorCode::ResourceNotFound,
        DecideError::ProducerIdsExhausted { .. } => ErrorCode::UnknownServerError,
    }
}
