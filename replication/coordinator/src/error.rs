//! Errors for group requests and for appends.

/// The error for a request or for one of its items. Each variant maps to a Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum GroupError {
    /// `COORDINATOR_LOAD_IN_PROGRESS`: the log is still being replayed. In this state Kafka returns
    /// no error for heartbeats.
    #[error("the coordinator is loading its log")]
    Loading,
    /// `COORDINATOR_NOT_AVAILABLE`: an append failed, the log is stalled, or the group's queue is
    /// full.
    #[error("the coordinator is not available")]
    NotAvailable,
    /// `COORDINATOR_NOT_AVAILABLE`: the log is too slow. The request may still take effect.
    #[error("a request has timed out while it waited for a disk or a follower")]
    TimedOut,
    /// `NOT_COORDINATOR`: the partition has another leader.
    #[error("this broker is no longer the coordinator of the group")]
    NotCoordinator,
    /// `UNKNOWN_SERVER_ERROR`: the records exceed the log's batch size limit.
    #[error("the group's record is too large")]
    RecordTooLarge,
    /// `INVALID_GROUP_ID`.
    #[error("the group ID is empty")]
    InvalidGroupId,
    /// `INVALID_SESSION_TIMEOUT`.
    #[error(
        "the session timeout is outside group.min.session.timeout.ms and group.max.session.timeout.ms"
    )]
    InvalidSessionTimeout,
    /// `MEMBER_ID_REQUIRED`: the client must rejoin with the ID in the response.
    #[error("the member must join with the ID that it was given")]
    MemberIdRequired,
    /// `UNKNOWN_MEMBER_ID`: the member or its group does not exist.
    #[error("unknown member")]
    UnknownMember,
    /// `FENCED_INSTANCE_ID`: another process has taken over the instance ID.
    #[error("another member uses this instance ID")]
    FencedInstance,
    /// `ILLEGAL_GENERATION`.
    #[error("the generation is not the current one")]
    IllegalGeneration,
    /// `INCONSISTENT_GROUP_PROTOCOL`: no protocol is supported by all members.
    #[error("the member has no protocol or assignor in common with the group")]
    InconsistentProtocol,
    /// `REBALANCE_IN_PROGRESS`: the member must rejoin.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// `GROUP_MAX_SIZE_REACHED`: the group has too many members or too much member metadata.
    #[error(
        "the group is full: it has group.max.size, group.consumer.max.size or group.share.max.size \
         members, 100 patterns, or subscriptions that are too large"
    )]
    GroupFull,
    /// `POLICY_VIOLATION`: a limit across all groups of this coordinator has been reached.
    #[error(
        "the coordinator has reached groups.max, or the group has used its share of \
         group.members.memory.max.bytes or group.offsets.max"
    )]
    CoordinatorFull,
    /// `OFFSET_METADATA_TOO_LARGE`.
    #[error("the metadata of the offset is too large")]
    MetadataTooLarge,
    /// `GROUP_ID_NOT_FOUND`.
    #[error("unknown group")]
    GroupNotFound,
    /// `NON_EMPTY_GROUP`.
    #[error("the group has members")]
    GroupNotEmpty,
    /// `GROUP_SUBSCRIBED_TO_TOPIC`.
    #[error("the group is subscribed to the topic")]
    SubscribedToTopic,
    /// `FENCED_MEMBER_EPOCH`.
    #[error("the member epoch is not the current one; give up all partitions and rejoin")]
    FencedMemberEpoch,
    /// `STALE_MEMBER_EPOCH`: the member may retry with its next epoch.
    #[error("the member epoch is stale")]
    StaleMemberEpoch,
    /// `UNRELEASED_INSTANCE_ID`.
    #[error("the member that uses this instance ID has not left the group")]
    UnreleasedInstance,
    /// `UNSUPPORTED_ASSIGNOR`.
    #[error("the assignor is not in group.consumer.assignors")]
    UnsupportedAssignor,
    /// `GROUP_ID_NOT_FOUND`: a classic group with members cannot be converted.
    #[error("the classic group cannot be converted while it has members: {0}")]
    CannotUpgrade(Obstacle),
    /// `UNSUPPORTED_VERSION`.
    #[error("members of the consumer protocol must use OffsetCommit version 9 or later")]
    UnsupportedVersion,
    /// `INVALID_PRODUCER_EPOCH`.
    #[error("the producer's transaction has ended")]
    ProducerFenced,
}

/// The reason why a classic group cannot change to the consumer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Obstacle {
    #[error("group.consumer.migration.policy forbids it")]
    Policy,
    #[error("it has more members than group.consumer.max.size")]
    Size,
    #[error("its members are not consumers")]
    NotConsumers,
    #[error("its assignor stores user data in the assignments, or uses its own encoding")]
    CustomAssignor,
}

/// The reason why an append failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendFailure {
    /// The ISR is too small, or the append timed out.
    Unavailable,
    /// The partition has another leader, or its disk failed.
    NotOwner,
    /// The batch exceeds the log's size limit.
    TooLarge,
    /// The transaction of the batch has ended.
    ProducerFenced,
}

impl From<AppendFailure> for GroupError {
    /// Follows Kafka's `GroupMetadataManager.appendGroupMetadataErrorToResponseError`.
    fn from(failure: AppendFailure) -> Self {
        match failure {
            AppendFailure::Unavailable => Self::NotAvailable,
            AppendFailure::NotOwner => Self::NotCoordinator,
            AppendFailure::TooLarge => Self::RecordTooLarge,
            AppendFailure::ProducerFenced => Self::ProducerFenced,
        }
    }
}
