//! The records of a spool, each of which has consecutive batches of one log. See docs/formats/journal.md.

use std::collections::VecDeque;

use bytes::Bytes;
use record::Batches;
use runtime::{Gather, Piece};
use types::{BLOCK_SIZE, ByteCount, Incarnation};
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::format::{
    Entry, Extent, FRAME_HEADER_SIZE, Frame, LogEnd, Run, Secret, Sequence, frame_size,
};
use crate::mutants::{self, Mutant};

/// Records start at multiples of this.
const ALIGNMENT: usize = size_of::<RawRecord>();

const MAGIC: [u8; 4] = *b"rrsp";

static ZEROS: [u8; 4096] = [0; _];

/// The frame's checksum depends on the run and on `truncations`, so this needs none of its own.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawRecord {
    magic: [u8; 4],
    truncations: U32,
    /// The number of zeros between this header and the frame.
    gap: U32,
    reserved: U32,
    secret: [u8; 16],
}

fn sequence(run: Run, truncations: u32) -> Sequence {
    let counter = truncations.into();
    Sequence { run, counter }
}

/// A record that is about to be written.
pub(super) struct NewRecord {
    header: RawRecord,
    frame: [u8; FRAME_HEADER_SIZE],
    extent: Extent,
    batches: VecDeque<Piece>,
}

impl NewRecord {
    pub(super) fn new(run: Run, end: &LogEnd, extent: Extent, batches: VecDeque<Piece>) -> Self {
        let Secret(secret) = run.secret.expect("new runs have a secret");
        let frame = Frame {
            incarnation: end.incarnation,
            entry: Entry::Data(extent),
        };
        let crc = (batches.iter().map(|it| &it[..])).fold(0, record::crc_append_batch);
        let size = ByteCount(extent.size.into()).as_usize();
        Self {
            header: RawRecord {
                magic: MAGIC,
                truncations: end.truncations.into(),
                gap: 0.into(),
                reserved: 0.into(),
                secret,
            },
            frame: frame.header(sequence(run, end.truncations).crc_seed(), size, crc),
            extent,
            batches,
        }
    }

    fn is_pooled(&self) -> bool {
        self.batches.iter().any(Piece::is_pooled)
    }

    fn size_with(&self, gap: usize) -> usize {
        let payload = ByteCount(self.extent.size.into()).as_usize();
        (ALIGNMENT + gap + frame_size(payload)).next_multiple_of(ALIGNMENT)
    }

    /// Returns the space that the record takes.
    pub(super) fn size(&self) -> u64 {
        ByteCount::from(self.size_with(ByteCount(self.header.gap.get().into()).as_usize())).0
    }

    /// Returns the space that the record may take after [`Self::place`].
    pub(super) fn size_max(&self) -> u64 {
        self.size() + u64::from(self.is_pooled()) * BLOCK_SIZE
    }

    /// Prepares the record for a position. Pooled batches get the alignment that they have in memory, so
    /// that only the kernel copies them.
    pub(super) fn place(&mut self, position: u64) {
        if self.is_pooled() {
            let payload_at = position + ByteCount::from(ALIGNMENT + FRAME_HEADER_SIZE).0;
            let gap = self.extent.position.wrapping_sub(payload_at) % BLOCK_SIZE;
            self.header.gap = u32::try_from(gap).expect("it is below a block").into();
        }
    }

    /// Returns the bytes before and after the batches.
    fn framing(&self) -> ([&[u8]; 3], &[u8]) {
        let gap = ByteCount(self.header.gap.get().into()).as_usize();
        let payload = ByteCount(self.extent.size.into()).as_usize();
        let used = ALIGNMENT + gap + FRAME_HEADER_SIZE + payload;
        let before = [self.header.as_bytes(), ZEROS.split_at(gap).0, &self.frame];
        (before, ZEROS.split_at(self.size_with(gap) - used).0)
    }

    pub(super) fn gather<'a>(&'a self, gather: &mut Gather<'a>) {
        let (before, after) = self.framing();
        for bytes in before {
            gather.copy(bytes);
        }
        self.batches.iter().for_each(|batch| gather.push(batch));
        gather.copy(after);
    }
}

/// A record that was found in a spool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) incarnation: Incarnation,
    pub(crate) truncations: u32,
    pub(crate) extent: Extent,
    pub(crate) batches: Bytes,
}

/// Returns the intact records of a run, ordered by their logs and offsets.
pub(crate) fn read_records(run: Run, spool: &Bytes) -> Vec<Record> {
    let mut records = Vec::new();
    let mut position = 0;
    while position < spool.len() {
        let found = Record::read(run, spool, position);
        position += found.as_ref().map_or(0, |it| it.batches.len()) / ALIGNMENT * ALIGNMENT;
        position += ALIGNMENT;
        records.extend(found);
    }
    records.sort_by_key(|it| (it.incarnation, it.extent.first));
    records
}

impl Record {
    fn read(run: Run, spool: &Bytes, position: usize) -> Option<Self> {
        let bytes = spool.get(position..).filter(|it| it.starts_with(&MAGIC))?;
        let (raw, rest) = RawRecord::ref_from_prefix(bytes).ok()?;
        if Some(Secret(raw.secret)) != run.secret {
            return None;
        }
        let truncations = raw.truncations.get();
        let rest = rest.get(ByteCount(raw.gap.get().into()).as_usize()..)?;
        let (frame, batches, _) = Frame::read(sequence(run, truncations), rest)?;
        let Entry::Data(extent) = frame.entry else {
            return None;
        };
        Some(Self {
            incarnation: frame.incarnation,
            truncations,
            extent,
            batches: spool.slice_ref(batches),
        })
    }

    /// Returns the frame with the batches that directly follow `end`, if the record has any.
    pub(crate) fn continuing(&self, end: &LogEnd) -> Option<(Frame, Bytes)> {
        let is_current =
            self.truncations == end.truncations || mutants::is_on(Mutant::SpoolIgnoresTruncation);
        if !is_current || !(self.extent.first..self.extent.next).contains(&end.next) {
            return None;
        }
        let mut skipped = 0;
        let first = Batches::new(&self.batches).flatten().find(|batch| {
            let is_known = batch.header().base_offset() < end.next;
            skipped += usize::from(is_known) * batch.bytes().len();
            !is_known
        });
        first.filter(|it| it.header().base_offset() == end.next)?;
        let batches = self.batches.slice(skipped..);
        // A deletion may have moved the batches to another segment since they were spooled.
        let (segment, position) = if self.extent.segment > end.segment {
            (end.next, 0)
        } else {
            (end.segment, end.position)
        };
        let watermark_min = end.replicated_watermark.unwrap_or(end.start);
        let extent = Extent {
            segment,
            position,
            size: u32::try_from(batches.len()).ok()?,
            first: end.next,
            was_unsynced: self.extent.was_unsynced || end.was_unsynced,
            replicated_watermark: (self.extent.replicated_watermark)
                .map(|it| it.max(watermark_min)),
            ..self.extent
        };
        let frame = Frame {
            incarnation: self.incarnation,
            entry: Entry::Data(extent),
        };
        Some((frame, batches))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use record::{BatchBuilder, Compression};
    use types::{LeaderEpoch, Offset, TimestampMs};

    use super::*;

    const RUN: Run = Run {
        generation: 3,
        secret: Some(Secret(*b"never told anyon")),
    };

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    /// Returns a batch with two records.
    fn batch(first: i64) -> Piece {
        let mut builder = BatchBuilder::new(Compression::None);
        let record = record::NewRecord {
            timestamp: TimestampMs(1),
            key: None,
            value: Some(b"value"),
            headers: &[],
        };
        builder.push(&record).unwrap();
        builder.push(&record).unwrap();
        let mut bytes = builder.build().unwrap().to_vec();
        record::stamp(&mut bytes, at(first), LeaderEpoch::ZERO);
        Bytes::from(bytes).into()
    }

    fn end(segment: i64, next: i64) -> LogEnd {
        LogEnd {
            segment: at(segment),
            position: 700,
            next: at(next),
            truncations: 2,
            ..LogEnd::empty(Incarnation(5))
        }
    }

    /// Returns a spool with the offsets 10 to 13 at the start of a segment.
    fn spool() -> Vec<u8> {
        let batches = VecDeque::from([batch(10), batch(12)]);
        let extent = Extent {
            segment: at(10),
            position: 0,
            size: u32::try_from(2 * batch(0).len()).unwrap(),
            first: at(10),
            next: at(14),
            epoch: LeaderEpoch::ZERO,
            has_producers: false,
            has_transactions: false,
            has_gaps: false,
            was_unsynced: false,
            replicated_watermark: None,
        };
        let record = NewRecord::new(RUN, &end(0, 10), extent, batches);
        let (before, after) = record.framing();
        let bytes = [&before.concat()[..], &batch(10), &batch(12), after].concat();
        assert_eq!(ByteCount::of(&bytes).0, record.size());
        bytes
    }

    #[test]
    fn the_golden_record_continues_only_a_log_that_ends_at_one_of_its_batches() {
        let golden = crate::golden::golden("spool_record_v1.bin", &spool());
        let records = read_records(RUN, &golden.into());
        let place = |end: LogEnd| {
            let (frame, batches) = records[0].continuing(&end)?;
            let Entry::Data(extent) = frame.entry else {
                panic!("{frame:?}");
            };
            let count = batches.len() / batch(0).len();
            Some((extent.segment.get(), extent.position, count))
        };
        assert_eq!(place(end(0, 10)), Some((10, 0, 2)));
        assert_eq!(place(end(10, 12)), Some((10, 700, 1)));
        assert_eq!(place(end(12, 12)), Some((12, 700, 1)));
        for next in [8, 11, 13, 14] {
            assert_eq!(place(end(0, next)), None);
        }
        let mut truncated = end(0, 10);
        truncated.truncations += 1;
        assert_eq!(place(truncated), None);
    }

    #[test]
    fn a_record_of_another_run_is_not_read() {
        let secret = Some(Secret([0; 16]));
        let generation = 4;
        for run in [Run { secret, ..RUN }, Run { generation, ..RUN }] {
            assert_eq!(read_records(run, &spool().into()), []);
        }
    }

    proptest! {
        #[test]
        fn a_partly_overwritten_record_is_read_whole_or_not_at_all_and_hides_no_other(
            other in prop::collection::vec(any::<u8>(), 1..100),
            index in any::<prop::sample::Index>(),
        ) {
            let whole = read_records(RUN, &spool().into()).remove(0);
            let mut bytes = spool();
            let start = index.index(bytes.len());
            let end = bytes.len().min(start + other.len());
            bytes[start..end].copy_from_slice(&other[..end - start]);
            bytes.extend(spool());
            let found = read_records(RUN, &bytes.into());
            prop_assert!(!found.is_empty() && found.iter().all(|it| *it == whole));
        }
    }
}
