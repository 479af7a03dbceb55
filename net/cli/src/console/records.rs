//! The console's record browser, which reads the newest records or starts at an offset or
//! timestamp.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use client::blocking::{Cluster, Consumer};
use client::consumer::{ConsumedRecord, ConsumerOptions, OutOfRange, Start};
use serde_json::{Value, json};
use types::{ByteCount, CollectMap, Monotonic, Offset, OffsetRange, TimestampMs};

use super::outcomes::Outcomes;
use crate::connect::{find_topic, partitions_of};
use crate::failure::Failure;
use crate::json_record::JsonRecord;
use crate::offsets::log_ends;
use crate::start_at;

/// The maximum bytes shown of a key, of a value, and of all headers of a record together.
const SHOWN_MAX: usize = 16 * 1024;

/// The maximum number of headers shown per record.
const HEADERS_MAX: usize = 100;

/// The fetch limit per response.
const FETCH_SIZE: ByteCount = ByteCount::mib(1);

/// The number of partitions read at a time. A broker that is short of memory serves a fetch this
/// small without queueing it behind fetches of many partitions.
const PARTITIONS_AT_ONCE: usize = 50;

/// Allows only one record query at a time. This bounds memory, because a batch is decompressed
/// whole.
static READ_LOCK: Mutex<()> = Mutex::new(());

/// The time limit for a query, because a topic may have few records in a large range of offsets.
const TIME_MAX: Duration = Duration::from_secs(4);

/// Paces the fetches while the broker downloads tiered records. It is short, because a fetch at the
/// end of one partition delays the next partition.
const FETCH_WAIT: Duration = Duration::from_millis(5);

/// The timeout of one poll for the next record.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// Reads up to `count` records of one partition, or of all of them together.
pub(super) fn read(
    mut cluster: Cluster,
    topic: &str,
    partition: Option<i32>,
    from: Option<&str>,
    count: usize,
) -> Result<Value, Failure> {
    let logs = logs(&mut cluster, topic, partition)?;
    let start = from.map(start_at::parse).transpose()?;
    let (_guard, mut consumer) = consumer(cluster);
    let deadline = consumer.cluster().now().after(TIME_MAX);
    let mut shown = BTreeMap::new();
    // The offsets before `logs[..].end` are unread, and `wanted` more records are needed of them.
    let (mut logs, mut window) = (logs, count);
    let mut wanted: BTreeMap<i32, usize> = logs.keys().map(|&index| (index, count)).collect_map();
    while !logs.is_empty() && consumer.cluster().now() <= deadline {
        let unread = logs
            .iter()
            .filter_map(|(&index, &log)| Some((index, start_in(log, start, window)?)));
        let unread: Vec<_> = unread.collect();
        scan(&mut consumer, (topic, &logs), &unread, deadline, |record| {
            wanted
                .entry(record.partition)
                .and_modify(|it| *it = it.saturating_sub(1));
            let record = Preview::of(record);
            shown.insert(record.order(), record);
            if shown.len() > count {
                shown.pop_first();
            }
            // The newest records are known only after all partitions have been read.
            start.is_none() || shown.len() < count
        })?;
        // Compaction and transaction markers leave offsets without records, so look further back.
        let earlier = unread.into_iter().filter_map(|(index, first)| match first {
            Start::At(end) if start.is_none() && wanted.get(&index) != Some(&0) => Some((
                index,
                OffsetRange {
                    end,
                    ..*logs.get(&index)?
                },
            )),
            _ => None,
        });
        logs = earlier.collect_map();
        window = window.saturating_mul(4);
    }
    if shown.is_empty() && consumer.cluster().now() > deadline {
        return Err(format!("no records of {topic} arrived within {TIME_MAX:?}").into());
    }
    documents(consumer.cluster(), shown.into_values().collect())
}

/// Converts records of one topic to JSON, with the state of their transactions.
pub(super) fn documents(cluster: &mut Cluster, records: Vec<Preview>) -> Result<Value, Failure> {
    let outcomes = Outcomes::of(cluster, records.iter().map(|it| &it.record));
    let documents = records.into_iter().map(|it| it.into_json(&outcomes));
    Ok(documents.collect::<Result<Value, _>>()?)
}

/// Returns the offsets of one partition, or of all partitions of a topic.
pub(super) fn logs(
    cluster: &mut Cluster,
    topic: &str,
    partition: Option<i32>,
) -> Result<BTreeMap<i32, OffsetRange>, Failure> {
    find_topic(cluster, topic)?;
    let mut keys = partitions_of(cluster, topic);
    keys.retain(|(_, index)| partition.is_none_or(|wanted| wanted == *index));
    if keys.is_empty() {
        return Err(format!("{topic} has no such partition").into());
    }
    log_ends(cluster, &keys)
}

/// Waits for other record queries to end, and returns a consumer with little memory.
pub(super) fn consumer(cluster: Cluster) -> (MutexGuard<'static, ()>, Consumer) {
    let guard = READ_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let options = ConsumerOptions {
        wait_max: FETCH_WAIT,
        fetch_size: FETCH_SIZE,
        buffer_max: FETCH_SIZE,
        headers_max: HEADERS_MAX,
        out_of_range: OutOfRange::Beginning,
        ..ConsumerOptions::default()
    };
    (guard, Consumer::new(cluster, options))
}

/// Passes the records from each start to the end in `logs` to `visit`, until that returns false or
/// the deadline passes. Returns whether all were visited.
pub(super) fn scan(
    consumer: &mut Consumer,
    (topic, logs): (&str, &BTreeMap<i32, OffsetRange>),
    starts: &[(i32, Start)],
    deadline: Monotonic,
    mut visit: impl FnMut(ConsumedRecord) -> bool,
) -> Result<bool, Failure> {
    for group in starts.chunks(PARTITIONS_AT_ONCE) {
        let mut reading = BTreeSet::new();
        for &(index, start) in group {
            consumer.assign(topic, index, start)?;
            reading.insert(index);
        }
        while !reading.is_empty() && !consumer.is_at_end() {
            if let Some(record) = consumer.next_record(POLL_TIMEOUT)? {
                let end = logs
                    .get(&record.partition)
                    .map_or(Offset::ZERO, |it| it.end);
                if record.offset.advance(1) >= end {
                    consumer.unassign(topic, record.partition);
                    reading.remove(&record.partition);
                }
                if record.offset < end && !visit(record) {
                    return Ok(false);
                }
            }
            if consumer.cluster().now() > deadline {
                return Ok(false);
            }
        }
        for index in reading {
            consumer.unassign(topic, index);
        }
    }
    Ok(true)
}

/// Returns the start position within a partition, or `None` if there is nothing to read.
pub(super) fn start_in(range: OffsetRange, start: Option<Start>, count: usize) -> Option<Start> {
    let newest = || {
        let before = i64::try_from(count)
            .ok()
            .and_then(|it| Offset::new(range.end.get() - it));
        Start::At(before.unwrap_or(range.start).max(range.start))
    };
    let start = match start {
        Some(Start::At(offset)) => Start::At(offset.clamp(range.start, range.end)),
        Some(start) => start,
        None => newest(),
    };
    (range.start < range.end && start != Start::At(range.end)).then_some(start)
}

/// A record truncated for display. Its bytes are copied, so it does not keep its batch in memory.
pub(super) struct Preview {
    record: ConsumedRecord,
    key_size: Option<usize>,
    value_size: Option<usize>,
    is_truncated: bool,
}

impl Preview {
    pub(super) fn of(mut record: ConsumedRecord) -> Self {
        let key_size = record.key.as_ref().map(Bytes::len);
        let value_size = record.value.as_ref().map(Bytes::len);
        // The consumer has dropped the headers above the limit.
        let mut is_truncated =
            key_size.max(value_size) > Some(SHOWN_MAX) || record.headers.len() >= HEADERS_MAX;
        for bytes in [&mut record.key, &mut record.value].into_iter().flatten() {
            *bytes = truncate(bytes, SHOWN_MAX);
        }
        let mut left = SHOWN_MAX;
        for (key, value) in &mut record.headers {
            for bytes in std::iter::once(key).chain(value) {
                is_truncated |= bytes.len() > left;
                *bytes = truncate(bytes, left);
                left -= bytes.len();
            }
        }
        Self {
            record,
            key_size,
            value_size,
            is_truncated,
        }
    }

    fn order(&self) -> (TimestampMs, i32, Offset) {
        (
            self.record.timestamp,
            self.record.partition,
            self.record.offset,
        )
    }

    fn into_json(self, outcomes: &Outcomes) -> Result<Value, serde_json::Error> {
        let mut document = serde_json::to_value(JsonRecord(&self.record))?;
        // A browser would round an offset above 2^53.
        document["offset_text"] = self.record.offset.to_string().into();
        document["key_bytes"] = json!(self.key_size);
        document["value_bytes"] = json!(self.value_size);
        document["truncated"] = self.is_truncated.into();
        document["transaction"] = json!(outcomes.state(&self.record));
        document["held_back"] = outcomes.is_held_back(&self.record).into();
        Ok(document)
    }
}

/// Copies at most `size_max` bytes. UTF-8 text is truncated at a character boundary.
fn truncate(bytes: &[u8], size_max: usize) -> Bytes {
    let text = std::str::from_utf8(bytes);
    let size = text.map_or(size_max, |text| text.floor_char_boundary(size_max));
    Bytes::copy_from_slice(bytes.get(..size).unwrap_or(bytes))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_preview_does_not_keep_its_batch_alive() {
        let batch = Bytes::from("é".repeat(SHOWN_MAX));
        let shown = Preview::of(ConsumedRecord {
            topic: "t".into(),
            partition: 0,
            offset: Offset::ZERO,
            leader_epoch: None,
            timestamp: TimestampMs(0),
            key: Some(batch.slice(..2)),
            value: Some(batch.clone()),
            headers: vec![(Bytes::from("h"), Some(batch.clone()))],
            transactional_producer: None,
        });
        assert!(batch.is_unique());
        let document = shown.into_json(&Outcomes::default()).unwrap();
        assert_eq!(document["value"], "é".repeat(SHOWN_MAX / 2));
        assert_eq!(document["value_bytes"], 2 * SHOWN_MAX);
        assert_eq!(
            document["headers"][0]["value"],
            "é".repeat(SHOWN_MAX / 2 - 1)
        );
    }
}
