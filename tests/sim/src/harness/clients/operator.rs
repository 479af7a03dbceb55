//! An operator that changes configs, deletes records and adds partitions, and reads the results
//! back.

use std::rc::Rc;

use types::TopicId;
use wire::messages::{list_offsets, metadata};

use super::admin::Admin;
use super::topic::Topic;
use crate::harness::context::{error_name, is_transient};
use crate::harness::link::pause;
use crate::history::{Event, Mark};

/// The configs that the operator changes, each with values that do not disturb the workload.
const CONFIGS: &[(&str, &[&str])] = &[
    ("retention.ms", &["604800000", "700000000", "800000000"]),
    ("max.message.bytes", &["1048588", "1100000", "2000000"]),
    ("index.interval.bytes", &["1", "512", "4096", "100000"]),
    ("segment.bytes", &["1048576", "1500000", "4000000"]),
];

/// The node keys that change while the other work runs. No value may stop that work.
const NODE_KEYS: &[(&str, &[&str])] = &[
    (
        "log.cleaner.io.max.bytes.per.second",
        &["4000000", "1000000000"],
    ),
    (
        "log.scrubber.io.max.bytes.per.second",
        &["16000000", "1000000000"],
    ),
    ("max.connections", &["5000", "20000"]),
    ("connections.max", &["6000"]),
];

pub(crate) const PARTITIONS_MAX: i32 = 12;

/// Returns the keys in [`CONFIGS`].
pub(crate) fn config_keys() -> Vec<&'static str> {
    CONFIGS.iter().map(|(key, _)| *key).collect()
}

/// Operates on a topic until the run finishes or the topic is deleted.
pub(crate) async fn run(mut admin: Admin, topic: Rc<Topic>) {
    let mut partitions = topic.initial_partitions;
    loop {
        pause(&mut admin.rng, 5, 120).await;
        if admin.context.is_finishing() || topic.is_doomed() {
            return;
        }
        match admin.rng.between(1, 10) {
            1..=2 => change_config(&mut admin, &topic).await,
            3 => {
                change_config(&mut admin, &topic).await;
                let (key, values) = admin.rng.pick(NODE_KEYS);
                let value = admin.rng.pick(values);
                admin.set_broker_config(key, value).await;
            }
            4 => observe_configs(&mut admin, &topic.name, topic.id).await,
            5..=6 => {
                observe_topics(&mut admin).await;
            }
            7..=8 => delete_records(&mut admin, &topic).await,
            9 => {
                let partition = admin.rng.between(0, partitions.cast_unsigned().into());
                let partition = i32::try_from(partition).unwrap_or(0).min(partitions - 1);
                observe_ends(&mut admin, &topic, partition).await;
            }
            _ => partitions = grow(&mut admin, &topic, partitions).await,
        }
    }
}

async fn change_config(admin: &mut Admin, topic: &Topic) {
    let (key, values) = admin.rng.pick(CONFIGS);
    let value = admin.rng.pick(values);
    let event = |changed: bool| {
        let (topic, value) = (topic.id, value.to_owned());
        if changed {
            Event::ConfigChanged { topic, key, value }
        } else {
            Event::ConfigRequested { topic, key, value }
        }
    };
    admin.context.record_event(event(false));
    if admin.set_config(&topic.name, key, value).await {
        admin.context.record_event(event(true));
    }
}

/// Records the configs of an existing topic in the history.
pub(crate) async fn observe_configs(admin: &mut Admin, name: &str, topic: TopicId) {
    let requested_at = admin.context.mark();
    for (key, value) in admin.configs(name, &config_keys()).await {
        admin.context.record_event(Event::ConfigSeen {
            topic,
            requested_at,
            key,
            value,
        });
    }
}

/// Lists the topics and records them in the history.
pub(crate) async fn observe_topics(admin: &mut Admin) -> Vec<metadata::Topic> {
    let requested_at = admin.context.mark();
    let topics = admin.topics().await;
    let seen = topics.iter().map(|topic| {
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        (topic.topic_id, count)
    });
    admin.context.record_event(Event::TopicsSeen {
        requested_at,
        topics: seen.collect(),
    });
    topics
}

/// Records and returns a log's start offset and high watermark. Returns `None` if they are
/// unavailable.
pub(crate) async fn observe_ends(
    admin: &mut Admin,
    topic: &Topic,
    partition: i32,
) -> Option<(i64, i64)> {
    let requested_at = admin.context.mark();
    let log_start = end_of(admin, topic, partition, list_offsets::EARLIEST).await?;
    // Both requests are sent after the mark, so they can share it.
    let high_watermark = end_of(admin, topic, partition, list_offsets::LATEST).await?;
    record_ends(
        admin,
        topic,
        partition,
        requested_at,
        (log_start, high_watermark),
    );
    Some((log_start, high_watermark))
}

fn record_ends(admin: &Admin, topic: &Topic, partition: i32, requested_at: Mark, ends: (i64, i64)) {
    admin.context.record_event(Event::Ends {
        log: topic.log(partition),
        requested_at,
        log_start: ends.0,
        high_watermark: ends.1,
    });
}

async fn end_of(admin: &mut Admin, topic: &Topic, partition: i32, which: i64) -> Option<i64> {
    let request = list_offsets::Request {
        replica_id: -1,
        topics: vec![list_offsets::Topic {
            name: topic.name.clone(),
            partitions: vec![list_offsets::Partition {
                partition_index: partition,
                timestamp: which,
                ..list_offsets::Partition::default()
            }],
        }],
        ..list_offsets::Request::default()
    };
    let response = admin.call(&request).await;
    let result = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .next()?;
    if result.error_code == 0 {
        return Some(result.offset);
    }
    if !is_transient(result.error_code) && !topic.is_doomed() {
        let log = topic.log(partition);
        admin.context.unexpected(format!(
            "ListOffsets of {log}: {}",
            error_name(result.error_code)
        ));
    }
    None
}

async fn delete_records(admin: &mut Admin, topic: &Topic) {
    let last = (topic.initial_partitions - 1).cast_unsigned();
    let partition = admin.rng.between(0, last.into());
    let partition = i32::try_from(partition).unwrap_or(0);
    let Some((log_start, high_watermark)) = observe_ends(admin, topic, partition).await else {
        return;
    };
    let (lowest, highest) = (
        log_start.max(0).cast_unsigned(),
        high_watermark.max(0).cast_unsigned(),
    );
    if highest <= lowest || topic.is_doomed() {
        return;
    }
    let below = admin.rng.between(lowest, highest).cast_signed();
    let log = topic.log(partition);
    admin
        .context
        .record_event(Event::PrefixDeletionRequested { log, below });
    topic.delete_below(partition, below);
    if let Some(log_start) = admin.delete_below(topic, partition, below).await {
        admin
            .context
            .record_event(Event::PrefixDeleted { log, log_start });
    }
}

async fn grow(admin: &mut Admin, topic: &Topic, partitions: i32) -> i32 {
    let count = partitions + i32::try_from(admin.rng.between(1, 2)).unwrap_or(1);
    if count > PARTITIONS_MAX {
        return partitions;
    }
    let topic_id = topic.id;
    admin.context.record_event(Event::PartitionsRequested {
        topic: topic_id,
        count,
    });
    if !admin.grow(&topic.name, count).await {
        return partitions;
    }
    admin.context.record_event(Event::PartitionsAdded {
        topic: topic_id,
        count,
    });
    count
}
