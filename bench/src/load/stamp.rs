//! The stamp at the start of a batch's first value, which names the batch's flow and its number in
//! that flow. Each other record has the sequence that follows from its position. The stamp is also
//! the seed of the batch's random bytes, so no two batches have the same ones.
//!
//! Stamps are masked with a random number of the run. The records of other runs and of other
//! programs therefore decode to batches that were never sent.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use perf::statistics::Random;
use record::TimestampType;
use types::{Monotonic, TimestampMs};

use super::cluster::PartitionKey;
use crate::{clock, units};

/// The length of a key, in decimal digits.
pub(crate) const KEY_SIZE: usize = 8;

/// A record key in ASCII digits.
pub(crate) type Key = [u8; KEY_SIZE];

pub(crate) const WORD_SIZE: usize = size_of::<u64>();
pub(crate) const STAMP_SIZE_MAX: usize = 2 * WORD_SIZE;

/// The low bits of the first word number the batch, and the others the flow.
const BATCH_BITS: u32 = 40;
pub(crate) const FLOWS_MAX: usize = 1 << (u64::BITS - BATCH_BITS);

/// A broker's clock may differ from the generator's by this much.
pub(super) const CLOCK_SKEW_MS_MAX: i64 = 3_600_000;

/// The contents of the stamps of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    Numbered,
    NumberedAndTimed,
    /// Consumers need a time, and values have no room for both.
    Timed,
    /// All batches are the same, so that they need to be compressed only once.
    Constant,
    /// Values have no room for a stamp.
    Empty,
}

impl Layout {
    /// Returns the layout that numbers batches, if values have room for that.
    pub(crate) fn numbered(value_size: usize) -> Self {
        match value_size {
            ..WORD_SIZE => Self::Empty,
            _ => Self::Numbered,
        }
    }

    /// Like [`Self::numbered`], but with a time, which takes precedence.
    pub(crate) fn timed(value_size: usize) -> Self {
        match value_size {
            ..WORD_SIZE => Self::Empty,
            WORD_SIZE..STAMP_SIZE_MAX => Self::Timed,
            _ => Self::NumberedAndTimed,
        }
    }

    pub(crate) fn is_numbered(self) -> bool {
        matches!(self, Self::Numbered | Self::NumberedAndTimed)
    }
}

/// An encoded stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    words: [[u8; WORD_SIZE]; 2],
    size: usize,
}

impl Stamp {
    fn of(words: &[u64]) -> Self {
        Self {
            words: [0, 1].map(|at| words.get(at).map_or([0; _], |it| it.to_be_bytes())),
            size: words.len() * WORD_SIZE,
        }
    }

    pub(crate) fn seed(&self) -> u64 {
        Random(u64::from_be_bytes(self.words[0])).bits()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.words.as_flattened()[..self.size]
    }
}

/// A batch, by the index of its flow in the run and its own index in that flow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BatchId {
    pub(crate) flow: usize,
    pub(crate) batch: u64,
}

impl BatchId {
    /// Returns a number that no other batch of the run has.
    pub(crate) fn number(self) -> u64 {
        units::count(self.flow) << BATCH_BITS | self.batch
    }
}

/// A stamp of this run, and what it says.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decoded {
    pub(crate) stamp: Stamp,
    pub(crate) id: Option<BatchId>,
    pub(crate) time: Option<Monotonic>,
}

/// The destination and keys of the batches of one flow.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) partition: PartitionKey,
    /// The keys that map to the partition. Empty if records have no keys.
    keys: Arc<[Key]>,
    /// The number after the highest batch that has been stamped.
    stamped: AtomicU64,
}

impl Stream {
    pub(crate) fn new(partition: PartitionKey, keys: Arc<[Key]>) -> Self {
        Self {
            partition,
            keys,
            stamped: AtomicU64::new(0),
        }
    }

    pub(super) fn key_count(&self) -> u64 {
        units::count(self.keys.len())
    }

    pub(crate) fn stamped(&self) -> u64 {
        self.stamped.load(Ordering::Acquire)
    }
}

/// Writes and reads the stamps of a run. All of its threads share this.
#[derive(Debug)]
pub(crate) struct Stamps {
    pub(crate) layout: Layout,
    /// One for each flow.
    pub(crate) streams: Vec<Stream>,
    /// The distance between the first sequence numbers of consecutive batches.
    batch_records: u64,
    mask: u64,
    /// The Unix time at which the monotonic clock started.
    epoch: Duration,
    /// Set if all records have this timestamp, instead of the time at which they were sent.
    pub(crate) timestamp: Option<TimestampMs>,
}

impl Stamps {
    pub(crate) fn new(layout: Layout, streams: Vec<Stream>, batch_records: u64) -> Self {
        let started = clock::wall().0.unsigned_abs() ^ u64::from(std::process::id()) << 42;
        Self {
            layout,
            streams,
            batch_records,
            mask: Random(Random(started).bits() ^ nanos(clock::now())).bits(),
            epoch: clock::unix_time().saturating_sub(clock::now().since_start()),
            timestamp: None,
        }
    }

    pub(crate) fn unix_time(&self, time: Monotonic) -> Duration {
        self.epoch + time.since_start()
    }

    /// Returns the timestamp of a batch that was ready at `time`. Resending does not change it.
    pub(crate) fn timestamp_of(&self, time: Monotonic) -> TimestampMs {
        self.timestamp.unwrap_or_else(|| self.wall(time))
    }

    /// Returns whether the run can have given this timestamp to the stamp's batch.
    pub(crate) fn is_create_time(&self, stamp: &Decoded, timestamp: TimestampMs) -> bool {
        let earliest = self.timestamp_of(stamp.time.unwrap_or(Monotonic::ZERO));
        let latest = self.timestamp_of(stamp.time.unwrap_or_else(clock::now));
        (earliest.0..=latest.0).contains(&timestamp.0)
    }

    /// Returns whether a broker can have appended a batch of the run at this time.
    pub(crate) fn is_append_time(&self, timestamp: TimestampMs) -> bool {
        let earliest = self.wall(Monotonic::ZERO).0 - CLOCK_SKEW_MS_MAX;
        (earliest..=clock::wall().0 + CLOCK_SKEW_MS_MAX).contains(&timestamp.0)
    }

    fn wall(&self, time: Monotonic) -> TimestampMs {
        TimestampMs(i64::try_from(self.unix_time(time).as_millis()).unwrap_or(i64::MAX))
    }

    /// Returns a number that tells a flow from those of all runs.
    pub(crate) fn stream_id(&self, flow: usize) -> u64 {
        self.mask ^ units::count(flow)
    }

    /// Returns the stamp of a batch that is about to be sent.
    pub(crate) fn encode(&self, id: BatchId, ready_at: Monotonic) -> Decoded {
        let stamped = &self.streams[id.flow].stamped;
        stamped.fetch_max(id.batch + 1, Ordering::Release);
        let number = id.number() ^ self.mask;
        let time = nanos(ready_at);
        let stamp = match self.layout {
            Layout::Numbered => Stamp::of(&[number]),
            // A change of the time then makes the number invalid.
            Layout::NumberedAndTimed => Stamp::of(&[number ^ Random(time).bits(), time]),
            Layout::Timed => Stamp::of(&[time ^ self.mask]),
            Layout::Constant => Stamp::of(&[self.mask]),
            Layout::Empty => Stamp::default(),
        };
        Decoded {
            stamp,
            id: Some(id),
            time: Some(ready_at),
        }
    }

    /// Returns `None` unless the value starts with a stamp that this run has sent to `partition`.
    pub(crate) fn decode(&self, value: &[u8], partition: PartitionKey) -> Option<Decoded> {
        let was_sent_there = |id: BatchId| self.streams[id.flow].partition == partition;
        self.decode_any(value)
            .filter(|it| it.id.is_none_or(was_sent_there))
    }

    /// Returns whether the value starts with the number of a batch of this run, in any partition.
    pub(crate) fn is_numbered(&self, value: &[u8]) -> bool {
        self.decode_any(value).is_some_and(|it| it.id.is_some())
    }

    fn decode_any(&self, value: &[u8]) -> Option<Decoded> {
        let word = |at: usize| Some(u64::from_be_bytes(*value.get(at..)?.first_chunk()?));
        let time = |nanos| Monotonic::from_start(Duration::from_nanos(nanos));
        let (stamp, id, time) = match self.layout {
            Layout::Numbered => {
                let id = self.find(word(0)?)?;
                (Stamp::of(&[word(0)?]), Some(id), None)
            }
            Layout::NumberedAndTimed => {
                let words = [word(0)?, word(WORD_SIZE)?];
                let id = self.find(words[0] ^ Random(words[1]).bits())?;
                (Stamp::of(&words), Some(id), Some(time(words[1])))
            }
            Layout::Timed => {
                // The values of other programs decode to times in the far future.
                let limit = clock::now();
                let time = Some(time(word(0)? ^ self.mask)).filter(|it| *it <= limit)?;
                (Stamp::of(&[word(0)?]), None, Some(time))
            }
            Layout::Constant if word(0)? == self.mask => (Stamp::of(&[self.mask]), None, None),
            Layout::Constant => return None,
            Layout::Empty => (Stamp::default(), None, None),
        };
        Some(Decoded { stamp, id, time })
    }

    fn find(&self, word: u64) -> Option<BatchId> {
        let number = word ^ self.mask;
        let flow = usize::try_from(number >> BATCH_BITS).ok()?;
        let (stream, batch) = (self.streams.get(flow)?, number & ((1 << BATCH_BITS) - 1));
        (batch < stream.stamped()).then_some(BatchId { flow, batch })
    }

    /// Returns the sequence numbers of the given records of a batch.
    pub(crate) fn sequences(&self, batch: u64, records: Range<u64>) -> Range<u64> {
        let first = batch * self.batch_records;
        first + records.start..first + records.end
    }

    /// Returns the keys of a batch's records, starting at the record with the index `first`.
    pub(crate) fn keys(&self, id: BatchId, first: u64) -> impl Iterator<Item = &Key> {
        let keys = &self.streams[id.flow].keys;
        let skipped = (id.batch * self.batch_records + first) % units::count(keys.len().max(1));
        let rest = &keys[usize::try_from(skipped).expect("it is less than a length")..];
        rest.iter().chain(keys.iter().cycle())
    }
}

/// Returns whether a broker had the right to replace the timestamps of some of the checked records.
/// If the topic's type is unknown, it must have replaced all of them.
pub(super) fn may_replace_times(kind: Option<TimestampType>, replaced: u64, checked: u64) -> bool {
    kind.map_or(replaced >= checked, |it| it == TimestampType::LogAppendTime)
}

fn nanos(at: Monotonic) -> u64 {
    u64::try_from(at.since_start().as_nanos()).unwrap_or(u64::MAX)
}
