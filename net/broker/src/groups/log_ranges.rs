//! Asks the leaders of partitions, on this node or on others, where their logs start and end.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use coordinator::{LogName, LogRanges};
use types::{CollectMap, NodeId, Offset, OffsetRange, PartitionIndex, TopicPartition};
use wire::Message as _;
use wire::api::ApiKey;
use wire::messages::list_offsets::{self, EARLIEST, LATEST};

use crate::api::{Caller, execute_all};
use crate::controller::{BrokerLifecycle, ControllerClient};
use crate::partition::{Isolation, PartitionOp, PartitionOpResult};
use crate::shard::Shard;

/// The number of partitions that [`log_ranges`] requests at once, and the time that it waits for them.
const PARTITIONS_PER_LOOKUP: usize = 1_000;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The ListOffsets version sent to leaders. Every release with clustering supports it.
const LIST_OFFSETS_VERSION: i16 = 7;

/// The partitions to request from one leader, by topic.
type PartitionsByTopic = BTreeMap<String, Vec<i32>>;

/// Returns the committed records of each log. Skips those whose leader does not respond.
pub(super) async fn log_ranges(
    shard: &Rc<Shard>,
    controller: &ControllerClient,
    logs: BTreeSet<LogName>,
) -> LogRanges {
    let mut ranges = LogRanges::new();
    for logs in Vec::from_iter(logs).chunks(PARTITIONS_PER_LOOKUP) {
        let partitions = logs.iter().filter_map(|(name, partition)| {
            let topic = shard.image().topic_named(name.as_str())?.id;
            Some((
                TopicPartition {
                    topic,
                    partition: *partition,
                },
                name.as_str(),
            ))
        });
        let partitions = partitions.collect_map();
        let lookup = Box::pin(async {
            let start = (EARLIEST, PartitionOp::Start);
            let starts = bounds(shard, controller, &partitions, start).await;
            (starts, high_watermarks(shard, controller, partitions).await)
        });
        let (starts, ends) = runtime::timeout(LOOKUP_TIMEOUT, lookup)
            .await
            .unwrap_or_default();
        for log in logs {
            let key = (log.0.to_string(), log.1);
            if let Some((&start, &end)) = starts.get(&key).zip(ends.get(&key)) {
                ranges.insert(log.clone(), OffsetRange { start, end });
            }
        }
        runtime::yield_after_slice().await;
    }
    ranges
}

/// Returns the high watermarks of partitions, which come with the names of their topics. Skips
/// partitions whose leader does not respond.
pub(crate) async fn high_watermarks(
    shard: &Rc<Shard>,
    controller: &ControllerClient,
    partitions: BTreeMap<TopicPartition, &str>,
) -> BTreeMap<(String, PartitionIndex), Offset> {
    let end = (LATEST, PartitionOp::End(Isolation::ReadUncommitted));
    bounds(shard, controller, &partitions, end).await
}

/// Looks up one end of each log, by a timestamp of ListOffsets or by the same operation on this node.
async fn bounds(
    shard: &Rc<Shard>,
    controller: &ControllerClient,
    partitions: &BTreeMap<TopicPartition, &str>,
    (timestamp, op): (i64, PartitionOp),
) -> BTreeMap<(String, PartitionIndex), Offset> {
    let named = partitions.iter().map(|(id, topic)| (*topic, id.partition));
    let remote = by_leader(shard, named);
    let found = controller.on_shard_zero(move |_, local| async move {
        let broker = local.lifecycle()?;
        let calls = (remote.iter()).map(|(leader, it)| offsets(&broker, *leader, it, timestamp));
        Some(runtime::join_all(calls.collect()).await)
    });
    let found = found.await.ok().flatten().unwrap_or_default();
    let mut ends = found.into_iter().flatten().collect_map();
    let planned = partitions.keys().map(|&id| Ok((id, op))).collect();
    for ((id, topic), result) in partitions.iter().zip(execute_all(shard, planned).await) {
        if let Ok(PartitionOpResult::Offset { offset, .. }) = result {
            ends.insert(((*topic).to_owned(), id.partition), offset);
        }
    }
    ends
}

pub(super) fn by_leader<'a>(
    shard: &Shard,
    positions: impl IntoIterator<Item = (&'a str, PartitionIndex)>,
) -> BTreeMap<NodeId, PartitionsByTopic> {
    let image = shard.image();
    let mut leaders: BTreeMap<NodeId, PartitionsByTopic> = BTreeMap::new();
    for (topic, partition) in positions {
        let entry = image
            .topic_named(topic)
            .and_then(|it| it.partition(partition));
        if let Some(leader) = entry
            .and_then(|it| it.leader)
            .filter(|it| *it != shard.node())
        {
            let topics = leaders.entry(leader).or_default();
            topics
                .entry(topic.to_owned())
                .or_default()
                .push(partition.get());
        }
    }
    leaders
}

/// Requests the earliest or the latest offset of each partition from a leader.
pub(super) async fn offsets(
    broker: &BrokerLifecycle,
    leader: NodeId,
    requested: &PartitionsByTopic,
    end: i64,
) -> BTreeMap<(String, PartitionIndex), Offset> {
    let partition = |&partition_index: &i32| list_offsets::Partition {
        partition_index,
        timestamp: end,
        ..Default::default()
    };
    let topics = requested
        .iter()
        .map(|(name, partitions)| list_offsets::Topic {
            name: name.clone(),
            partitions: partitions.iter().map(partition).collect(),
        });
    let request = list_offsets::Request {
        replica_id: -1,
        topics: topics.collect(),
        ..Default::default()
    };
    let Ok(body) = request.encode(LIST_OFFSETS_VERSION) else {
        return BTreeMap::new();
    };
    let (key, body) = (ApiKey::ListOffsets, body.into_bytes());
    let request = Caller::NODE.forward(key, LIST_OFFSETS_VERSION, "metrics", body);
    let result = broker.forward_to_leader(leader, request).await.ok();
    let response =
        result.and_then(|body| list_offsets::Response::decode(&body, LIST_OFFSETS_VERSION).ok());
    let topics = response.into_iter().flat_map(|response| response.topics);
    let found = topics.flat_map(|topic| {
        let name = topic.name;
        let partitions = topic.partitions.into_iter();
        partitions.filter_map(move |it| {
            let offset = Offset::new(it.offset).filter(|_| it.error_code == 0)?;
            Some((
                (name.clone(), PartitionIndex::new(it.partition_index)?),
                offset,
            ))
        })
    });
    found.collect_map()
}
