//! What Kafka's clients do with each error, and what must have happened to justify the error.

use client::producer::TransactionProtocol;
use types::ErrorCode;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    Java3,
    Java4,
    Librdkafka,
    KafkaJs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    InitProducerId,
    /// InitProducerId with the producer's current ID and epoch (KIP-360).
    BumpEpoch,
    AddPartitionsToTxn,
    AddOffsetsToTxn,
    Produce,
    TxnOffsetCommit,
    EndTxn,
}

/// The reason why a request did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No connection could be opened.
    NotSent,
    /// The request timed out or lost its connection, and may still be executed.
    NoResponse,
    Refused(ErrorCode),
}

/// Something in the run that can justify an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Excuse {
    /// Another instance may have initialized the transactional ID later.
    Rival,
    /// The transaction may have been open for longer than its timeout.
    Timeout,
    /// A fault or a move was active, or the ID waits for an offline partition.
    Fault,
    /// An earlier batch in flight to the same partition failed.
    EarlierBatchFailed,
    /// An earlier attempt may have been stored and deleted, while a later batch was kept.
    DeletedBatch,
    /// The batch was damaged on its way to the broker.
    Damage,
    /// The offsets are committed as a member of a group, which may have rebalanced.
    Membership,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reaction {
    Retry,
    /// The application aborts the transaction, and keeps its producer.
    Abort,
    /// The application needs a new producer.
    Restart,
}

impl Client {
    pub(crate) fn protocol(self) -> TransactionProtocol {
        match self {
            Self::Java4 => TransactionProtocol::V2,
            Self::Java3 | Self::Librdkafka | Self::KafkaJs => TransactionProtocol::V1,
        }
    }

    pub(crate) fn version_max(self, api: Api) -> i16 {
        match (self, api) {
            // Later versions identify topics by ID.
            (Self::Java4, Api::Produce) => 12,
            (Self::Java4, Api::TxnOffsetCommit) => 5,
            (Self::Java4, _) => i16::MAX,
            (Self::Java3, Api::Produce) => 11,
            (Self::Java3, _) | (Self::Librdkafka, Api::InitProducerId | Api::BumpEpoch) => 4,
            (Self::Librdkafka | Self::KafkaJs, Api::Produce) => 7,
            (Self::Librdkafka, Api::TxnOffsetCommit) => 3,
            (Self::Librdkafka | Self::KafkaJs, _) => 1,
        }
    }

    /// Returns the number of batches that may be in flight to one partition.
    pub(crate) fn in_flight_max(self) -> usize {
        if self == Self::KafkaJs { 1 } else { 5 }
    }

    /// Returns the client's reaction to a failure, or `None` if the failure reaches the application
    /// and nothing justifies it. The connection's loss is judged where it is noticed.
    pub(crate) fn react(self, api: Api, failure: Failure, excuses: &[Excuse]) -> Option<Reaction> {
        let given = |excuse, reaction| excuses.contains(&excuse).then_some(reaction);
        let is_kafkajs = self == Self::KafkaJs;
        let is_sent_once = is_kafkajs && matches!(api, Api::AddOffsetsToTxn | Api::EndTxn);
        let code = match failure {
            Failure::NoResponse if is_sent_once => return Some(Reaction::Restart),
            Failure::NotSent | Failure::NoResponse => return Some(Reaction::Retry),
            Failure::Refused(code) => code,
        };
        if self.is_temporary(api, code) {
            let is_concurrent = code == ErrorCode::ConcurrentTransactions;
            if is_sent_once || (is_kafkajs && is_concurrent && api != Api::InitProducerId) {
                return given(Excuse::Fault, Reaction::Restart);
            }
            return Some(Reaction::Retry);
        }
        match (api, code) {
            (Api::InitProducerId, _) => None,
            (Api::Produce, ErrorCode::OutOfOrderSequenceNumber) => {
                let reaction = match self {
                    Self::Java3 | Self::Java4 => Reaction::Abort,
                    Self::Librdkafka | Self::KafkaJs => Reaction::Restart,
                };
                given(Excuse::EarlierBatchFailed, Reaction::Retry)
                    .or_else(|| given(Excuse::DeletedBatch, reaction))
            }
            (Api::Produce, ErrorCode::CorruptMessage) => given(Excuse::Damage, Reaction::Retry),
            (Api::TxnOffsetCommit, ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                given(Excuse::Membership, Reaction::Abort)
            }
            _ if means_fenced(code) => {
                let is_abortable = api == Api::Produce && !is_kafkajs;
                let reaction = if is_abortable {
                    Reaction::Abort
                } else {
                    Reaction::Restart
                };
                given(Excuse::Rival, reaction).or_else(|| given(Excuse::Timeout, reaction))
            }
            _ => None,
        }
    }

    /// Returns whether an error is a temporary one for this API. Clients treat the codes that are
    /// retriable only in other APIs as fatal.
    fn is_temporary(self, api: Api, code: ErrorCode) -> bool {
        match code {
            ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator => api != Api::Produce,
            ErrorCode::ConcurrentTransactions => api != Api::Produce || self == Self::Java4,
            ErrorCode::UnknownTopicOrPartition => matches!(
                api,
                Api::Produce | Api::AddPartitionsToTxn | Api::TxnOffsetCommit
            ),
            ErrorCode::RequestTimedOut => matches!(api, Api::Produce | Api::TxnOffsetCommit),
            ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::KafkaStorageError => api == Api::Produce,
            _ => false,
        }
    }
}

/// Returns whether a code can mean that another instance or a timeout has ended the transaction.
pub(crate) fn means_fenced(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidTxnState
            | ErrorCode::TransactionAbortable
    )
}

#[cfg(test)]
mod tests {
    use ErrorCode as Code;

    use super::*;

    const EXCUSES: [Excuse; 7] = [
        Excuse::Rival,
        Excuse::Timeout,
        Excuse::Fault,
        Excuse::EarlierBatchFailed,
        Excuse::DeletedBatch,
        Excuse::Damage,
        Excuse::Membership,
    ];

    fn excuses_of(client: Client, api: Api, code: Code) -> Vec<Excuse> {
        let react = |excuses: &[Excuse]| client.react(api, Failure::Refused(code), excuses);
        assert_eq!(react(&[]), None, "{code:?} needs no excuse");
        let excuses = EXCUSES.into_iter();
        excuses.filter(|&it| react(&[it]).is_some()).collect()
    }

    #[test]
    fn each_fatal_error_needs_its_own_excuse() {
        assert_eq!(
            excuses_of(Client::Java4, Api::EndTxn, Code::ProducerFenced),
            [Excuse::Rival, Excuse::Timeout]
        );
        assert_eq!(
            excuses_of(
                Client::Librdkafka,
                Api::Produce,
                Code::OutOfOrderSequenceNumber
            ),
            [Excuse::EarlierBatchFailed, Excuse::DeletedBatch]
        );
        assert_eq!(
            excuses_of(Client::Java3, Api::TxnOffsetCommit, Code::IllegalGeneration),
            [Excuse::Membership]
        );
        for (api, code) in [
            (Api::EndTxn, Code::NotCoordinator),
            (Api::AddPartitionsToTxn, Code::ConcurrentTransactions),
        ] {
            assert_eq!(excuses_of(Client::KafkaJs, api, code), [Excuse::Fault]);
            let reaction = Client::Java3.react(api, Failure::Refused(code), &[]);
            assert_eq!(reaction, Some(Reaction::Retry));
        }
    }

    #[test]
    fn some_errors_are_never_justified() {
        for (api, code) in [
            (Api::InitProducerId, Code::ProducerFenced),
            (Api::EndTxn, Code::InvalidProducerIdMapping),
            (Api::EndTxn, Code::NotEnoughReplicas),
            (Api::Produce, Code::ConcurrentTransactions),
            (Api::TxnOffsetCommit, Code::StaleMemberEpoch),
        ] {
            assert_eq!(excuses_of(Client::Librdkafka, api, code), []);
        }
    }
}
