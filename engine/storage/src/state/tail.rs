//! The tail of a log: the batches that are not yet in their segment. Fetches share their memory.

use std::collections::VecDeque;

use bytes::Bytes;
use runtime::Piece;
use types::{LeaderEpoch, Offset, TimestampMs};

use crate::index::Indexed;

/// The memory overhead of a batch: its slot in the tail, its reference count and its index entry.
const BATCH_OVERHEAD: u64 = 160;

/// Copies the pieces of one batch into a new allocation.
///
/// Batches do not share an allocation, because a small batch held by an idle log or a slow consumer
/// would pin all of it.
pub(crate) fn copy_to_heap(head: &[u8], body: &[u8]) -> Piece {
    Bytes::from([head, body].concat()).into()
}

/// Removes `size` bytes from the front of `sources`.
pub(crate) fn take_front(sources: &mut VecDeque<Piece>, mut size: usize) -> VecDeque<Piece> {
    let mut taken = VecDeque::new();
    while let Some(source) = sources.pop_front_if(|source| source.len() <= size) {
        size -= source.len();
        taken.push_back(source);
    }
    taken.extend(sources.front_mut().map(|source| source.split_to(size)));
    taken
}

/// A byte position in one of a log's segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentPosition {
    /// The segment's base offset.
    pub(crate) segment: Offset,
    /// The number of bytes from the start of the segment.
    pub(crate) position: u64,
}

impl SegmentPosition {
    pub(crate) fn new(segment: Offset, position: u64) -> Self {
        Self { segment, position }
    }
}

/// A batch in the tail, with its position in the log.
#[derive(Clone, Debug)]
pub(crate) struct TailBatch {
    /// The batch in its stored form.
    pub(crate) bytes: Piece,
    /// The base offset of the batch's segment.
    pub(crate) segment: Offset,
    /// The position in the segment, in bytes.
    pub(crate) position: u64,
    pub(crate) first: Offset,
    /// The offset after the last record.
    pub(crate) next: Offset,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) max_timestamp: TimestampMs,
    /// Whether the batch is from an idempotent producer.
    pub(crate) has_producer: bool,
    /// Whether the batch is too large for the journal, and must be written directly to its segment.
    pub(crate) is_direct: bool,
    /// Whether the batch has its memory from the part that is kept for small ones.
    pub(crate) is_reserved: bool,
    /// The disk space that a replay of the batch needs, in bytes.
    pub(crate) debt: u32,
}

/// The memory that a batch may use once the common part of the tails is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Memory {
    /// No other.
    Common,
    /// Half of the reserve, within its log's share.
    Small,
    /// Three quarters of the reserve, within its log's share.
    Tiny,
    /// The whole reserve. This is for markers and the logs of coordinators.
    Vital,
}

/// The size of batches in memory. Journalled and direct batches are counted separately, so that
/// large batches cannot starve small ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TailSize {
    pub(crate) journalled: u64,
    pub(crate) direct: u64,
    pub(crate) batches: u64,
    /// The memory of the batches in the reserve, which the other sizes include.
    pub(crate) reserved: u64,
    /// The disk space that a replay of the batches needs.
    pub(crate) debt: u64,
}

impl TailSize {
    /// Returns the size of both kinds of batches, in bytes.
    pub(crate) fn total(self) -> u64 {
        self.journalled + self.direct
    }

    /// Returns the memory that counts against the limit of journalled batches.
    pub(crate) fn journalled_memory(self) -> u64 {
        self.journalled + self.batches * BATCH_OVERHEAD
    }

    /// Returns the memory of all batches.
    pub(crate) fn memory(self) -> u64 {
        self.journalled_memory() + self.direct
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            journalled: self.journalled + other.journalled,
            direct: self.direct + other.direct,
            batches: self.batches + other.batches,
            reserved: self.reserved + other.reserved,
            debt: self.debt + other.debt,
        }
    }

    /// Subtracts `other`. Returns `None` on underflow.
    pub(crate) fn minus(self, other: Self) -> Option<Self> {
        Some(Self {
            journalled: self.journalled.checked_sub(other.journalled)?,
            direct: self.direct.checked_sub(other.direct)?,
            batches: self.batches.checked_sub(other.batches)?,
            reserved: self.reserved.checked_sub(other.reserved)?,
            debt: self.debt.checked_sub(other.debt)?,
        })
    }
}

impl TailBatch {
    pub(crate) fn at(&self) -> SegmentPosition {
        SegmentPosition::new(self.segment, self.position)
    }

    fn end(&self) -> SegmentPosition {
        SegmentPosition::new(self.segment, self.position + self.size())
    }

    /// Returns the size in bytes.
    pub(crate) fn size(&self) -> u64 {
        u64::try_from(self.bytes.len()).expect("a batch's size fits in 64 bits")
    }

    /// Returns the batch's contribution to the tail size.
    pub(crate) fn footprint(&self) -> TailSize {
        let (journalled, direct) = if self.is_direct {
            (0, self.size())
        } else {
            (self.size(), 0)
        };
        TailSize {
            journalled,
            direct,
            batches: 1,
            reserved: u64::from(self.is_reserved) * (journalled + BATCH_OVERHEAD),
            debt: self.debt.into(),
        }
    }

    pub(crate) fn indexed(&self) -> Indexed {
        Indexed {
            offset: self.first,
            next: self.next,
            position: self.position,
            max_timestamp: self.max_timestamp,
            epoch: self.epoch,
        }
    }
}

/// The batches of one log from its written end to its log end offset.
///
/// Each batch starts at or after the end of the previous one.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    batches: VecDeque<TailBatch>,
    size: TailSize,
}

impl Tail {
    /// Returns the total size of the batches, in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size.total()
    }

    /// Returns the memory of all batches.
    pub(crate) fn memory(&self) -> u64 {
        self.size.memory()
    }

    /// Returns the memory that the batches have from the reserve.
    pub(crate) fn reserved(&self) -> u64 {
        self.size.reserved
    }

    /// Returns the disk space that a replay of the batches needs.
    pub(crate) fn debt(&self) -> u64 {
        self.size.debt
    }

    /// Returns the first offset, or `None` if the tail is empty.
    pub(crate) fn start(&self) -> Option<Offset> {
        self.batches.front().map(|batch| batch.first)
    }

    pub(crate) fn last(&self) -> Option<&TailBatch> {
        self.batches.back()
    }

    pub(crate) fn push(&mut self, batch: TailBatch) {
        if let Some(last) = self.batches.back() {
            assert!(last.next <= batch.first);
            // A segment has no gaps between its batches, and a new one starts at its beginning.
            let is_next = batch.at() == last.end();
            assert!(is_next || (batch.segment > last.segment && batch.position == 0));
        }
        self.size = self.size.plus(batch.footprint());
        self.batches.push_back(batch);
    }

    /// Iterates over the batches, starting with the one that contains `offset` or the next one
    /// after it.
    pub(crate) fn from(&self, offset: Offset) -> impl Iterator<Item = &TailBatch> {
        let is_before = |batch: &TailBatch| batch.next <= offset;
        // Rounds and consumers mostly want the last batches. With many logs, each step of a binary
        // search would be a cache miss.
        let index = match self.batches.iter().rev().take(4).position(is_before) {
            Some(wanted) => self.batches.len() - wanted,
            None => self.batches.partition_point(is_before),
        };
        self.batches.range(index..)
    }

    /// Returns the position and the new end offset for a truncation to `to`. The tail lies between
    /// the positions `start` and `end`.
    pub(crate) fn truncation_point(
        &self,
        (start, end): (SegmentPosition, SegmentPosition),
        to: Offset,
    ) -> (SegmentPosition, Offset) {
        let (at, to) = match self.from(to).next() {
            Some(batch) => (batch.at(), batch.first.min(to)),
            None => (end, to),
        };
        if at.segment <= to {
            return (at, to);
        }
        // `to` is in the gap before that segment, which could not hold the log's next batch.
        let before = self.batches.iter().rfind(|batch| batch.next <= to);
        (before.map_or(start, TailBatch::end), to)
    }

    /// Moves the batches from `base` to the end of their segment into a new segment that starts at
    /// `base`.
    pub(crate) fn move_to_segment(&mut self, base: Offset) {
        let index = self.batches.partition_point(|batch| batch.next <= base);
        let Some((segment, position)) = self.batches.get(index).map(|it| (it.segment, it.position))
        else {
            return;
        };
        let moved = self.batches.range_mut(index..);
        for batch in moved.take_while(|batch| batch.segment == segment) {
            (batch.segment, batch.position) = (base, batch.position - position);
        }
    }

    /// Drops the batches that end at or below `offset`, and returns their size.
    pub(crate) fn release_below(&mut self, offset: Offset) -> TailSize {
        let mut released = TailSize::default();
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.next <= offset) {
            released = released.plus(batch.footprint());
        }
        self.release(released)
    }

    /// Drops the batches that extend beyond `offset`, and returns their size.
    pub(crate) fn truncate(&mut self, offset: Offset) -> TailSize {
        let mut released = TailSize::default();
        while let Some(batch) = self.batches.pop_back_if(|batch| batch.next > offset) {
            released = released.plus(batch.footprint());
        }
        self.release(released)
    }

    fn release(&mut self, released: TailSize) -> TailSize {
        let left = self.size.minus(released);
        self.size = left.expect("the size includes every batch");
        // Otherwise every log that was once busy would keep the capacity of its longest tail.
        if self.batches.len() <= self.batches.capacity() / 4 {
            self.batches.shrink_to(2 * self.batches.len());
        }
        released
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a batch that follows the others in their segment.
    fn batch(tail: &Tail, first: i64, next: i64) -> TailBatch {
        TailBatch {
            bytes: Bytes::from_static(b"0123456789").into(),
            segment: Offset::ZERO,
            position: tail.size(),
            first: Offset::new(first).unwrap(),
            next: Offset::new(next).unwrap(),
            epoch: LeaderEpoch::ZERO,
            max_timestamp: TimestampMs(0),
            has_producer: false,
            is_direct: first == 3,
            is_reserved: false,
            debt: 7,
        }
    }

    #[test]
    fn a_tail_is_searched_released_and_truncated_by_offset() {
        let mut tail = Tail::default();
        for (first, next) in [(0, 3), (3, 4), (4, 9)] {
            tail.push(batch(&tail, first, next));
        }
        let at = |offset| tail.from(Offset::new(offset).unwrap()).count();
        assert_eq!((at(0), at(2), at(3), at(8), at(9)), (3, 3, 2, 1, 0));
        let journalled = TailSize {
            journalled: 10,
            direct: 0,
            batches: 1,
            reserved: 0,
            debt: 7,
        };
        assert_eq!(tail.truncate(Offset::new(5).unwrap()), journalled);
        assert_eq!(tail.release_below(Offset::new(3).unwrap()), journalled);
        assert_eq!((tail.start(), tail.size()), (Offset::new(3), 10));
        let direct = TailSize {
            journalled: 0,
            direct: 10,
            batches: 1,
            reserved: 0,
            debt: 7,
        };
        assert_eq!(tail.truncate(Offset::ZERO), direct);
    }

    #[test]
    fn a_truncation_into_the_gap_before_a_segment_ends_in_the_previous_one() {
        let offset = |offset| Offset::new(offset).unwrap();
        let at = |segment, position| SegmentPosition::new(offset(segment), position);
        let mut tail = Tail::default();
        tail.push(batch(&tail, 0, 10));
        tail.push(batch(&tail, 20, 21));
        tail.move_to_segment(offset(15));
        let span = (at(0, 0), at(15, 10));
        for (to, expected) in [(12, at(0, 10)), (15, at(15, 0)), (20, at(15, 0))] {
            assert_eq!(
                tail.truncation_point(span, offset(to)),
                (expected, offset(to))
            );
        }
        tail.release_below(offset(10));
        let span = (at(0, 10), at(15, 10));
        assert_eq!(tail.truncation_point(span, offset(12)).0, at(0, 10));
    }

    #[test]
    fn a_small_batch_keeps_only_its_own_memory() {
        let (small, _neighbour) = (copy_to_heap(b"he", b"ad"), copy_to_heap(b"x", b""));
        let shared = small.to_bytes();
        drop(small);
        let own = shared.try_into_mut().expect("nothing shares it");
        assert_eq!((&own[..], own.capacity()), (&b"head"[..], 4));
    }

    #[test]
    fn a_tail_accounts_for_its_overhead_and_frees_its_capacity() {
        let mut tail = Tail::default();
        for first in 0..1_000 {
            tail.push(batch(&tail, first, first + 1));
        }
        assert_eq!(tail.memory(), 1_000 * (10 + BATCH_OVERHEAD));
        tail.release_below(Offset::new(1_000).unwrap());
        assert_eq!((tail.memory(), tail.batches.capacity()), (0, 0));
    }
}
