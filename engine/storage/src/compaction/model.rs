//! Tests the compaction rules against a model, with random histories of keys, tombstones, codecs
//! and passes.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use record::{BatchBuilder, Batches, Compression, NewRecord, Producer, Records, decompress, stamp};
use types::{ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use super::keys::KeyMap;
use super::rules::Rules;
use super::work::{Cleaner, Mapper, Step, Walk};

const DELETE_RETENTION_MS: i64 = 100;

#[derive(Clone, Debug)]
enum Event {
    /// One of three producers appends a batch.
    Append {
        records: Vec<(u8, Option<u8>)>,
        compression: Compression,
        producer: i64,
    },
    /// A new leader epoch starts.
    NewEpoch,
    /// The active segment is rolled.
    Roll,
    /// After `later_ms`, all closed segments are compacted into one, using a key map of `slots`
    /// slots.
    Pass { later_ms: i64, slots: u64 },
}

fn event() -> impl Strategy<Value = Event> {
    let record = (0..5_u8, option::weighted(0.7, any::<u8>()));
    let append = (
        vec(record, 1..5),
        proptest::sample::select(&Compression::ALL),
        0..3_i64,
    );
    let append = append.prop_map(|(records, compression, producer)| Event::Append {
        records,
        compression,
        producer,
    });
    let pass = (0..80_i64, proptest::sample::select(vec![8_u64, 8, 1_000]));
    let pass = pass.prop_map(|(later_ms, slots)| Event::Pass { later_ms, slots });
    prop_oneof![6 => append, 1 => Just(Event::NewEpoch), 2 => Just(Event::Roll), 2 => pass]
}

/// A record as it was appended.
#[derive(Clone, Debug, PartialEq)]
struct Appended {
    offset: i64,
    timestamp: i64,
    key: u8,
    value: Option<u8>,
}

#[derive(Default)]
struct Log {
    segments: Vec<(i64, Vec<u8>)>,
    end: i64,
    epoch: i32,
    now: i64,
    sequences: BTreeMap<i64, i32>,
    clean: i64,
    /// Every record that was ever appended.
    history: Vec<Appended>,
    /// The time at which each tombstone was first compacted.
    first_seen: BTreeMap<i64, i64>,
    /// The start offset of each leader epoch, and the last offset of each producer.
    epoch_starts: BTreeMap<i32, i64>,
    last_of: BTreeMap<i64, i64>,
}

fn offset(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

impl Log {
    fn apply(&mut self, event: &Event) {
        match event {
            Event::Append {
                records,
                compression,
                producer,
            } => self.append(records, *compression, *producer),
            Event::NewEpoch => self.epoch += 1,
            Event::Roll => {
                if self.segments.last().is_some_and(|last| !last.1.is_empty()) {
                    self.segments.push((self.end, Vec::new()));
                }
            }
            Event::Pass { later_ms, slots } => {
                self.now += later_ms;
                if self.segments.len() > 1 {
                    self.pass(*slots);
                }
            }
        }
    }

    fn append(&mut self, records: &[(u8, Option<u8>)], compression: Compression, producer: i64) {
        let sequence = self.sequences.entry(producer).or_default();
        let mut builder = BatchBuilder::new(compression).with_producer(Producer {
            id: ProducerId(producer),
            epoch: ProducerEpoch(0),
            base_sequence: Sequence::new(*sequence).unwrap(),
        });
        *sequence += i32::try_from(records.len()).unwrap();
        self.epoch_starts.entry(self.epoch).or_insert(self.end);
        for &(key, value) in records {
            let value = value.map(|value| [value; 20]);
            let record = NewRecord {
                timestamp: TimestampMs(1_000 + self.now),
                key: Some(&[key]),
                value: value.as_ref().map(|value| &value[..]),
                headers: &[],
            };
            builder.push(&record).unwrap();
            self.history.push(Appended {
                offset: self.end + i64::from(builder.record_count()) - 1,
                timestamp: 1_000 + self.now,
                key,
                value: value.map(|value| value[0]),
            });
        }
        let mut bytes = builder.build().unwrap().to_vec();
        let epoch = LeaderEpoch::new(self.epoch).unwrap();
        stamp(&mut bytes, offset(self.end), epoch);
        self.end += i64::try_from(records.len()).unwrap();
        self.last_of.insert(producer, self.end - 1);
        if self.segments.is_empty() {
            self.segments.push((0, Vec::new()));
        }
        self.segments.last_mut().unwrap().1.extend(bytes);
    }

    /// Compacts all closed segments into one, as a pass does.
    fn pass(&mut self, slots: u64) {
        let active = self.segments.pop().unwrap();
        let closed = std::mem::take(&mut self.segments);
        let ends: Vec<i64> = closed
            .iter()
            .skip(1)
            .map(|it| it.0)
            .chain([active.0])
            .collect();
        let walk = |index: usize| {
            let (base, bytes) = &closed[index];
            let length = ByteCount::of(bytes).0;
            Walk::new(offset(*base), offset(ends[index]), length, true)
        };
        let mut keys = KeyMap::new([3, 4], ByteCount(slots * 24));
        let mut mapped = active.0;
        for index in (0..closed.len()).filter(|&index| ends[index] > self.clean) {
            let mut mapper = Mapper {
                keys,
                aborted: std::sync::Arc::default(),
                walk: walk(index),
                from: offset(self.clean),
                full_at: None,
            };
            in_pieces(&closed[index].1, |piece| {
                let step = mapper.take(piece);
                mapper.full_at.is_none().then_some(step)
            });
            keys = mapper.keys;
            if let Some(full_at) = mapper.full_at {
                mapped = full_at.get();
                break;
            }
        }
        let anchors = self.epoch_starts.values().chain(self.last_of.values());
        let mut anchors: Vec<Offset> = anchors.map(|&at| offset(at)).collect();
        anchors.sort_unstable();
        let rules = Rules {
            keys,
            mapped: offset(mapped),
            start: Offset::ZERO,
            tombstones_kept_from: None,
            tombstones_kept_below: Offset::ZERO,
            now: TimestampMs(self.now),
            horizon: TimestampMs(self.now + DELETE_RETENTION_MS),
            anchors,
            aborted: std::sync::Arc::default(),
            unfinished: std::collections::BTreeSet::new(),
        };
        let mut cleaner = Cleaner::new(rules, walk(0), 1);
        for index in 0..closed.len() {
            cleaner.walk = walk(index);
            cleaner.is_last = index + 1 == closed.len();
            in_pieces(&closed[index].1, |piece| Some(cleaner.take(piece)));
        }
        assert_eq!(cleaner.length, ByteCount::of(&cleaner.output).0);
        for record in self.history.iter().filter(|it| it.offset < mapped) {
            if record.value.is_none() {
                self.first_seen.entry(record.offset).or_insert(self.now);
            }
        }
        self.clean = mapped;
        self.segments = vec![(closed[0].0, cleaner.output), active];
        self.check_closed();
    }

    /// Checks the records that remain in the closed segments.
    fn check_closed(&self) {
        let (left, batches) = read(&self.segments[0].1);
        for record in &left {
            assert!(self.history.contains(record), "{record:?} was never sent");
        }
        let end = self.segments[1].0;
        for record in self.history.iter().filter(|it| it.offset < end) {
            let is_present = left.contains(record);
            let newer = |it: &&Appended| it.key == record.key && it.offset > record.offset;
            let is_replaced = self
                .history
                .iter()
                .filter(|it| it.offset < self.clean)
                .any(|it| newer(&it));
            let seen = self.first_seen.get(&record.offset);
            let is_due = seen.is_some_and(|seen| seen + DELETE_RETENTION_MS <= self.now);
            if is_replaced {
                assert!(
                    !is_present || record.offset >= self.clean,
                    "{record:?} was not removed"
                );
            } else if !is_due {
                assert!(is_present, "{record:?} is lost at {}", self.now);
            }
        }
        assert_eq!(batches.last().unwrap().next, end);
        assert!(batches.windows(2).all(|pair| pair[0].next <= pair[1].first));
        // The epochs and producer state that recovery derives from the batches are unchanged.
        for (&epoch, &start) in self.epoch_starts.iter().filter(|it| *it.1 < end) {
            let first = batches.iter().find(|batch| batch.epoch == epoch).unwrap();
            assert_eq!(first.first, start);
        }
        for (&producer, &last) in self.last_of.iter().filter(|it| *it.1 < end) {
            let of_it = batches.iter().rfind(|batch| batch.producer == producer);
            let batch = of_it.unwrap();
            let sequence = batch.sequence + i32::try_from(last - batch.first).unwrap();
            assert_eq!(
                (batch.next - 1, sequence + 1),
                (last, self.sequences[&producer])
            );
        }
    }
}

/// Splits a segment into pieces as a pass does, starting with a size that is too small for a batch.
fn in_pieces(segment: &[u8], mut work: impl FnMut(&[u8]) -> Option<Step>) {
    let (mut position, mut size) = (0, 150);
    while position < segment.len() {
        let end = segment.len().min(position + size);
        match work(&segment[position..end]) {
            Some(Step::Done(done)) => {
                position += usize::try_from(done).unwrap();
                size = 150;
            }
            Some(Step::Needs(needs)) => size = usize::try_from(needs).unwrap(),
            Some(damaged) => panic!("{damaged:?}"),
            None => return,
        }
    }
}

#[derive(Debug)]
struct Stored {
    first: i64,
    next: i64,
    epoch: i32,
    producer: i64,
    sequence: i32,
}

fn read(bytes: &[u8]) -> (Vec<Appended>, Vec<Stored>) {
    let (mut records, mut batches) = (Vec::new(), Vec::new());
    for batch in Batches::new(bytes) {
        let checked = record::check_stored(batch.unwrap()).unwrap();
        let body = decompress(&checked.batch(), ByteCount::mib(1)).unwrap();
        let producer = checked.producer().unwrap();
        batches.push(Stored {
            first: checked.base_offset().get(),
            next: checked.end_offset().get(),
            epoch: checked.header().leader_epoch().unwrap().get(),
            producer: producer.id.0,
            sequence: producer.base_sequence.get(),
        });
        let found = Records::new(checked.header(), &body).map(|record| {
            let record = record.unwrap();
            Appended {
                offset: record.offset.get(),
                timestamp: record.timestamp.0,
                key: record.key.unwrap()[0],
                value: record.value.map(|value| value[0]),
            }
        });
        records.extend(found);
    }
    (records, batches)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn the_last_record_of_each_key_keeps_its_offset(events in vec(event(), 1..40)) {
        let mut log = Log::default();
        for event in &events {
            log.apply(event);
        }
    }
}
