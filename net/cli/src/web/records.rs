//! The console's record browser, which reads the newest records or starts at an offset or
//! timestamp.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use client::blocking::{Cluster, Consumer};
use client::consumer::{ConsumedRecord, ConsumerOptions, Start};
use serde_json::{Value, json};
use types::{ByteCount, Offset, OffsetRange, TimestampMs};

use crate::connect::{find_topic, partitions_of};
use crate::failure::Failure;
use crate::json_record::JsonRecord;
use crate::offsets::log_ends;
use crate::start_at;

/// The maximum bytes shown of a key, of a value, and of all headers of a record together.
const SHOWN_MAX: usize = 16 * 1024;

/// Reading stops once the records add up to this size.
const BYTES_MAX: usize = 8 << 20;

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
    find_topic(&mut cluster, topic)?;
    let mut keys = partitions_of(&cluster, topic);
    keys.retain(|(_, index)| partition.is_none_or(|wanted| wanted == *index));
    if keys.is_empty() {
        return Err(format!("{topic} has no such partition").into());
    }
    let ends = log_ends(&mut cluster, &keys)?;
    let start = from.map(start_at::parse).transpose()?;
    let _guard = READ_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let options = ConsumerOptions {
        wait_max: Duration::ZERO,
        fetch_size: FETCH_SIZE,
        buffer_max: FETCH_SIZE,
        headers_max: HEADERS_MAX,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(cluster, options);
    let unread = ends
        .iter()
        .filter_map(|(&index, &range)| Some((index, start_in(range, start, count)?)));
    let unread: Vec<_> = unread.collect();
    let deadline = consumer.cluster().now().after(TIME_MAX);
    let (mut shown, mut size) = (BTreeMap::new(), 0);
    // Without a start position, the newest records are known only after all partitions have been
    // read.
    let is_enough = |shown: usize| start.is_some() && shown == count;
    let mut groups = unread.chunks(PARTITIONS_AT_ONCE);
    let mut reading = BTreeSet::new();
    while !is_enough(shown.len()) && size < BYTES_MAX {
        if reading.is_empty() || consumer.is_at_end() {
            let is_in_time = consumer.cluster().now() <= deadline;
            let Some(group) = groups.next().filter(|_| is_in_time) else {
                break;
            };
            reading = assign(&mut consumer, topic, &reading, group)?;
        }
        let Some(record) = consumer.next_record(POLL_TIMEOUT)? else {
            if consumer.cluster().now() > deadline {
                break;
            }
            continue;
        };
        let end = ends
            .get(&record.partition)
            .map_or(Offset::ZERO, |it| it.end);
        if record.offset.advance(1) >= end {
            consumer.unassign(topic, record.partition);
            reading.remove(&record.partition);
        }
        let record = Preview::of(record);
        size += record.size();
        shown.insert(record.order(), record);
        if shown.len() > count {
            shown.pop_first();
        }
    }
    let documents: Result<Vec<Value>, _> = shown.into_values().map(Preview::into_json).collect();
    Ok(documents?.into())
}

/// Replaces the `former` assignment with `group`, and returns the new partition indexes.
fn assign(
    consumer: &mut Consumer,
    topic: &str,
    former: &BTreeSet<i32>,
    group: &[(i32, Start)],
) -> Result<BTreeSet<i32>, Failure> {
    for &index in former {
        consumer.unassign(topic, index);
    }
    for &(index, start) in group {
        consumer.assign(topic, index, start)?;
    }
    Ok(group.iter().map(|&(index, _)| index).collect())
}

/// Returns the start position within a partition, or `None` if there is nothing to read.
fn start_in(range: OffsetRange, start: Option<Start>, count: usize) -> Option<Start> {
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
struct Preview {
    record: ConsumedRecord,
    key_size: Option<usize>,
    value_size: Option<usize>,
}

impl Preview {
    fn of(mut record: ConsumedRecord) -> Self {
        let key_size = record.key.as_ref().map(Bytes::len);
        let value_size = record.value.as_ref().map(Bytes::len);
        for bytes in [&mut record.key, &mut record.value].into_iter().flatten() {
            *bytes = truncate(bytes, SHOWN_MAX);
        }
        let mut left = SHOWN_MAX;
        for (key, value) in &mut record.headers {
            for bytes in std::iter::once(key).chain(value) {
                *bytes = truncate(bytes, left);
                left -= bytes.len();
            }
        }
        Self {
            record,
            key_size,
            value_size,
        }
    }

    fn order(&self) -> (TimestampMs, i32, Offset) {
        (
            self.record.timestamp,
            self.record.partition,
            self.record.offset,
        )
    }

    /// Returns the size charged against [`BYTES_MAX`]. It is at least 1, so that a stream of empty
    /// records also reaches the limit.
    fn size(&self) -> usize {
        let headers = self.record.headers.iter();
        let headers = headers.map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len));
        1 + self.key_size.unwrap_or(0) + self.value_size.unwrap_or(0) + headers.sum::<usize>()
    }

    fn into_json(self) -> Result<Value, serde_json::Error> {
        let mut document = serde_json::to_value(JsonRecord(&self.record))?;
        document["key_bytes"] = json!(self.key_size);
        document["value_bytes"] = json!(self.value_size);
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
            timestamp: TimestampMs(0),
            key: Some(batch.slice(..2)),
            value: Some(batch.clone()),
            headers: vec![(Bytes::from("h"), Some(batch.clone()))],
        });
        assert!(batch.is_unique());
        let document = shown.into_json().unwrap();
        assert_eq!(document["value"], "é".repeat(SHOWN_MAX / 2));
        assert_eq!(document["value_bytes"], 2 * SHOWN_MAX);
        assert_eq!(
            document["headers"][0]["value"],
            "é".repeat(SHOWN_MAX / 2 - 1)
        );
    }
}
