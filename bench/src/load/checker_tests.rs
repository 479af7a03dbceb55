//! Checks logs that a broker has rearranged in permitted and in forbidden ways.

use std::sync::Arc;

use record::{Batch, BatchBuilder, Compression, NewRecord, Records};
use types::{Monotonic, TimestampMs};

use super::checker::{Checker, Circumstances, Expected, FlowLog};
use super::compaction::Acknowledged;
use super::payload::Payload;
use super::shape::RecordShape;
use super::stamp::{BatchId, Layout, Stamps, Stream};
use super::template::{BatchTemplate, Contents, Sequenced};
use crate::topic_configs::Removal;
use crate::verification::Verification;
use crate::workload::Lines;

type Pair = (Option<Vec<u8>>, Vec<u8>);

/// One flow that has sent three batches of four records.
struct Sent {
    stamps: Stamps,
    template: BatchTemplate,
    records: Vec<Pair>,
    log: FlowLog,
}

impl Sent {
    fn new(layout: Layout, value_size: usize, keyed: bool) -> Self {
        let payload = Payload::Random {
            ratio: 1.0,
            pool: 0,
        };
        let mut shape = RecordShape::plain(payload, value_size);
        shape.keyed = keyed;
        Self::of(layout, shape)
    }

    fn of(layout: Layout, shape: RecordShape) -> Self {
        let keys = (0..if shape.keyed { 5 } else { 0 })
            .map(|it| [it; _])
            .collect();
        let mut stamps = Stamps::new(layout, vec![Stream::new((0, 0), keys)], 4);
        stamps.timestamp = Some(TimestampMs(1));
        let mut template = BatchTemplate::new(Arc::new(shape), 4, 4, Compression::None);
        let mut records = Vec::new();
        for batch in 0..3 {
            let id = BatchId { flow: 0, batch };
            let contents = Contents {
                records: 4,
                stamp: stamps.encode(id, Monotonic::ZERO),
                timestamp: TimestampMs(1),
                sequenced: Sequenced::NONE,
            };
            let batch = Batch::parse(template.batch(&stamps, contents).unwrap()).unwrap();
            let read = Records::new(batch.header(), batch.body()).map(Result::unwrap);
            records.extend(read.map(|it| (it.key.map(<[u8]>::to_vec), it.value.unwrap().to_vec())));
        }
        let mut log = FlowLog {
            sent: 12,
            ..FlowLog::default()
        };
        log.acked.insert(0..12);
        for (batch, sequences, offset) in [(0, 0..4, 0), (1, 4..8, 4), (2, 8..12, 8)] {
            let batch = Acknowledged {
                batch,
                ready_at: Monotonic::ZERO,
                sequences,
                offset,
            };
            log.last.push(batch, stamps.streams[0].key_count());
        }
        Self {
            stamps,
            template,
            records,
            log,
        }
    }

    /// Judges a log of batches, each with its base offset and the indexes of its records.
    fn judge(&self, batches: &[(i64, &[usize])], facts: Circumstances) -> Verification {
        let mut expected = Expected {
            stamps: &self.stamps,
            template: self.template.clone(),
            is_transactional: false,
        };
        let mut checker = Checker::new(0, (0, 0), 0);
        for (offset, indexes) in batches {
            let mut builder = BatchBuilder::new(Compression::None);
            for (key, value) in indexes.iter().map(|&it| &self.records[it]) {
                let record = NewRecord {
                    timestamp: TimestampMs(1),
                    key: key.as_deref(),
                    value: Some(value),
                    headers: &[],
                };
                builder.push(&record).unwrap();
            }
            let mut bytes: Vec<u8> = builder.build().unwrap().into();
            bytes[..8].copy_from_slice(&offset.to_be_bytes());
            let batch = Batch::parse(&bytes).unwrap();
            let from = checker.next.min(*offset);
            checker.read(&mut expected, from, &batch, |_| {});
        }
        checker.judge(&expected, &[(0, &self.log)], facts)
    }

    /// Returns the checked, lost, repeated, reordered and changed records.
    fn counts(&self, batches: &[(i64, &[usize])]) -> [u64; 5] {
        let it = self.judge(batches, Circumstances::default());
        [it.checked, it.lost, it.repeated, it.reordered, it.changed]
    }
}

const A: &[usize] = &[0, 1, 2, 3];
const B: &[usize] = &[4, 5, 6, 7];
const C: &[usize] = &[8, 9, 10, 11];

#[test]
fn a_broker_may_split_and_merge_batches_but_not_drop_or_repeat_them() {
    for (layout, size, keyed) in [
        (Layout::Numbered, 8, false),
        (Layout::NumberedAndTimed, 50, true),
        (Layout::Timed, 15, true),
        (Layout::Constant, 50, false),
        (Layout::Empty, 3, false),
        (Layout::Empty, 0, false),
    ] {
        let sent = Sent::new(layout, size, keyed);
        let intact = [12, 0, 0, 0, 0];
        assert_eq!(sent.counts(&[(0, A), (4, B), (8, C)]), intact, "{layout:?}");
        let regrouped = [
            (0, &[0, 1][..]),
            (2, &[2, 3, 4, 5, 6, 7, 8]),
            (9, &[9, 10, 11]),
        ];
        assert_eq!(sent.counts(&regrouped), intact, "{layout:?}");
        assert_eq!(
            sent.counts(&[(0, A), (4, C)]),
            [8, 4, 0, 0, 0],
            "{layout:?}"
        );
        let twice = [(0, A), (4, B), (8, B), (12, C)];
        assert_eq!(sent.counts(&twice), [16, 0, 4, 0, 0], "{layout:?}");
    }
}

#[test]
fn any_changed_byte_is_a_violation() {
    let mut sent = Sent::new(Layout::NumberedAndTimed, 20, true);
    for record in 4..8 {
        for byte in 0..28 {
            let flip = |sent: &mut Sent| {
                let (key, value) = &mut sent.records[record];
                let mut bytes = key.iter_mut().flatten().chain(value);
                *bytes.nth(byte).unwrap() ^= 1;
            };
            flip(&mut sent);
            let verdict = sent.judge(&[(0, A), (4, B), (8, C)], Circumstances::default());
            assert!(verdict.failure().is_some(), "{record} {byte}");
            flip(&mut sent);
        }
    }
    assert_eq!(
        sent.counts(&[(0, A), (4, &[4, 6, 5, 7]), (8, C)]),
        [12, 0, 0, 0, 2]
    );
    assert_eq!(
        sent.counts(&[(0, A), (4, &[4, 5, 6]), (8, C)]),
        [11, 1, 0, 0, 0]
    );
}

#[test]
fn only_the_batches_that_were_resent_may_be_repeated_or_late() {
    let mut sent = Sent::new(Layout::Numbered, 50, false);
    let log = [(0, C), (4, A), (8, B), (12, B), (16, C)];
    assert_eq!(sent.counts(&log), [20, 0, 8, 8, 0]);
    sent.log.resent.insert(4..8);
    sent.log.sent += 4;
    assert_eq!(sent.counts(&log), [20, 0, 4, 4, 0]);
    let thrice = [(0, A), (4, B), (8, B), (12, B), (16, C)];
    assert_eq!(sent.counts(&thrice), [20, 0, 4, 0, 0]);
}

#[test]
fn a_record_that_was_not_acknowledged_may_be_missing() {
    let mut sent = Sent::new(Layout::Numbered, 50, false);
    sent.log = FlowLog {
        sent: 12,
        ..FlowLog::default()
    };
    sent.log.acked.insert(0..4);
    assert_eq!(sent.counts(&[(0, A), (4, C)]), [8, 0, 0, 0, 0]);
}

#[test]
fn compaction_and_an_unread_end_explain_only_their_own_offsets() {
    let sent = Sent::new(Layout::Numbered, 50, true);
    let facts = Circumstances {
        end: 12,
        compaction: Removal::Allowed,
        ..Circumstances::default()
    };
    // The second batch has lost the record with its stamp.
    let it = sent.judge(&[(0, &[0, 1]), (6, &[6, 7]), (8, C)], facts);
    assert_eq!([it.checked, it.removed, it.lost, it.changed], [6, 6, 0, 0]);
    let it = sent.judge(&[(0, B)], Circumstances { end: 8, ..facts });
    assert_eq!([it.removed, it.unchecked, it.lost], [0, 4, 4]);
}

#[test]
fn compaction_must_keep_the_last_value_of_each_key() {
    let mut sent = Sent::new(Layout::Numbered, 50, true);
    let facts = Circumstances {
        end: 12,
        compaction: Removal::Allowed,
        ..Circumstances::default()
    };
    // Records 2 and 7 have the same key, and no later record has it.
    assert_eq!(sent.judge(&[(7, &[7]), (8, C)], facts).failure(), None);
    let it = sent.judge(&[(0, A), (8, C)], facts);
    assert_eq!([it.removed, it.lost], [3, 1]);
    sent.records[7].1[20] ^= 1;
    assert_eq!(sent.judge(&[(7, &[7]), (8, C)], facts).changed, 1);
    // Now it stands for another program's record with that key.
    assert_eq!(sent.judge(&[(8, C), (12, &[7])], facts).failure(), None);
    // Without a gap, compaction does not explain a damaged stamp.
    sent.records[0].1[0] ^= 1;
    assert_eq!(sent.judge(&[(0, A), (4, B), (8, C)], facts).lost, 4);
}

#[test]
fn offsets_that_a_consumer_reads_again_are_not_repeated() {
    for layout in [Layout::Numbered, Layout::Constant] {
        let sent = Sent::new(layout, 50, false);
        assert_eq!(
            sent.counts(&[(0, A), (4, B), (4, B), (8, C)]),
            [12, 0, 0, 0, 0]
        );
    }
}

#[test]
fn records_without_a_stamp_are_a_violation_unless_the_topic_has_other_producers() {
    let sent = Sent::new(Layout::Numbered, 50, true);
    let log = [(0, A), (4, &A[1..]), (7, B), (11, C)];
    for (is_exclusive, wanted) in [(true, [3, 0]), (false, [0, 3])] {
        let facts = Circumstances {
            is_exclusive,
            ..Circumstances::default()
        };
        let it = sent.judge(&log, facts);
        assert_eq!([it.repeated, it.foreign], wanted);
    }
    let facts = Circumstances {
        end: 12,
        compaction: Removal::Allowed,
        is_exclusive: true,
        ..Circumstances::default()
    };
    assert_eq!(
        sent.judge(&[(2, &A[2..]), (4, B), (8, C)], facts).failure(),
        None
    );
}

#[test]
fn a_batch_in_another_partition_is_a_violation_in_any_topic() {
    let mut sent = Sent::new(Layout::Numbered, 50, false);
    sent.stamps.streams[0].partition = (0, 1);
    sent.log = FlowLog::default();
    assert_eq!(sent.counts(&[(0, A), (4, B)]), [0, 0, 2, 0, 0]);
}

#[test]
fn a_batch_must_have_its_timestamp() {
    let mut sent = Sent::new(Layout::Numbered, 50, false);
    sent.stamps.timestamp = None;
    assert_eq!(sent.counts(&[(0, A), (4, B), (8, C)]), [12, 0, 0, 0, 12]);
}

#[test]
fn a_batch_must_be_at_its_acknowledged_offset() {
    for (offsets, reordered) in [([0, 4, 8], 0), ([4, 0, 8], 1), ([4, -1, 8], 0)] {
        let mut sent = Sent::new(Layout::Numbered, 50, false);
        for (batch, offset) in (0..).zip(offsets) {
            sent.log.placement.add(batch, offset);
        }
        assert_eq!(
            sent.counts(&[(0, A), (4, B), (8, C)]),
            [12, 0, 0, reordered, 0]
        );
    }
}

#[test]
fn the_records_of_another_batch_are_a_violation() {
    let sent = Sent::new(Layout::Numbered, 50, false);
    assert_eq!(
        sent.counts(&[(0, A), (4, &[4, 1, 2, 3]), (8, C)]),
        [12, 0, 0, 0, 3]
    );
}

#[test]
fn a_wrong_offset_is_found_although_it_made_the_consumer_reset_its_position() {
    let mut sent = Sent::new(Layout::Numbered, 50, false);
    for (batch, offset) in (0..).zip([0, 4, 8]) {
        sent.log.placement.add(batch, offset);
    }
    assert_eq!(sent.counts(&[(5, A), (4, B), (8, C)])[3], 1);
}

#[test]
fn the_lines_of_a_payload_file_are_checked_without_a_stamp() {
    let values = ["b", "a long line", "b", "c", "d", "e"].map(Vec::from);
    let lines = Arc::new(Lines::new(values.to_vec()).unwrap());
    let mut shape = RecordShape::plain(Payload::Chosen(lines), 8);
    shape.varies = true;
    let mut sent = Sent::of(Layout::Empty, shape);
    for (batch, offset) in (0..).zip([0, 4, 8]) {
        let id = BatchId { flow: 0, batch };
        sent.log.place(sent.template.shape(), id, 4, offset);
    }
    assert!(sent.records.iter().all(|it| values.contains(&it.1)));
    let log = [(0, A), (4, B), (8, C)];
    let intact = Verification {
        checked: 12,
        ..Verification::default()
    };
    assert_eq!(sent.judge(&log, Circumstances::default()), intact);
    assert_eq!(sent.counts(&[(0, A), (4, C)]), [8, 4, 0, 0, 0]);
    assert_eq!(sent.counts(&[(0, C), (4, B), (8, A)]), [12, 0, 0, 1, 0]);

    // Another producer may send the same lines.
    let shared = Circumstances {
        may_have_lookalikes: true,
        ..Circumstances::default()
    };
    let it = sent.judge(&[(0, A), (4, B), (8, C), (12, A)], shared);
    assert_eq!((it.failure(), it.unnumbered), (None, 16));

    sent.records[5].1[0] = b'x';
    assert_eq!(sent.counts(&log), [11, 1, 0, 0, 0]);
}
