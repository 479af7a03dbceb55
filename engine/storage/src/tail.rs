//! The tail of a log: batches that are not yet in their segment, shared with fetches.

use std::collections::VecDeque;

use bytes::Bytes;
use types::{LeaderEpoch, Offset, TimestampMs};

use crate::index::Indexed;

/// The memory that a batch takes besides its bytes: its place in the tail, its reference count and its index
/// entry.
const BATCH_OVERHEAD: u64 = 160;

/// Copies the pieces of one batch into memory of its own: the one copy of a produced byte.
///
/// Batches do not share an allocation, because a small one would keep all of it for as long as a quiet log or a
/// slow consumer holds that batch.
pub(crate) fn copy_batch(head: &[u8], body: &[u8]) -> Bytes {
    [head, body].concat().into()
}

/// One batch and its place.
#[derive(Clone, Debug)]
pub(crate) struct TailBatch {
    /// The batch as it is stored.
    pub(crate) bytes: Bytes,
    /// The base offset of its segment.
    pub(crate) segment: Offset,
    /// Where it starts in the segment, in bytes.
    pub(crate) position: u64,
    pub(crate) first: Offset,
    /// The offset behind its last.
    pub(crate) next: Offset,
    pub(crate) epoch: LeaderEpoch,
    /// Its largest timestamp.
    pub(crate) max_timestamp: TimestampMs,
    /// Whether an idempotent producer wrote it.
    pub(crate) has_producer: bool,
    /// Whether it is too large for the journal, and goes straight to its segment.
    pub(crate) is_direct: bool,
}

/// Bytes of batches in memory, by the way they take to the disk: a large one costs the others no room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TailSize {
    pub(crate) journalled: u64,
    pub(crate) direct: u64,
    pub(crate) batches: u64,
}

impl TailSize {
    /// Returns the bytes of both.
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

    /// Adds those of another.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            journalled: self.journalled + other.journalled,
            direct: self.direct + other.direct,
            batches: self.batches + other.batches,
        }
    }

    /// Takes away those of another; `None` if there are fewer.
    pub(crate) fn minus(self, other: Self) -> Option<Self> {
        Some(Self {
            journalled: self.journalled.checked_sub(other.journalled)?,
            direct: self.direct.checked_sub(other.direct)?,
            batches: self.batches.checked_sub(other.batches)?,
        })
    }
}

impl TailBatch {
    /// Returns its size in bytes.
    pub(crate) fn size(&self) -> u64 {
        u64::try_from(self.bytes.len()).expect("a batch fits memory")
    }

    /// Returns the room it takes.
    pub(crate) fn room(&self) -> TailSize {
        let (journalled, direct) = if self.is_direct {
            (0, self.size())
        } else {
            (self.size(), 0)
        };
        TailSize {
            journalled,
            direct,
            batches: 1,
        }
    }

    pub(crate) fn indexed(&self) -> Indexed {
        Indexed {
            offset: self.first,
            position: self.position,
            max_timestamp: self.max_timestamp,
            epoch: self.epoch,
        }
    }
}

/// The batches of one log from its written mark to its end.
///
/// Invariant: each batch starts at the offset where the one before ends, or behind it.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    batches: VecDeque<TailBatch>,
    size: TailSize,
}

impl Tail {
    /// Returns the bytes of all batches.
    pub(crate) fn size(&self) -> u64 {
        self.size.total()
    }

    /// Returns the memory of all batches.
    pub(crate) fn memory(&self) -> u64 {
        self.size.memory()
    }

    /// Returns the first offset held; `None` if nothing is.
    pub(crate) fn start(&self) -> Option<Offset> {
        self.batches.front().map(|batch| batch.first)
    }

    /// Adds a batch at the end.
    pub(crate) fn push(&mut self, batch: TailBatch) {
        if let Some(last) = self.batches.back() {
            assert!(last.next <= batch.first);
        }
        self.size = self.size.plus(batch.room());
        self.batches.push_back(batch);
    }

    /// Walks the batches from the one that holds `offset` on, or from the first one behind it.
    pub(crate) fn from(&self, offset: Offset) -> impl Iterator<Item = &TailBatch> {
        let index = self.batches.partition_point(|batch| batch.next <= offset);
        self.batches.range(index..)
    }

    /// Moves the batches from `base` on to a new segment that starts there, as far as they were in one segment.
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

    /// Drops the batches that end at or below `offset`; returns their size.
    pub(crate) fn release_below(&mut self, offset: Offset) -> TailSize {
        let mut released = TailSize::default();
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.next <= offset) {
            released = released.plus(batch.room());
        }
        self.release(released)
    }

    /// Drops the batches that reach beyond `offset`; returns their size.
    pub(crate) fn cut_from(&mut self, offset: Offset) -> TailSize {
        let mut released = TailSize::default();
        while let Some(batch) = self.batches.pop_back_if(|batch| batch.next > offset) {
            released = released.plus(batch.room());
        }
        self.release(released)
    }

    fn release(&mut self, released: TailSize) -> TailSize {
        let left = self.size.minus(released);
        self.size = left.expect("the size is that of the batches");
        // Otherwise every log that was busy once would keep the list of its longest tail.
        if self.batches.len() <= self.batches.capacity() / 4 {
            self.batches.shrink_to(2 * self.batches.len());
        }
        released
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(first: i64, next: i64) -> TailBatch {
        TailBatch {
            bytes: Bytes::from_static(b"0123456789"),
            segment: Offset::ZERO,
            position: 0,
            first: Offset::new(first).unwrap(),
            next: Offset::new(next).unwrap(),
            epoch: LeaderEpoch::ZERO,
            max_timestamp: TimestampMs(0),
            has_producer: false,
            is_direct: first == 3,
        }
    }

    #[test]
    fn a_tail_is_found_into_released_and_cut_by_offset() {
        let mut tail = Tail::default();
        for (first, next) in [(0, 3), (3, 4), (4, 9)] {
            tail.push(batch(first, next));
        }
        let at = |offset| tail.from(Offset::new(offset).unwrap()).count();
        assert_eq!((at(0), at(2), at(3), at(8), at(9)), (3, 3, 2, 1, 0));
        let journalled = TailSize {
            journalled: 10,
            direct: 0,
            batches: 1,
        };
        assert_eq!(tail.cut_from(Offset::new(5).unwrap()), journalled);
        assert_eq!(tail.release_below(Offset::new(3).unwrap()), journalled);
        assert_eq!((tail.start(), tail.size()), (Offset::new(3), 10));
        let direct = TailSize {
            journalled: 0,
            direct: 10,
            batches: 1,
        };
        assert_eq!(tail.cut_from(Offset::ZERO), direct);
    }

    #[test]
    fn a_small_batch_keeps_only_its_own_memory() {
        let (small, _neighbour) = (copy_batch(b"he", b"ad"), copy_batch(b"x", b""));
        let own = small.try_into_mut().expect("nothing shares it");
        assert_eq!((&own[..], own.capacity()), (&b"head"[..], 4));
    }

    #[test]
    fn a_tail_counts_its_list_and_frees_it() {
        let mut tail = Tail::default();
        for first in 0..1_000 {
            tail.push(batch(first, first + 1));
        }
        assert_eq!(tail.memory(), 1_000 * (10 + BATCH_OVERHEAD));
        tail.release_below(Offset::new(1_000).unwrap());
        assert_eq!((tail.memory(), tail.batches.capacity()), (0, 0));
    }
}
