//! The header by which a consumer checks the records of producers in other processes.
//!
//! ```text
//! 0        8          16                   24        25         29
//! | stream | sequence | Unix time, in ns   | promise | checksum |
//! ```
//!
//! A stream is the records of one producer in one partition. The checksum covers the partition, the
//! key, the value, the other headers and the rest of the mark.

use std::collections::BTreeMap;
use std::time::Duration;

use record::{Batch, DECOMPRESSED_SIZE_MAX, Record, Records, TimestampType};

use super::ranges::Ranges;
use super::stamp::{CLOCK_SKEW_MS_MAX, may_replace_times};
use crate::tally::Volume;
use crate::topic::OffsetRange;
use crate::topic_configs::{Removal, UNPROVEN};
use crate::units;
use crate::verification::Verification;
use crate::workload::{Acks, Role, Workload};

pub(super) const NAME: &str = "riverrun-bench";
pub(super) const SIZE: usize = 29;
const PROMISE_AT: usize = 24;
const CHECKSUM_AT: usize = 25;

/// A record that arrives earlier than this before it was sent shows that two clocks differ.
const CLOCK_SKEW_MAX: Duration = Duration::from_millis(1);

/// The delivery that a producer's settings guarantee.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Promise {
    #[default]
    Nothing,
    AtLeastOnce,
    OnceInOrder,
}

impl Promise {
    const ALL: [Self; 3] = [Self::Nothing, Self::AtLeastOnce, Self::OnceInOrder];

    /// Returns `None` unless the workload's records need marks.
    pub(super) fn of(workload: &Workload) -> Option<Self> {
        (workload.role == Role::Producer).then_some(match workload.acks {
            Acks::None => Self::Nothing,
            _ if workload.idempotent => Self::OnceInOrder,
            _ => Self::AtLeastOnce,
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) stream: u64,
    pub(super) sequence: u64,
    /// The time since the Unix epoch at which the batch was ready to be sent.
    pub(super) sent: Duration,
    pub(super) promise: Promise,
}

impl Mark {
    /// `fields` are the key, the value, and the name and value of each other header.
    pub(super) fn encode<'a>(
        self,
        partition: i32,
        fields: impl Iterator<Item = Option<&'a [u8]>>,
    ) -> [u8; SIZE] {
        let nanos = u64::try_from(self.sent.as_nanos()).unwrap_or(u64::MAX);
        let words = [self.stream, self.sequence, nanos].map(u64::to_be_bytes);
        let mut bytes = [0; SIZE];
        bytes[..PROMISE_AT].copy_from_slice(words.as_flattened());
        bytes[PROMISE_AT] = self.promise as u8;
        let mut crc = crc32c::crc32c_append(partition.cast_unsigned(), &bytes[..CHECKSUM_AT]);
        for field in fields {
            let length = field.map_or(u64::MAX, |it| units::count(it.len()));
            crc = crc32c::crc32c_append(crc, &length.to_be_bytes());
            crc = crc32c::crc32c_append(crc, field.unwrap_or_default());
        }
        bytes[CHECKSUM_AT..].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// Returns `None` unless the record is as its producer has sent it to this partition.
    fn decode(record: &Record<'_>, partition: i32) -> Option<Self> {
        let bytes = record.headers.clone().last()?.value?;
        let word = |at: usize| Some(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        let mark = Self {
            stream: word(0)?,
            sequence: word(8).filter(|&it| it < u64::MAX)?,
            sent: Duration::from_nanos(word(16)?),
            promise: *Promise::ALL.get(usize::from(*bytes.get(PROMISE_AT)?))?,
        };
        let others = record.headers.clone().take(record.headers.len() - 1);
        let others = others.flat_map(|it| [Some(it.key), it.value]);
        let fields = [record.key, record.value].into_iter().chain(others);
        (mark.encode(partition, fields) == bytes).then_some(mark)
    }
}

/// The marked records that one consumer has read of one partition.
#[derive(Debug, Default)]
pub(super) struct MarkChecker {
    streams: BTreeMap<u64, SeenStream>,
    counts: Verification,
    /// Offsets without a record.
    gaps: u64,
    /// Records whose timestamp the broker has replaced with its own time.
    append_timed: u64,
    /// The highest offset that reading has reached.
    read_end: i64,
}

#[derive(Debug, Default)]
struct SeenStream {
    promise: Promise,
    /// The first sequence that was read. Lower ones may precede the consumer's start.
    first: u64,
    sequences: Ranges,
}

impl MarkChecker {
    /// Checks a batch that arrived at the Unix time `now`, and passes the age of each marked record
    /// to `on_record`. Returns the volume of those records.
    pub(super) fn read(
        &mut self,
        at: &OffsetRange,
        batch: &Batch<'_>,
        now: Duration,
        mut on_record: impl FnMut(Duration),
    ) -> Volume {
        let header = batch.header();
        let mut volume = Volume {
            batches: 1,
            bytes: units::count(batch.bytes().len()),
            ..Volume::default()
        };
        let from = at.start.max(self.read_end);
        let end = header
            .base_offset()
            .get()
            .saturating_add(i64::from(header.last_offset_delta()) + 1);
        self.read_end = end.max(from);
        let mut offsets = self.read_end.abs_diff(from);
        let body = record::decompress(batch, DECOMPRESSED_SIZE_MAX);
        let (Ok(()), Ok(body)) = (batch.check_crc(), body) else {
            self.counts.changed += u64::from(header.record_count().unsigned_abs());
            return volume;
        };
        let has_create_time = header.attributes().timestamp_type() == TimestampType::CreateTime;
        for record in Records::new(header, &body) {
            let Ok(record) = record else {
                self.counts.changed += 1;
                break;
            };
            if record.offset.get() < from {
                continue;
            }
            offsets = offsets.saturating_sub(1);
            let is_control = header.attributes().is_control();
            if !record.headers.clone().any(|it| it.key == NAME.as_bytes()) {
                self.counts.foreign += u64::from(!is_control);
                continue;
            }
            self.counts.checked += 1;
            volume.records += 1;
            volume.payload_bytes += units::count(record.value.map_or(0, <[u8]>::len));
            let Some(mark) = Mark::decode(&record, at.partition) else {
                self.counts.changed += 1;
                continue;
            };
            let millis = |it: Duration| i64::try_from(it.as_millis()).unwrap_or_default();
            let times = if has_create_time {
                millis(mark.sent)..=millis(mark.sent)
            } else {
                self.append_timed += 1;
                millis(mark.sent) - CLOCK_SKEW_MS_MAX..=millis(now) + CLOCK_SKEW_MS_MAX
            };
            self.counts.changed += u64::from(is_control || !times.contains(&record.timestamp.0));
            self.see(mark, now);
            on_record(now.saturating_sub(mark.sent));
        }
        self.gaps = self.gaps.saturating_add(offsets);
        volume
    }

    fn see(&mut self, mark: Mark, now: Duration) {
        if mark.sent > now + CLOCK_SKEW_MAX && self.counts.error.is_none() {
            let error =
                "records arrived before they were sent, so synchronize the machines' clocks";
            self.counts.error = Some(error.to_owned());
        }
        let stream = self
            .streams
            .entry(mark.stream)
            .or_insert_with(|| SeenStream {
                promise: mark.promise,
                first: mark.sequence,
                sequences: Ranges::default(),
            });
        let range = mark.sequence..mark.sequence + 1;
        if mark.promise == Promise::OnceInOrder && mark.sequence < stream.sequences.end() {
            match stream.sequences.within(range.clone()).next() {
                Some(_) => self.counts.repeated += 1,
                None => self.counts.reordered += 1,
            }
        }
        stream.sequences.insert(range);
    }

    /// `gaps` says whether the topic may have offsets without a record.
    pub(super) fn judge(&self, gaps: Removal, times: Option<TimestampType>) -> Verification {
        let mut it = self.counts.clone();
        let mut missing: u64 = 0;
        for stream in self.streams.values() {
            let end = stream.sequences.end();
            let seen: u64 = stream
                .sequences
                .within(stream.first..end)
                .map(|it| it.end - it.start)
                .sum();
            let count = match stream.promise {
                Promise::Nothing => &mut it.dropped,
                Promise::AtLeastOnce | Promise::OnceInOrder => &mut missing,
            };
            *count = count.saturating_add(end - stream.first - seen);
        }
        // A damaged record also leaves a gap in its stream.
        missing = missing.saturating_sub(it.changed).max(self.gaps);
        if gaps != Removal::Forbidden {
            it.unchecked = self.gaps;
        }
        if gaps == Removal::Unproven && self.gaps > 0 {
            it.error = Some(UNPROVEN.to_owned());
        }
        it.lost = missing - it.unchecked;
        if !may_replace_times(times, self.append_timed, it.checked) {
            it.changed = it.changed.max(self.append_timed);
        }
        it
    }
}
