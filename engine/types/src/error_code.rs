//! The Kafka error codes that this broker returns or its client handles.
//!
//! Names and retriability follow the `Errors` class of Kafka 4.4.

use std::fmt;

macro_rules! error_codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $text:literal, $retriable:literal;)*) => {
        /// A Kafka protocol error code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ErrorCode {
            $($(#[$doc])* $name = $code,)*
        }

        impl ErrorCode {
            /// All known codes in numeric order.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Converts a wire value, or returns `None` if the code is unknown.
            pub fn from_wire(code: i16) -> Option<Self> {
                match code {
                    $($code => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Returns the name that Kafka's documentation uses.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// Returns whether a client may retry the request.
            pub fn is_retriable(self) -> bool {
                match self {
                    $(Self::$name => $retriable,)*
                }
            }
        }
    };
}

error_codes! {
    /// An internal error. The broker's log has the details.
    UnknownServerError = -1, "UNKNOWN_SERVER_ERROR", false;
    /// Success.
    None = 0, "NONE", false;
    /// The offset is below the log start offset or beyond the end of the log.
    OffsetOutOfRange = 1, "OFFSET_OUT_OF_RANGE", false;
    /// A batch failed its CRC check or is otherwise corrupt.
    CorruptMessage = 2, "CORRUPT_MESSAGE", true;
    /// This broker does not know the topic or partition.
    UnknownTopicOrPartition = 3, "UNKNOWN_TOPIC_OR_PARTITION", true;
    /// A fetch size limit is negative.
    InvalidFetchSize = 4, "INVALID_FETCH_SIZE", false;
    /// The partition currently has no leader.
    LeaderNotAvailable = 5, "LEADER_NOT_AVAILABLE", true;
    /// This broker is not the partition's leader.
    NotLeaderOrFollower = 6, "NOT_LEADER_OR_FOLLOWER", true;
    /// The request did not complete within its timeout.
    RequestTimedOut = 7, "REQUEST_TIMED_OUT", true;
    /// This broker has no replica of the partition.
    ReplicaNotAvailable = 9, "REPLICA_NOT_AVAILABLE", true;
    /// A batch exceeds `max.message.bytes`.
    MessageTooLarge = 10, "MESSAGE_TOO_LARGE", false;
    /// The metadata string of a committed offset is too long.
    OffsetMetadataTooLarge = 12, "OFFSET_METADATA_TOO_LARGE", false;
    /// The connection was lost before the response arrived.
    Network = 13, "NETWORK_EXCEPTION", true;
    /// The coordinator is still loading its state.
    CoordinatorLoadInProgress = 14, "COORDINATOR_LOAD_IN_PROGRESS", true;
    /// The group currently has no coordinator.
    CoordinatorNotAvailable = 15, "COORDINATOR_NOT_AVAILABLE", true;
    /// Another broker is the group's coordinator.
    NotCoordinator = 16, "NOT_COORDINATOR", true;
    /// The topic name is invalid, or the topic is internal.
    InvalidTopic = 17, "INVALID_TOPIC_EXCEPTION", false;
    /// The records are larger than a segment.
    RecordListTooLarge = 18, "RECORD_LIST_TOO_LARGE", false;
    /// The ISR is smaller than `min.insync.replicas`. Nothing was written.
    NotEnoughReplicas = 19, "NOT_ENOUGH_REPLICAS", true;
    /// The leader appended the records, but the ISR is now smaller than `min.insync.replicas`.
    NotEnoughReplicasAfterAppend = 20, "NOT_ENOUGH_REPLICAS_AFTER_APPEND", true;
    /// `acks` is not -1, 0 or 1.
    InvalidRequiredAcks = 21, "INVALID_REQUIRED_ACKS", false;
    /// The request is for another generation of the group.
    IllegalGeneration = 22, "ILLEGAL_GENERATION", false;
    /// The member has no protocol in common with the rest of the group.
    InconsistentGroupProtocol = 23, "INCONSISTENT_GROUP_PROTOCOL", false;
    /// The group ID is invalid.
    InvalidGroupId = 24, "INVALID_GROUP_ID", false;
    /// The member ID is not in the group.
    UnknownMemberId = 25, "UNKNOWN_MEMBER_ID", false;
    /// The session timeout is outside the range that the broker allows.
    InvalidSessionTimeout = 26, "INVALID_SESSION_TIMEOUT", false;
    /// The group is rebalancing.
    RebalanceInProgress = 27, "REBALANCE_IN_PROGRESS", false;
    /// Access to the topic was denied.
    TopicAuthorizationFailed = 29, "TOPIC_AUTHORIZATION_FAILED", false;
    /// Access to the group was denied.
    GroupAuthorizationFailed = 30, "GROUP_AUTHORIZATION_FAILED", false;
    /// Access to the cluster resource was denied.
    ClusterAuthorizationFailed = 31, "CLUSTER_AUTHORIZATION_FAILED", false;
    /// A record's timestamp is outside the range that the topic allows.
    InvalidTimestamp = 32, "INVALID_TIMESTAMP", false;
    /// The broker does not support the SASL mechanism.
    UnsupportedSaslMechanism = 33, "UNSUPPORTED_SASL_MECHANISM", false;
    /// The request is not valid in the current SASL state.
    IllegalSaslState = 34, "ILLEGAL_SASL_STATE", false;
    /// The broker does not support this version of the API.
    UnsupportedVersion = 35, "UNSUPPORTED_VERSION", false;
    /// A topic with this name exists.
    TopicAlreadyExists = 36, "TOPIC_ALREADY_EXISTS", false;
    /// The partition count is invalid.
    InvalidPartitions = 37, "INVALID_PARTITIONS", false;
    /// The replication factor is below 1 or exceeds the number of brokers.
    InvalidReplicationFactor = 38, "INVALID_REPLICATION_FACTOR", false;
    /// The replica assignment is invalid.
    InvalidReplicaAssignment = 39, "INVALID_REPLICA_ASSIGNMENT", false;
    /// A config key is unknown, or its value is invalid.
    InvalidConfig = 40, "INVALID_CONFIG", false;
    /// Another node is the controller.
    NotController = 41, "NOT_CONTROLLER", true;
    /// The request is malformed or inconsistent.
    InvalidRequest = 42, "INVALID_REQUEST", false;
    /// The record format does not support the request.
    UnsupportedForMessageFormat = 43, "UNSUPPORTED_FOR_MESSAGE_FORMAT", false;
    /// The request violates a limit of this cluster.
    PolicyViolation = 44, "POLICY_VIOLATION", false;
    /// There is a gap in the producer's sequence numbers.
    OutOfOrderSequenceNumber = 45, "OUT_OF_ORDER_SEQUENCE_NUMBER", false;
    /// The batch is a duplicate that is older than the batches the broker retains.
    DuplicateSequenceNumber = 46, "DUPLICATE_SEQUENCE_NUMBER", false;
    /// The producer was fenced by a newer epoch.
    InvalidProducerEpoch = 47, "INVALID_PRODUCER_EPOCH", false;
    /// The operation is not valid in the transaction's current state.
    InvalidTxnState = 48, "INVALID_TXN_STATE", false;
    /// The producer ID does not belong to the transactional ID.
    InvalidProducerIdMapping = 49, "INVALID_PRODUCER_ID_MAPPING", false;
    /// The transaction timeout is not positive, or exceeds `transaction.max.timeout.ms`.
    InvalidTransactionTimeout = 50, "INVALID_TRANSACTION_TIMEOUT", false;
    /// The producer's previous transaction is still being completed.
    ConcurrentTransactions = 51, "CONCURRENT_TRANSACTIONS", true;
    /// The marker is from a coordinator that has been replaced.
    TransactionCoordinatorFenced = 52, "TRANSACTION_COORDINATOR_FENCED", false;
    /// Access to the transactional ID was denied.
    TransactionalIdAuthorizationFailed = 53, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", false;
    /// No authorizer is configured.
    SecurityDisabled = 54, "SECURITY_DISABLED", false;
    /// The item was skipped because another item of the request failed.
    OperationNotAttempted = 55, "OPERATION_NOT_ATTEMPTED", false;
    /// The disk is full or offline.
    KafkaStorageError = 56, "KAFKA_STORAGE_ERROR", true;
    /// The log directory does not exist.
    LogDirNotFound = 57, "LOG_DIR_NOT_FOUND", false;
    /// SASL authentication failed.
    SaslAuthenticationFailed = 58, "SASL_AUTHENTICATION_FAILED", false;
    /// The broker has no state for this producer ID.
    UnknownProducerId = 59, "UNKNOWN_PRODUCER_ID", false;
    /// The group still has members.
    NonEmptyGroup = 68, "NON_EMPTY_GROUP", false;
    /// The group does not exist.
    GroupIdNotFound = 69, "GROUP_ID_NOT_FOUND", false;
    /// The fetch session does not exist or was evicted.
    FetchSessionIdNotFound = 70, "FETCH_SESSION_ID_NOT_FOUND", true;
    /// The fetch session epoch is not the expected one.
    InvalidFetchSessionEpoch = 71, "INVALID_FETCH_SESSION_EPOCH", true;
    /// Topic deletion is disabled.
    TopicDeletionDisabled = 73, "TOPIC_DELETION_DISABLED", false;
    /// The client's leader epoch is older than the broker's.
    FencedLeaderEpoch = 74, "FENCED_LEADER_EPOCH", true;
    /// The client's leader epoch is newer than the broker's.
    UnknownLeaderEpoch = 75, "UNKNOWN_LEADER_EPOCH", true;
    /// The client does not support the batch's compression codec.
    UnsupportedCompressionType = 76, "UNSUPPORTED_COMPRESSION_TYPE", false;
    /// The broker has since registered with a newer epoch.
    StaleBrokerEpoch = 77, "STALE_BROKER_EPOCH", false;
    /// The new leader's high watermark has not caught up yet.
    OffsetNotAvailable = 78, "OFFSET_NOT_AVAILABLE", true;
    /// The member must rejoin with the member ID in the response.
    MemberIdRequired = 79, "MEMBER_ID_REQUIRED", false;
    /// The preferred leader is not available.
    PreferredLeaderNotAvailable = 80, "PREFERRED_LEADER_NOT_AVAILABLE", true;
    /// The group has reached its maximum size.
    GroupMaxSizeReached = 81, "GROUP_MAX_SIZE_REACHED", false;
    /// Another static member has joined with the same `group.instance.id`.
    FencedInstanceId = 82, "FENCED_INSTANCE_ID", false;
    /// No available replica is eligible to lead.
    EligibleLeadersNotAvailable = 83, "ELIGIBLE_LEADERS_NOT_AVAILABLE", true;
    /// The preferred replica is already the leader.
    ElectionNotNeeded = 84, "ELECTION_NOT_NEEDED", true;
    /// There is no reassignment to cancel.
    NoReassignmentInProgress = 85, "NO_REASSIGNMENT_IN_PROGRESS", false;
    /// The group is still subscribed to the topic.
    GroupSubscribedToTopic = 86, "GROUP_SUBSCRIBED_TO_TOPIC", false;
    /// A batch or record failed validation.
    InvalidRecord = 87, "INVALID_RECORD", false;
    /// An open transaction may still change the committed offset.
    UnstableOffsetCommit = 88, "UNSTABLE_OFFSET_COMMIT", true;
    /// The client has exceeded its quota.
    ThrottlingQuotaExceeded = 89, "THROTTLING_QUOTA_EXCEEDED", true;
    /// A newer producer has the same transactional ID, or the transaction has timed out.
    ProducerFenced = 90, "PRODUCER_FENCED", false;
    /// The resource does not exist.
    ResourceNotFound = 91, "RESOURCE_NOT_FOUND", false;
    /// The request names the same resource twice.
    DuplicateResource = 92, "DUPLICATE_RESOURCE", false;
    /// The credential does not meet the broker's requirements.
    UnacceptableCredential = 93, "UNACCEPTABLE_CREDENTIAL", false;
    /// The feature level is invalid.
    InvalidUpdateVersion = 95, "INVALID_UPDATE_VERSION", false;
    /// The feature update could not be persisted.
    FeatureUpdateFailed = 96, "FEATURE_UPDATE_FAILED", false;
    UnknownTopicId = 100, "UNKNOWN_TOPIC_ID", true;
    /// A broker with this ID is already registered and running.
    DuplicateBrokerRegistration = 101, "DUPLICATE_BROKER_REGISTRATION", false;
    BrokerIdNotRegistered = 102, "BROKER_ID_NOT_REGISTERED", false;
    /// The topic ID does not match the topic's current ID.
    InconsistentTopicId = 103, "INCONSISTENT_TOPIC_ID", true;
    /// The request is for another cluster.
    InconsistentClusterId = 104, "INCONSISTENT_CLUSTER_ID", false;
    /// The transactional ID does not exist.
    TransactionalIdNotFound = 105, "TRANSACTIONAL_ID_NOT_FOUND", false;
    /// A fetch session mixes topic names and topic IDs.
    FetchSessionTopicIdError = 106, "FETCH_SESSION_TOPIC_ID_ERROR", true;
    /// A replica is not eligible to be in the ISR.
    IneligibleReplica = 107, "INELIGIBLE_REPLICA", false;
    /// The member must give up its partitions and rejoin the group.
    FencedMemberEpoch = 110, "FENCED_MEMBER_EPOCH", false;
    /// Another member still uses the `group.instance.id`.
    UnreleasedInstanceId = 111, "UNRELEASED_INSTANCE_ID", false;
    /// The broker does not have the requested assignor.
    UnsupportedAssignor = 112, "UNSUPPORTED_ASSIGNOR", false;
    /// The member epoch is older than the coordinator's.
    StaleMemberEpoch = 113, "STALE_MEMBER_EPOCH", false;
    /// The request was sent to the wrong type of endpoint.
    MismatchedEndpointType = 114, "MISMATCHED_ENDPOINT_TYPE", false;
    /// The endpoint type is unknown.
    UnsupportedEndpointType = 115, "UNSUPPORTED_ENDPOINT_TYPE", false;
    /// The producer can abort the transaction and continue.
    TransactionAbortable = 120, "TRANSACTION_ABORTABLE", false;
    /// The member does not hold the record that it acknowledges.
    InvalidRecordState = 121, "INVALID_RECORD_STATE", false;
    /// The share session does not exist.
    ShareSessionNotFound = 122, "SHARE_SESSION_NOT_FOUND", true;
    /// The share session epoch is not the expected one.
    InvalidShareSessionEpoch = 123, "INVALID_SHARE_SESSION_EPOCH", true;
    /// The node is already a voter.
    DuplicateVoter = 126, "DUPLICATE_VOTER", false;
    /// The node is not a voter.
    VoterNotFound = 127, "VOTER_NOT_FOUND", false;
    /// The regular expression is invalid.
    InvalidRegularExpression = 128, "INVALID_REGULAR_EXPRESSION", false;
    /// The client has reached another cluster or node than it expected.
    RebootstrapRequired = 129, "REBOOTSTRAP_REQUIRED", false;
    /// The broker has no room for another share session.
    ShareSessionLimitReached = 133, "SHARE_SESSION_LIMIT_REACHED", true;
}

impl ErrorCode {
    /// Returns the wire value.
    pub fn code(self) -> i16 {
        // The enum is `repr(i16)`, so the cast is lossless.
        self as i16
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_found_by_its_number() {
        for &code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_wire(code.code()), Some(code));
        }
        assert_eq!(ErrorCode::from_wire(i16::MAX), None);
    }
}
