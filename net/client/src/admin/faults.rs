//! Admin requests for diagnosing damaged partitions and accepting data loss.
//!
//! Faults are queried with DescribeProducers because it is read-only and has an error message for
//! each partition. A riverrun node puts the file name and the cause there. Other brokers leave it
//! empty.

use std::collections::BTreeMap;

use types::ErrorCode;
use wire::messages::delete_records;
use wire::messages::describe_producers::{Request, Response, Topic};

use super::results::{PartitionKey, by_topic};
use crate::error::BrokerError;

/// Builds a request for the storage faults of a broker's replicas.
pub fn describe_faults(keys: &[PartitionKey]) -> Request {
    let topic = |(name, partition_indexes): (&str, Vec<i32>)| Topic {
        name: name.to_owned(),
        partition_indexes,
    };
    Request {
        topics: by_topic(keys).into_iter().map(topic).collect(),
    }
}

/// Returns the error message of each partition that has a storage fault.
pub fn faults_described(response: Response) -> BTreeMap<PartitionKey, String> {
    let mut faults = BTreeMap::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let is_about_storage = matches!(
                ErrorCode::from_wire(partition.error_code),
                Some(ErrorCode::None | ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage)
            );
            let text = partition.error_message.filter(|text| !text.is_empty());
            if let Some(text) = text.filter(|_| is_about_storage) {
                faults.insert((topic.name.clone(), partition.partition_index), text);
            }
        }
    }
    faults
}

/// Builds a request that makes a broker discard those unreadable records of its replica that no
/// other replica has. `scope` is the ID of its list of them, or
/// [`delete_records::ONLY_LOST_RECORDS`] for a release that cannot list them.
pub fn accept_loss((name, partition_index): &PartitionKey, scope: i64) -> delete_records::Request {
    let partitions = vec![delete_records::Partition {
        partition_index: *partition_index,
        offset: scope,
    }];
    let name = name.clone();
    delete_records::Request {
        topics: vec![delete_records::Topic { name, partitions }],
        timeout_ms: delete_records::TIMEOUT_PREFERS_LIST,
    }
}

/// Checks that the broker accepted an [`accept_loss`] request.
pub fn loss_accepted(response: &delete_records::Response) -> Result<(), BrokerError> {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|partition| BrokerError::check(partition.error_code, None))
}

#[cfg(test)]
mod tests {
    use wire::messages::describe_producers::{PartitionResult, TopicResult};

    use super::*;

    #[test]
    fn only_storage_error_messages_count_as_faults() {
        let partition = |partition_index, code: ErrorCode, text: Option<&str>| PartitionResult {
            partition_index,
            error_code: code.code(),
            error_message: text.map(str::to_owned),
            ..Default::default()
        };
        let response = Response {
            topics: vec![TopicResult {
                name: "t".into(),
                partitions: vec![
                    partition(0, ErrorCode::KafkaStorageError, Some("gone")),
                    partition(1, ErrorCode::None, Some("damaged")),
                    partition(2, ErrorCode::KafkaStorageError, None),
                    partition(3, ErrorCode::NotLeaderOrFollower, Some("elsewhere")),
                    partition(4, ErrorCode::None, None),
                ],
            }],
            ..Default::default()
        };
        let key = |partition| ("t".to_owned(), partition);
        let want = BTreeMap::from([(key(0), "gone".to_owned()), (key(1), "damaged".to_owned())]);
        assert_eq!(faults_described(response), want);
    }
}
