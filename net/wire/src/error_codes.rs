//! Downgrades error codes that older versions of an API do not define.
//!
//! Clients treat an unknown code as fatal, so each one is replaced with a retriable code.

use types::error_code::ErrorCode;

use crate::api::ApiKey;

/// Returns the error code to send instead of `code` in the given API version.
///
/// The mappings follow KIP-112, KIP-207 and KIP-392, and Kafka's `KafkaApis` and
/// `RPCProducerIdManager`.
pub(crate) fn known_error_code(key: ApiKey, version: i16, code: i16) -> i16 {
    use ApiKey::{AddOffsetsToTxn, AddPartitionsToTxn, DeleteRecords, EndTxn, Fetch};
    use ApiKey::{InitProducerId, ListOffsets, Metadata, Produce, TxnOffsetCommit};
    use ErrorCode::{KafkaStorageError, NotController, OffsetNotAvailable, ProducerFenced};

    let Some(known) = ErrorCode::from_wire(code) else {
        return code;
    };
    let known = match (known, key, version) {
        (KafkaStorageError, Produce, ..4)
        | (KafkaStorageError, Fetch, ..6)
        | (KafkaStorageError, ListOffsets, ..3)
        | (KafkaStorageError, DeleteRecords, ..1)
        | (OffsetNotAvailable, Fetch, ..11) => ErrorCode::NotLeaderOrFollower,
        (OffsetNotAvailable, ListOffsets, ..5)
        | (KafkaStorageError | NotController, Metadata, _) => ErrorCode::LeaderNotAvailable,
        (KafkaStorageError | NotController, InitProducerId, _) => {
            ErrorCode::CoordinatorLoadInProgress
        }
        (ProducerFenced, InitProducerId, ..4)
        | (ProducerFenced, AddPartitionsToTxn | AddOffsetsToTxn | EndTxn, ..2) => {
            ErrorCode::InvalidProducerEpoch
        }
        (ErrorCode::TransactionAbortable, Produce, ..11)
        | (ErrorCode::TransactionAbortable, TxnOffsetCommit, ..4) => ErrorCode::InvalidTxnState,
        _ => known,
    };
    known.code()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Message as _;
    use crate::messages::list_offsets;

    #[test]
    fn a_code_is_replaced_only_in_the_versions_before_it_was_introduced() {
        for (key, code, first_version, before) in [
            (ApiKey::Produce, 56, 4, 6),
            (ApiKey::Fetch, 56, 6, 6),
            (ApiKey::Fetch, 78, 11, 6),
            (ApiKey::ListOffsets, 56, 3, 6),
            (ApiKey::ListOffsets, 78, 5, 5),
            (ApiKey::DeleteRecords, 56, 1, 6),
        ] {
            assert_eq!(known_error_code(key, first_version - 1, code), before);
            assert_eq!(known_error_code(key, first_version, code), code);
            assert_eq!(known_error_code(key, first_version - 1, 0), 0);
        }
        assert_eq!(known_error_code(ApiKey::InitProducerId, 5, 41), 14);
        assert_eq!(known_error_code(ApiKey::CreateTopics, 2, 41), 41);
    }

    #[test]
    fn nested_error_codes_are_downgraded() {
        let response = list_offsets::Response {
            topics: vec![list_offsets::TopicResponse {
                name: "t".to_owned(),
                partitions: vec![list_offsets::PartitionResponse {
                    error_code: ErrorCode::OffsetNotAvailable.code(),
                    ..Default::default()
                }],
            }],
            ..Default::default()
        };
        for (version, want) in [(1, 5), (4, 5), (5, 78)] {
            let body = response.encode_response(version).unwrap().into_bytes();
            let read = list_offsets::Response::decode(&body, version).unwrap();
            let partitions = read.topics.iter().flat_map(|topic| &topic.partitions);
            let codes: Vec<i16> = partitions.map(|it| it.error_code).collect();
            assert_eq!(codes, [want]);
        }
    }
}
