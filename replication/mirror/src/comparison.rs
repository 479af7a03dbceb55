//! Compares the committed records of a partition with those of its copy, without I/O.
//!
//! Both logs are read side by side. Records at the same offset must be equal, and without
//! compaction every record must be on both sides.
//!
//! Each cluster compacts at its own pace, so in a compacted topic only the latest state of each key
//! must agree. A key whose last record is on one side only is a *suspect*. If there are suspects,
//! both logs are read again, up to their current ends, to find each suspect's last record on each
//! side. A record that was written after the compared range clears its key, because it may already
//! have replaced the earlier ones.
//!
//! At most `keys_max` suspects are kept, as hashes. Beyond that, the largest hashes are left for
//! another round over the logs. Like any consumer, a round must take less time than
//! `delete.retention.ms`.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hasher as _};
use std::mem;

use client::RecordsFault;
use client::consumer::{ConsumedRecord, Fetched};
use types::{Offset, OffsetRange};
use wire::messages::fetch;

use super::machine::Side;

impl Side {
    pub const BOTH: [Self; 2] = [Self::Source, Self::Target];

    fn other(self) -> Self {
        match self {
            Self::Source => Self::Target,
            Self::Target => Self::Source,
        }
    }
}

/// The reason that a copy cannot be trusted.
#[derive(Debug, thiserror::Error)]
pub enum Difference {
    #[error("the records at offset {offset} have different {field}")]
    Unequal { offset: Offset, field: &'static str },
    #[error("only {side} has a committed record at offset {offset}")]
    OneSided { side: Side, offset: Offset },
    #[error("{side} still has the record at offset {offset}, but {} has no value for its key", side.other())]
    Deleted { side: Side, offset: Offset },
    #[error("{side} cannot be read from offset {offset}")]
    Unreadable {
        side: Side,
        offset: i64,
        #[source]
        fault: RecordsFault,
    },
}

/// The comparison of one partition. The caller alternates between [`Self::advance`] and fetching
/// what is [`Self::wanted`]. It holds at most one response of each side.
#[derive(Debug)]
pub struct Comparison {
    range: OffsetRange,
    is_compacted: bool,
    keys_max: usize,
    /// The smallest key hash of this round.
    hash_first: u64,
    /// The smallest key hash that is left for the next round, if there is one.
    hash_next: Option<u64>,
    /// The offset of each suspect's value on each side, which the second reading fills in.
    suspects: BTreeMap<u64, [Option<Offset>; 2]>,
    is_second_reading: bool,
    readers: [Reader; 2],
    equal: u64,
}

impl Comparison {
    /// Starts to compare a range that is stable on both sides.
    pub fn new(range: OffsetRange, is_compacted: bool, keys_max: usize) -> Self {
        Self {
            range,
            is_compacted,
            keys_max: keys_max.max(1),
            hash_first: 0,
            hash_next: None,
            suspects: BTreeMap::new(),
            is_second_reading: false,
            readers: Reader::both(range.start, range.end.get()),
            equal: 0,
        }
    }

    /// Returns the number of records that were found on both sides.
    pub fn equal(&self) -> u64 {
        self.equal
    }

    /// Returns the number of offsets that have not been fetched from the source even once.
    pub fn offsets_left(&self) -> u64 {
        if self.is_second_reading || self.hash_first > 0 {
            return 0;
        }
        let next = self.readers[Side::Source as usize].next;
        u64::try_from(self.range.end.get().saturating_sub(next)).unwrap_or(0)
    }

    /// Returns whether there were more than `keys_max` suspects, which costs further rounds.
    pub fn has_overflowed(&self) -> bool {
        self.hash_first > 0 || self.hash_next.is_some()
    }

    /// Returns the offset to fetch from a side with `read_committed`, if it needs more records.
    pub fn wanted(&self, side: Side) -> Option<Offset> {
        let reader = &self.readers[side as usize];
        Offset::new(reader.next).filter(|_| reader.is_waiting())
    }

    /// Takes the response to the fetch that was [`Self::wanted`], which must have no error code.
    /// Returns whether it had a whole batch.
    pub fn handle_fetch(
        &mut self,
        side: Side,
        response: fetch::PartitionResponse,
    ) -> Result<bool, Difference> {
        let reader = &mut self.readers[side as usize];
        if self.is_second_reading {
            reader.end = response.last_stable_offset.max(self.range.end.get());
        }
        let offset = reader.next;
        let accepted = reader.accept(response);
        accepted.map_err(|fault| Difference::Unreadable {
            side,
            offset,
            fault,
        })
    }

    /// Leaves out the records below a log start that has moved during the comparison.
    pub fn skip_to(&mut self, start: Offset) {
        self.range.start = self.range.start.max(start);
        for reader in &mut self.readers {
            reader.next = reader.next.max(start.get());
        }
    }

    /// Compares what has been fetched, and returns whether the comparison is complete.
    pub fn advance(&mut self) -> Result<bool, Difference> {
        loop {
            if !self.is_second_reading {
                if !self.merge()? {
                    return Ok(false);
                }
                self.is_second_reading = true;
                self.readers = Reader::both(self.range.start, i64::MAX);
            }
            if !self.trace_suspects()? {
                return Ok(false);
            }
            self.judge_suspects()?;
            let Some(hash) = self.hash_next.take() else {
                return Ok(true);
            };
            (self.hash_first, self.is_second_reading) = (hash, false);
            self.readers = Reader::both(self.range.start, self.range.end.get());
        }
    }

    /// Reads both sides in offset order, and returns whether they have reached the end.
    fn merge(&mut self) -> Result<bool, Difference> {
        loop {
            let heads = [self.head(Side::Source)?, self.head(Side::Target)?];
            if self.readers.iter().any(Reader::is_waiting) {
                return Ok(false);
            }
            let Some(offset) = heads.into_iter().flatten().min() else {
                return Ok(true);
            };
            let take = |reader: &mut Reader| reader.records.pop_front_if(|it| it.offset == offset);
            match self.readers.each_mut().map(take) {
                [Some(source), Some(copy)] => self.on_both_sides(&source, &copy)?,
                [Some(record), None] => self.on_one_side(Side::Source, &record)?,
                [None, Some(record)] => self.on_one_side(Side::Target, &record)?,
                [None, None] => unreachable!("the offset is that of a head"),
            }
        }
    }

    fn on_both_sides(
        &mut self,
        source: &ConsumedRecord,
        copy: &ConsumedRecord,
    ) -> Result<(), Difference> {
        let fields = [
            ("keys", source.key == copy.key),
            ("values", source.value == copy.value),
            ("headers", source.headers == copy.headers),
            ("timestamps", source.timestamp == copy.timestamp),
        ];
        if let Some((field, _)) = fields.into_iter().find(|(_, is_equal)| !is_equal) {
            let offset = source.offset;
            return Err(Difference::Unequal { offset, field });
        }
        self.equal += u64::from(self.hash_first == 0);
        if !self.suspects.is_empty()
            && let Some(hash) = key_hash(source)
        {
            self.suspects.remove(&hash);
        }
        Ok(())
    }

    fn on_one_side(&mut self, side: Side, record: &ConsumedRecord) -> Result<(), Difference> {
        if !self.is_compacted {
            let offset = record.offset;
            return Err(Difference::OneSided { side, offset });
        }
        let is_in_round =
            |hash: &u64| *hash >= self.hash_first && self.hash_next.is_none_or(|it| *hash < it);
        // Compaction drops a record without a key, so such a record is no suspect.
        if let Some(hash) = key_hash(record).filter(is_in_round) {
            self.suspects.insert(hash, [None; 2]);
            if self.suspects.len() > self.keys_max {
                self.hash_next = self.suspects.pop_last().map(|(hash, _)| hash);
            }
        }
        Ok(())
    }

    /// Notes the latest value of each suspect, and returns whether all of them are known.
    fn trace_suspects(&mut self) -> Result<bool, Difference> {
        for side in Side::BOTH {
            while !self.suspects.is_empty()
                && self.head(side)?.is_some()
                && let Some(record) = self.readers[side as usize].records.pop_front()
            {
                let Some(hash) = key_hash(&record) else {
                    continue;
                };
                if record.offset >= self.range.end {
                    self.suspects.remove(&hash);
                } else if let Some(values) = self.suspects.get_mut(&hash) {
                    values[side as usize] = record.value.map(|_| record.offset);
                }
            }
        }
        Ok(self.suspects.is_empty() || !self.readers.iter().any(Reader::is_waiting))
    }

    fn judge_suspects(&mut self) -> Result<(), Difference> {
        for values in mem::take(&mut self.suspects).into_values() {
            let [source, copy] = values.map(|it| it.filter(|&offset| offset >= self.range.start));
            let side = if source > copy {
                Side::Source
            } else {
                Side::Target
            };
            match (source.min(copy), source.max(copy)) {
                (None, Some(offset)) => return Err(Difference::Deleted { side, offset }),
                (Some(earlier), Some(offset)) if earlier != offset => {
                    return Err(Difference::OneSided { side, offset });
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn head(&mut self, side: Side) -> Result<Option<Offset>, Difference> {
        let reader = &mut self.readers[side as usize];
        let offset = reader
            .fetched
            .as_ref()
            .map_or(reader.next, Fetched::position);
        let head = reader.head(self.range.start);
        head.map_err(|fault| Difference::Unreadable {
            side,
            offset,
            fault,
        })
    }
}

fn key_hash(record: &ConsumedRecord) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    hasher.write(record.key.as_ref()?);
    Some(hasher.finish())
}

/// The committed records of one side, in offset order.
#[derive(Debug)]
struct Reader {
    /// The offset after the batches that have been fetched.
    next: i64,
    end: i64,
    fetched: Option<Fetched>,
    records: VecDeque<ConsumedRecord>,
}

impl Reader {
    fn both(start: Offset, end: i64) -> [Self; 2] {
        Side::BOTH.map(|_| Self {
            next: start.get(),
            end,
            fetched: None,
            records: VecDeque::new(),
        })
    }

    fn is_waiting(&self) -> bool {
        self.records.is_empty() && self.fetched.is_none() && self.next < self.end
    }

    fn accept(&mut self, response: fetch::PartitionResponse) -> Result<bool, RecordsFault> {
        let Some(end) = Fetched::end(response.records.as_deref().unwrap_or_default())? else {
            return Ok(false);
        };
        if end <= self.next {
            return Err(RecordsFault::NoProgress { end });
        }
        self.fetched = Some(Fetched::unassigned(self.next, response));
        self.next = end;
        Ok(true)
    }

    /// Brings the first record from `start` on to the front, and returns its offset. Returns `None`
    /// at the end, and when the fetched records have run out.
    fn head(&mut self, start: Offset) -> Result<Option<Offset>, RecordsFault> {
        loop {
            match (self.records.front().map(|it| it.offset), &mut self.fetched) {
                (Some(offset), _) if offset < start => drop(self.records.pop_front()),
                (Some(offset), _) if offset.get() < self.end => return Ok(Some(offset)),
                (Some(_), _) | (None, None) => {
                    self.records.clear();
                    self.fetched = None;
                    return Ok(None);
                }
                (None, Some(fetched)) => match fetched.next_records(usize::MAX)? {
                    Some(records) => self.records = records,
                    None => self.fetched = None,
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use record::{BatchBuilder, Compression, NewRecord, stamp};
    use types::{LeaderEpoch, TimestampMs};

    use super::*;

    /// The offset of the first record that was written after a comparison began.
    const END: u32 = 100;

    fn offset(number: u32) -> Offset {
        Offset::ZERO.advance(number)
    }

    /// Builds a batch for each word `OFFSET:KEY=VALUE`. A word without a value is a tombstone. A
    /// last record before [`END`] is added.
    fn log(words: &str) -> Vec<(Offset, Vec<u8>)> {
        let batch = |word: &str| {
            let (number, rest) = word.split_once(':').unwrap();
            let (key, value) = (rest.split_once('=')).map_or((rest, None), |it| (it.0, Some(it.1)));
            let mut builder = BatchBuilder::new(Compression::None);
            let record = NewRecord {
                timestamp: TimestampMs(1),
                key: Some(key.as_bytes()),
                value: value.map(str::as_bytes),
                headers: &[],
            };
            builder.push(&record).unwrap();
            let mut bytes = builder.build().unwrap().to_vec();
            let offset = offset(number.parse().unwrap());
            stamp(&mut bytes, offset, LeaderEpoch::ZERO);
            (offset, bytes)
        };
        let words = words.split_whitespace().chain(["99:last=1"]);
        let mut batches: Vec<_> = words.map(batch).collect();
        batches.sort();
        batches
    }

    /// Serves the source two batches at a time and the copy three, so that they are out of step.
    fn serve(comparison: &mut Comparison, side: Side, log: &[(Offset, Vec<u8>)]) {
        let Some(from) = comparison.wanted(side) else {
            return;
        };
        let batches = log.iter().filter(|it| it.0 >= from).take(2 + side as usize);
        let bytes: Vec<u8> = batches.flat_map(|it| it.1.clone()).collect();
        let response = fetch::PartitionResponse {
            last_stable_offset: log.last().unwrap().0.get() + 1,
            records: Some(bytes.into()),
            ..Default::default()
        };
        assert!(comparison.handle_fetch(side, response).unwrap());
    }

    fn begin(is_compacted: bool, keys_max: usize) -> Comparison {
        let (start, end) = (Offset::ZERO, offset(END));
        Comparison::new(OffsetRange { start, end }, is_compacted, keys_max)
    }

    fn finish(comparison: &mut Comparison, source: &str, copy: &str) -> Result<u64, String> {
        let logs = [log(source), log(copy)];
        while !comparison.advance().map_err(|it| it.to_string())? {
            assert!(Side::BOTH.iter().any(|&it| comparison.wanted(it).is_some()));
            for side in Side::BOTH {
                serve(comparison, side, &logs[side as usize]);
                assert!(comparison.suspects.len() <= comparison.keys_max);
            }
        }
        Ok(comparison.equal())
    }

    #[test]
    fn without_compaction_every_record_must_be_on_both_sides() {
        let source = "0:a=1 1:a=2 5:b";
        for (copy, want) in [
            ("0:a=1 1:a=2 5:b", Ok(4)),
            ("0:a=1 1:a=2 5:b 100:later=1", Ok(4)),
            (
                "1:a=2 5:b",
                Err("only the source has a committed record at offset 0"),
            ),
            (
                "0:a=1 1:a=2 4:b",
                Err("only the target has a committed record at offset 4"),
            ),
            (
                "0:a=1 1:c=2 5:b",
                Err("the records at offset 1 have different keys"),
            ),
            (
                "0:a=1 1:a=2 5:b=",
                Err("the records at offset 5 have different values"),
            ),
        ] {
            let got = finish(&mut begin(false, 10), source, copy);
            assert_eq!(got, want.map_err(str::to_owned), "{copy}");
        }
    }

    #[test]
    fn either_side_may_be_compacted_further() {
        for (one, other) in [
            ("0:a=1 1:b=1 2:a=2", "1:b=1 2:a=2"),
            ("0:a=1 1:a 2:b=1", "1:a 2:b=1"),
            ("0:a=1 1:a 2:b=1", "2:b=1"),
            ("0:a=1 1:b=1", "1:b=1 100:c=1 101:c=2 102:c=3 103:a=2"),
        ] {
            finish(&mut begin(true, 10), one, other).unwrap();
            finish(&mut begin(true, 10), other, one).unwrap();
        }
    }

    #[test]
    fn a_compacted_key_must_have_the_same_latest_value() {
        let deleted = "the target still has the record at offset 0, but the source has no value";
        for (source, copy, want) in [
            ("1:b=1", "0:a=1 1:b=1", deleted),
            ("0:a=1 1:a", "0:a=1", deleted),
            ("1:a 100:b=1", "0:a=1", deleted),
            ("0:a=1", "", "the source still has the record at offset 0"),
            (
                "0:a=1 1:a=2",
                "0:a=1",
                "only the source has a committed record at offset 1",
            ),
            (
                "0:a=1 1:a=2",
                "0:a=3 1:a=2",
                "offset 0 have different values",
            ),
        ] {
            let got = finish(&mut begin(true, 10), source, copy).unwrap_err();
            assert!(got.contains(want), "{source} and {copy}: {got}");
        }
    }

    #[test]
    fn suspects_beyond_the_limit_are_judged_in_later_rounds() {
        let words = |word: &dyn Fn(u32) -> String| (0..20).map(word).collect::<String>();
        let values = words(&|key| format!("{key}:{key}=1 "));
        let tombstones =
            |but| words(&|key| format!("{}:{} ", 50 + key, key + u32::from(key == but) * 30));
        let mut comparison = begin(true, 3);
        assert_eq!(
            finish(&mut comparison, "", &(tombstones(END) + &values)),
            Ok(1)
        );
        assert!(comparison.has_overflowed());
        for kept in 0..20 {
            let got = finish(&mut begin(true, 3), "", &(tombstones(kept) + &values)).unwrap_err();
            assert!(got.contains(&format!("offset {kept},")), "{got}");
        }
    }

    #[test]
    fn records_that_one_side_trims_during_the_comparison_are_left_out() {
        let copy = "0:a=1 1:b=1 2:c=1 3:d=1";
        let mut comparison = begin(false, 10);
        serve(&mut comparison, Side::Target, &log(copy));
        assert!(!comparison.advance().unwrap());
        comparison.skip_to(offset(2));
        assert_eq!(finish(&mut comparison, "2:c=1 3:d=1", copy), Ok(3));
    }

    #[test]
    fn a_damaged_batch_is_a_difference() {
        let mut batches = log("0:a=1");
        *batches[0].1.last_mut().unwrap() ^= 1;
        let mut comparison = begin(false, 10);
        serve(&mut comparison, Side::Target, &batches);
        let got = comparison.advance().unwrap_err().to_string();
        assert_eq!(got, "the target cannot be read from offset 0");
    }
}
