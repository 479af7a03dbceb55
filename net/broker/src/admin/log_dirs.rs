//! AlterReplicaLogDirs (34) and DescribeLogDirs (35): the directory and size of each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use server::Request;
use types::{ByteCount, CollectMap, ErrorCode, TopicPartition};
use wire::messages::alter_replica_log_dirs as alter;
use wire::messages::describe_log_dirs::{
    LogDir, PartitionResult, Request as Body, Response, Topic, TopicResult,
};

use crate::api::{
    Budget, HandlerResult, RequestContext, decode, execute_all, find_partition,
    limit_repeated_partitions, on, op, outcome, respond,
};
use crate::partition::{PartitionOp, PartitionOpResult};
use crate::shard::Shard;

/// Handles DescribeLogDirs: lists each data directory with its partitions.
///
/// An offline directory is listed with an error and without partitions.
pub(crate) async fn describe_log_dirs(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let mut body: Body = decode(request)?;
    if let Err(code) = context.authorize(op::Describe, on::Cluster) {
        let response = Response {
            error_code: code.code(),
            ..Default::default()
        };
        return respond(&response, request.version, outcome([code.code()]));
    }
    let named = body.topics.iter_mut().flatten();
    let lists = named.map(|it| (it.topic.clone(), &mut it.partitions));
    limit_repeated_partitions(lists, &mut Budget::for_repeats());
    let mut topics = sizes(shard, body.topics.as_deref()).await;
    let offline = offline(shard).await;
    let mut results = Vec::new();
    for path in &shard.config.data_dirs {
        let space = if offline.contains(path) {
            None
        } else {
            runtime::disk_space(path).await.ok()
        };
        let code = match space {
            Some(_) => ErrorCode::None,
            None => ErrorCode::KafkaStorageError,
        };
        let topics = topics.remove(path).unwrap_or_default();
        let bytes = |count: ByteCount| i64::try_from(count.0).unwrap_or(i64::MAX);
        results.push(LogDir {
            error_code: code.code(),
            log_dir: absolute(path).display().to_string(),
            topics: topics
                .into_iter()
                .map(|(name, partitions)| TopicResult { name, partitions })
                .collect(),
            total_bytes: space.map_or(-1, |space| bytes(space.total)),
            usable_bytes: space.map_or(-1, |space| bytes(space.free)),
            ..Default::default()
        });
    }
    let codes = outcome(results.iter().map(|dir| dir.error_code));
    let response = Response {
        results,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

/// The partitions of one directory, by topic.
type Topics = BTreeMap<String, Vec<PartitionResult>>;

/// Returns the sizes of the requested partitions, grouped by data directory.
async fn sizes(shard: &Rc<Shard>, topics: Option<&[Topic]>) -> BTreeMap<PathBuf, Topics> {
    let requested = requested(shard, topics);
    let planned = requested
        .iter()
        .map(|(_, partition)| Ok((*partition, PartitionOp::Size)))
        .collect();
    let op_results = execute_all(shard, planned).await;
    let mut sizes: BTreeMap<PathBuf, Topics> = BTreeMap::new();
    for ((name, partition), op_result) in requested.into_iter().zip(op_results) {
        // Skip a partition that is offline or has been deleted in the meantime.
        let Ok(PartitionOpResult::Size { directory, size }) = op_result else {
            continue;
        };
        let topics = sizes.entry(directory).or_default();
        topics.entry(name).or_default().push(PartitionResult {
            partition_index: partition.partition.get(),
            partition_size: i64::try_from(size.0).unwrap_or(i64::MAX),
            ..Default::default()
        });
    }
    sizes
}

/// Returns the data directories that are offline on at least one shard.
async fn offline(shard: &Shard) -> BTreeSet<PathBuf> {
    let reports = shard.reports().await;
    let stores = reports.into_iter().flat_map(|report| report.stores);
    let offline = stores.filter(|store| store.offline.is_some());
    offline.map(|store| store.directory).collect()
}

/// Returns the requested partitions that exist, or all partitions if `topics` is `None`.
fn requested(shard: &Shard, topics: Option<&[Topic]>) -> Vec<(String, TopicPartition)> {
    let image = shard.image();
    let mut requested = Vec::new();
    let mut add = |topic: &controller::image::Topic, indexes: &mut dyn Iterator<Item = i32>| {
        let found = indexes.filter_map(|index| find_partition(topic, index).ok());
        requested.extend(found.map(|(id, _)| (topic.name.as_str().to_owned(), id)));
    };
    match topics {
        Some(topics) => {
            for wanted in topics {
                if let Some(topic) = image.topic_named(&wanted.topic) {
                    add(topic, &mut wanted.partitions.iter().copied());
                }
            }
        }
        None => {
            for topic in image.topics() {
                add(topic, &mut (0..).take(topic.partitions.len()));
            }
        }
    }
    requested
}

/// Returns the absolute path, by which clients identify a directory.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf())
}

/// Handles AlterReplicaLogDirs. Moving a replica is not supported: the request succeeds for a
/// partition that is already in the target directory, and fails with POLICY_VIOLATION otherwise.
///
/// If a partition is listed twice, the last directory wins.
pub(crate) async fn alter_replica_log_dirs(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: alter::Request = decode(request)?;
    let moves = match context.authorize(op::Alter, on::Cluster) {
        Ok(_) => moves(shard, &body, &offline(shard).await),
        Err(code) => {
            let topics = body.dirs.iter().flat_map(|dir| &dir.topics);
            let named = topics.flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|&index| (topic.name.clone(), index))
            });
            named.map(|partition| (partition, Err(code))).collect_map()
        }
    };
    let op = |it: &Move| {
        it.clone()
            .map(|(partition, _)| (partition, PartitionOp::Size))
    };
    let op_results = execute_all(shard, moves.values().map(op).collect()).await;
    let mut topics: BTreeMap<String, Vec<alter::PartitionResult>> = BTreeMap::new();
    for (((topic, partition_index), wanted), op_result) in moves.into_iter().zip(op_results) {
        let code = match (wanted, op_result) {
            (Err(code), _) | (Ok(_), Err(code)) => code,
            (Ok((_, to)), Ok(PartitionOpResult::Size { directory, .. })) if directory == to => {
                ErrorCode::None
            }
            (Ok(_), Ok(_)) => ErrorCode::PolicyViolation,
        };
        let error_code = code.code();
        topics
            .entry(topic)
            .or_default()
            .push(alter::PartitionResult {
                partition_index,
                error_code,
            });
    }
    let partitions = topics.values().flatten();
    let codes = outcome(partitions.map(|partition| partition.error_code));
    let results = topics
        .into_iter()
        .map(|(topic_name, partitions)| alter::TopicResult {
            topic_name,
            partitions,
        });
    let response = alter::Response {
        results: results.collect(),
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

/// A partition and its target directory, or the error that makes the move invalid.
type Move = Result<(TopicPartition, PathBuf), ErrorCode>;

/// Collects the requested moves by topic and partition. A directory error takes precedence over a
/// partition error.
fn moves(
    shard: &Shard,
    body: &alter::Request,
    offline: &BTreeSet<PathBuf>,
) -> BTreeMap<(String, i32), Move> {
    let image = shard.image();
    let mut moves = BTreeMap::new();
    for dir in &body.dirs {
        // Compare as strings: Kafka treats a path with a trailing slash as a different directory.
        let is_target = |own: &&PathBuf| absolute(own).as_os_str() == dir.path.as_str();
        let to = match shard.config.data_dirs.iter().find(is_target) {
            None => Err(ErrorCode::LogDirNotFound),
            Some(path) if offline.contains(path) => Err(ErrorCode::KafkaStorageError),
            Some(path) => Ok(path),
        };
        for topic in &dir.topics {
            let entry = image.topic_named(&topic.name);
            for &index in &topic.partitions {
                let wanted = to.and_then(|path| {
                    let entry = entry.ok_or(ErrorCode::UnknownTopicOrPartition)?;
                    Ok((find_partition(entry, index)?.0, path.clone()))
                });
                moves.insert((topic.name.clone(), index), wanted);
            }
        }
    }
    moves
}
