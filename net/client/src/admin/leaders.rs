//! Admin requests for electing leaders and listing offsets.

use std::time::Duration;

use types::{Offset, TimestampMs};
use wire::messages::{elect_leaders, list_offsets};

use super::results::{PartitionKey, PartitionResults, by_topic, milliseconds};
use crate::error::BrokerError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// Elects the first replica in the assignment if it is in the ISR.
    Preferred,
    /// Elects any replica if the partition has no leader, even if that loses records.
    Unclean,
}

/// The offset to look up with ListOffsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The log start offset.
    Beginning,
    /// The offset after the last readable record.
    End,
    /// The end of the leader's log, which is above the high watermark while followers lag.
    LogEnd,
    /// The last stable offset, at which `read_committed` consumers stop.
    StableEnd,
    /// The offset of the first record whose timestamp is at or after this time.
    Since(TimestampMs),
    /// The first offset on the leader's disk.
    LocalStart,
    /// The offset after the last record in the object store, if the topic is tiered.
    TieredEnd,
}

/// Builds an ElectLeaders request. If `keys` is `None`, it applies to all partitions.
pub fn elect_leaders(
    election: Election,
    keys: Option<&[PartitionKey]>,
    timeout: Duration,
) -> elect_leaders::Request {
    let topic = |(topic, partitions): (&str, Vec<i32>)| elect_leaders::Topic {
        topic: topic.to_owned(),
        partitions,
    };
    elect_leaders::Request {
        election_type: match election {
            Election::Preferred => elect_leaders::ELECTION_PREFERRED,
            Election::Unclean => elect_leaders::ELECTION_UNCLEAN,
        },
        topic_partitions: keys.map(|keys| by_topic(keys).into_iter().map(topic).collect()),
        timeout_ms: milliseconds(timeout),
    }
}

/// Parses an ElectLeaders response. Fails if it has a top-level error.
pub fn leaders_elected(
    response: elect_leaders::Response,
) -> Result<PartitionResults<()>, BrokerError> {
    BrokerError::check(response.error_code, None)?;
    let mut results = PartitionResults::new();
    for topic in response.replica_election_results {
        for partition in topic.partition_result {
            let key = (topic.topic.clone(), partition.partition_id);
            let checked = BrokerError::check(partition.error_code, partition.error_message);
            results.insert(key, checked);
        }
    }
    Ok(results)
}

/// Builds a ListOffsets request, which must be sent to the leader of the partitions.
pub fn list_offsets(keys: &[PartitionKey], query: OffsetQuery) -> list_offsets::Request {
    let timestamp = match query {
        OffsetQuery::Beginning => list_offsets::EARLIEST,
        OffsetQuery::End | OffsetQuery::LogEnd | OffsetQuery::StableEnd => list_offsets::LATEST,
        OffsetQuery::Since(time) => time.0.max(0),
        OffsetQuery::LocalStart => list_offsets::EARLIEST_LOCAL,
        OffsetQuery::TieredEnd => list_offsets::EARLIEST_PENDING_UPLOAD,
    };
    let partition = |partition_index| list_offsets::Partition {
        partition_index,
        timestamp,
        ..Default::default()
    };
    let topic = |(topic, partitions): (&str, Vec<i32>)| list_offsets::Topic {
        name: topic.to_owned(),
        partitions: partitions.into_iter().map(partition).collect(),
    };
    list_offsets::Request {
        replica_id: match query {
            OffsetQuery::LogEnd => list_offsets::DEBUGGING_REPLICA_ID,
            _ => -1,
        },
        isolation_level: i8::from(query == OffsetQuery::StableEnd),
        topics: by_topic(keys).into_iter().map(topic).collect(),
        ..Default::default()
    }
}

/// Parses a ListOffsets response. An offset is `None` if no record is at or after the timestamp.
pub fn offsets(response: list_offsets::Response) -> PartitionResults<Option<Offset>> {
    let mut results = PartitionResults::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let key = (topic.name.clone(), partition.partition_index);
            let checked = BrokerError::check(partition.error_code, None);
            results.insert(key, checked.map(|()| Offset::new(partition.offset)));
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::results::{in_all, in_versions};

    #[test]
    fn requests_encode_in_every_supported_version() {
        let keys = [
            ("t".to_owned(), 0),
            ("t".to_owned(), 1),
            ("u".to_owned(), 0),
        ];
        let second = Duration::from_secs(1);
        in_all(&elect_leaders(Election::Preferred, Some(&keys), second));
        in_all(&elect_leaders(Election::Preferred, None, second));
        // Version 0 supports only preferred leader elections.
        in_versions(&elect_leaders(Election::Unclean, None, second), 1..=2);
        in_all(&list_offsets(&keys, OffsetQuery::Since(TimestampMs(7))));
    }

    #[test]
    fn partitions_are_grouped_by_topic() {
        let keys = [
            ("t".to_owned(), 3),
            ("u".to_owned(), 0),
            ("t".to_owned(), 1),
        ];
        let request = list_offsets(&keys, OffsetQuery::End);
        let requested: Vec<_> = request
            .topics
            .iter()
            .map(|topic| {
                let partitions = topic.partitions.iter().map(|it| it.partition_index);
                (topic.name.as_str(), partitions.collect::<Vec<_>>())
            })
            .collect();
        assert_eq!(requested, [("t", vec![3, 1]), ("u", vec![0])]);
    }
}
