//! Audits of a node: the final read of all logs, topics, configs and committed offsets, and a check
//! of the log directories.

use std::rc::Rc;

use types::ErrorCode;
use wire::messages::describe_log_dirs::{self, TopicResult};
use wire::messages::{fetch, list_offsets};

use super::admin::Admin;
use super::consumer::decode_records;
use super::offsets;
use super::operator::{observe_configs, observe_topics};
use crate::harness::context::{ClientContext, error_name, is_transient};
use crate::harness::link::pause;
use crate::harness::settings::FIRST_DIRECTORY;
use crate::history::{Event, LogName};
use crate::rng::Rng;

/// The most consecutive empty Fetch responses that are tolerated below the high watermark. They
/// take at most 10 s.
const EMPTY_MAX: u32 = 400;

/// The most ListOffsets retries while a new leader establishes its high watermark.
const ATTEMPTS_MAX: u32 = 500;

/// Reads all state into the history. All writers must have stopped.
pub(crate) async fn audit(context: Rc<ClientContext>, mut rng: Rng) {
    let mut admin = Admin::new(&context, rng.fork());
    context.record_event(Event::AuditBegan);
    for topic in observe_topics(&mut admin).await {
        let name = topic.name.unwrap_or_default();
        observe_configs(&mut admin, &name, topic.topic_id).await;
        for partition in topic.partitions {
            let log = LogName {
                topic: topic.topic_id,
                partition: partition.partition_index,
            };
            let size_max = rng.pick(&[10_000, 200_000, 3_000_000]);
            read_log(&mut admin, &name, log, size_max).await;
        }
    }
    offsets::observe_all(&context, &mut rng).await;
}

async fn read_log(admin: &mut Admin, topic: &str, log: LogName, size_max: i32) {
    let requested_at = admin.context.mark();
    let log_start = end_of(admin, topic, log, list_offsets::EARLIEST).await;
    let high_watermark = end_of(admin, topic, log, list_offsets::LATEST).await;
    let (Some(log_start), Some(high_watermark)) = (log_start, high_watermark) else {
        return;
    };
    admin.context.record_event(Event::Ends {
        log,
        requested_at,
        log_start,
        high_watermark,
    });
    let (mut next, mut empty) = (log_start, 0);
    while next < high_watermark && empty < EMPTY_MAX {
        let Some(end) = fetch_once(admin, topic, log, next, size_max).await else {
            return;
        };
        empty = if end == next { empty + 1 } else { 0 };
        next = end;
    }
}

/// Fetches once and returns the next offset to fetch.
async fn fetch_once(
    admin: &mut Admin,
    topic: &str,
    log: LogName,
    from: i64,
    size_max: i32,
) -> Option<i64> {
    let requested_at = admin.context.mark();
    let request = fetch::Request {
        max_wait_ms: 10,
        min_bytes: 1,
        max_bytes: size_max,
        topics: vec![fetch::Topic {
            topic: topic.to_owned(),
            topic_id: log.topic,
            partitions: vec![fetch::Partition {
                partition: log.partition,
                fetch_offset: from,
                partition_max_bytes: size_max,
                ..fetch::Partition::default()
            }],
        }],
        ..fetch::Request::default()
    };
    let response = admin.call(&request).await;
    let result = response
        .responses
        .into_iter()
        .flat_map(|it| it.partitions)
        .next();
    let Some(result) = result else {
        admin
            .context
            .unexpected(format!("{log} is missing from a Fetch response"));
        return None;
    };
    if admin.context.is_cluster() && admin.context.may_read_later(result.error_code) {
        // The preferred leader has taken over, or a segment is being repaired.
        admin.disconnect();
        pause(&mut admin.rng, 10, 20).await;
        return Some(from);
    }
    if result.error_code != 0 {
        let code = error_name(result.error_code);
        admin
            .context
            .unexpected(format!("an audit of {log} from {from}: {code}"));
        return None;
    }
    let records = decode_records(&result)
        .inspect_err(|what| admin.context.unexpected(format!("{log} returned {what}")))
        .ok()?;
    let next = records.last().map_or(from, |last| last.offset + 1);
    admin.context.record_event(Event::Read {
        log,
        requested_at,
        from,
        log_start: result.log_start_offset,
        high_watermark: result.high_watermark,
        records,
    });
    Some(next)
}

/// Sends ListOffsets. In a cluster, retries until a leader knows its high watermark.
async fn end_of(admin: &mut Admin, topic: &str, log: LogName, which: i64) -> Option<i64> {
    let mut result = offset_of(admin, topic, log, which).await?;
    for _ in 0..ATTEMPTS_MAX {
        if !admin.context.is_cluster() || !is_transient(result.error_code) {
            break;
        }
        admin.disconnect();
        pause(&mut admin.rng, 10, 20).await;
        result = offset_of(admin, topic, log, which).await?;
    }
    if result.error_code != 0 {
        let code = error_name(result.error_code);
        admin
            .context
            .unexpected(format!("ListOffsets of {log}: {code}"));
        return None;
    }
    Some(result.offset)
}

async fn offset_of(
    admin: &mut Admin,
    topic: &str,
    log: LogName,
    which: i64,
) -> Option<list_offsets::PartitionResponse> {
    let request = list_offsets::Request {
        replica_id: -1,
        topics: vec![list_offsets::Topic {
            name: topic.to_owned(),
            partitions: vec![list_offsets::Partition {
                partition_index: log.partition,
                timestamp: which,
                ..list_offsets::Partition::default()
            }],
        }],
        ..list_offsets::Request::default()
    };
    let response = admin.call(&request).await;
    let topics = response.topics.into_iter();
    topics.flat_map(|topic| topic.partitions).next()
}

/// Checks that the first log directory and all of its partitions stay online while the second one
/// fails.
pub(crate) async fn check_directories(context: Rc<ClientContext>, mut rng: Rng) {
    let mut admin = Admin::new(&context, rng.fork());
    let response = admin.call(&describe_log_dirs::Request::default()).await;
    let first = response
        .results
        .into_iter()
        .find(|dir| dir.log_dir == FIRST_DIRECTORY);
    let Some(first) = first else {
        context.unexpected(format!("{FIRST_DIRECTORY} is missing from DescribeLogDirs"));
        return;
    };
    if first.error_code != 0 {
        let code = error_name(first.error_code);
        context.unexpected(format!(
            "{FIRST_DIRECTORY} is affected by a failing directory: {code}"
        ));
    }
    for TopicResult {
        name: topic,
        partitions,
    } in first.topics
    {
        for partition in partitions {
            check_online(&mut admin, &topic, partition.partition_index).await;
        }
    }
}

async fn check_online(admin: &mut Admin, topic: &str, partition: i32) {
    let request = list_offsets::Request {
        replica_id: -1,
        topics: vec![list_offsets::Topic {
            name: topic.to_owned(),
            partitions: vec![list_offsets::Partition {
                partition_index: partition,
                timestamp: list_offsets::LATEST,
                ..list_offsets::Partition::default()
            }],
        }],
        ..list_offsets::Request::default()
    };
    let response = admin.call(&request).await;
    let mut results = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    // Other errors are possible, because the topic may have been deleted in the meantime.
    if results.any(|result| result.error_code == ErrorCode::KafkaStorageError.code()) {
        let what = format!("{topic}-{partition} is offline, but its directory is healthy");
        admin.context.unexpected(what);
    }
}
