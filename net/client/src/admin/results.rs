//! Result types and helpers shared by the admin requests.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use wire::consumer_protocol::Assignment;

use crate::error::BrokerError;

/// A result for each named item, in response order.
pub type Results<T> = Vec<(String, Result<T, BrokerError>)>;

/// A topic name and a partition index.
pub type PartitionKey = (String, i32);

/// A result for each partition.
pub type PartitionResults<T> = BTreeMap<PartitionKey, Result<T, BrokerError>>;

/// Groups partition indexes by topic.
pub(crate) fn by_topic<'a>(
    keys: impl IntoIterator<Item = &'a PartitionKey>,
) -> BTreeMap<&'a str, Vec<i32>> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in keys {
        topics.entry(topic).or_default().push(*partition);
    }
    topics
}

/// Decodes the partitions of a consumer's assignment. The result is empty if the bytes are empty or
/// do not use the consumer protocol.
pub fn assigned_partitions(assignment: &Bytes) -> Vec<PartitionKey> {
    let assignment = Assignment::decode(assignment).unwrap_or_default();
    let topics = assignment.assigned_partitions.into_iter();
    let keys = topics.flat_map(|it| {
        let key = move |partition| (it.topic.clone(), partition);
        it.partitions.into_iter().map(key)
    });
    keys.collect()
}

/// Converts a timeout to int32 milliseconds, saturating on overflow.
pub fn milliseconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

/// Asserts that a request can be encoded in every supported version.
#[cfg(test)]
pub(super) fn in_all<M: wire::Message>(message: &M) {
    let served = M::KEY.api().served;
    in_versions(message, served.min..=served.max);
}

/// Asserts that a request can be encoded in each of `versions`.
#[cfg(test)]
pub(super) fn in_versions<M: wire::Message>(
    message: &M,
    mut versions: std::ops::RangeInclusive<i16>,
) {
    assert!(versions.all(|version| message.encode(version).is_ok()));
}
