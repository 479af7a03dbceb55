//! The batches of one log that are in their segment and still in memory.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;
use record::BatchHeader;
use types::{ByteCount, Monotonic, Offset, TimestampMs};

use super::tail::SegmentPosition;

/// The place of a span in the order of its store's cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Added {
    pub(crate) number: u64,
    pub(crate) at: Monotonic,
}

/// One batch, or several small ones that follow each other in a segment.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) bytes: Bytes,
    pub(crate) at: SegmentPosition,
    /// The log has no other records at these offsets. They begin with any gap before the first batch.
    pub(crate) offsets: Range<Offset>,
    pub(crate) max_timestamp: TimestampMs,
    /// The span's part of the page pool, which is zero if it is on the heap.
    pub(crate) pooled_size: u64,
}

impl Span {
    /// Iterates over the batches that end after `from`, with their places in `bytes`.
    pub(crate) fn batches(
        &self,
        from: Offset,
    ) -> impl Iterator<Item = (Range<usize>, &BatchHeader)> {
        let mut start = 0;
        let all = std::iter::from_fn(move || {
            let rest = self.bytes.get(start..).filter(|rest| !rest.is_empty())?;
            let header = BatchHeader::read(rest).expect("the tail had validated batches");
            let end = start + header.total_size();
            Some((std::mem::replace(&mut start, end)..end, header))
        });
        all.skip_while(move |(_, header)| end_offset(header) <= from)
    }

    /// Selects the batches that overlap `offsets`, as long as `fits` accepts their total size and
    /// whether they are just one. Returns their place in `bytes` and their end offset.
    pub(crate) fn select(
        &self,
        offsets: Range<Offset>,
        fits: impl Fn(u64, bool) -> bool,
    ) -> Option<(Range<usize>, Offset)> {
        let is_covered = offsets.start <= self.offsets.start && self.offsets.end <= offsets.end;
        if is_covered && fits(ByteCount::of(&self.bytes).0, false) {
            return Some((0..self.bytes.len(), self.offsets.end));
        }
        let mut selected: Option<(Range<usize>, Offset)> = None;
        for (place, header) in self.batches(offsets.start) {
            let start = selected.as_ref().map_or(place.start, |it| it.0.start);
            let size = ByteCount::from(place.end - start).0;
            if header.base_offset() >= offsets.end || !fits(size, selected.is_none()) {
                break;
            }
            selected = Some((start..place.end, end_offset(header)));
        }
        selected
    }
}

/// Returns the offset after the last record of a stored batch.
pub(crate) fn end_offset(header: &BatchHeader) -> Offset {
    let count = header.last_offset_delta().unsigned_abs() + 1;
    header.base_offset().advance(count)
}

/// The spans of a log by their end offsets. Older spans have lower offsets, and there may be holes
/// between them.
#[derive(Debug, Default)]
pub(crate) struct Spans(BTreeMap<Offset, (Span, Added)>);

impl Spans {
    pub(crate) fn oldest(&self) -> Option<Added> {
        self.0.first_key_value().map(|(_, (_, added))| *added)
    }

    /// Returns the offsets from the first span to the last.
    pub(crate) fn offsets(&self) -> Option<Range<Offset>> {
        let (first, last) = self.0.first_key_value().zip(self.0.last_key_value())?;
        Some(first.1.0.offsets.start..*last.0)
    }

    pub(crate) fn push(&mut self, span: Span, added: Added) {
        self.0.insert(span.offsets.end, (span, added));
    }

    pub(crate) fn pop_oldest(&mut self) -> Option<Span> {
        self.0.pop_first().map(|(_, (span, _))| span)
    }

    /// Iterates over the spans from the one that has `offset` up to the next hole.
    pub(crate) fn from(&self, mut offset: Offset) -> impl Iterator<Item = &Span> {
        self.after(offset).take_while(move |span| {
            span.offsets.start <= std::mem::replace(&mut offset, span.offsets.end)
        })
    }

    fn after(&self, offset: Offset) -> impl Iterator<Item = &Span> {
        let later = self.0.range((Bound::Excluded(offset), Bound::Unbounded));
        later.map(|(_, (span, _))| span)
    }

    /// Removes the spans that overlap `offsets`, and returns them.
    pub(crate) fn split_off(&mut self, offsets: Range<Offset>) -> Self {
        let first = self.after(offsets.start).next().map(|it| it.offsets.end);
        let mut removed = first.map_or_else(Self::default, |key| Self(self.0.split_off(&key)));
        let is_kept = |span: &&Span| span.offsets.start >= offsets.end;
        let kept = removed.after(offsets.end).find(is_kept);
        if let Some(key) = kept.map(|it| it.offsets.end) {
            self.0.append(&mut removed.0.split_off(&key));
        }
        removed
    }

    /// Copies `len` bytes of a segment, if all of them are here. The search begins at `hint`, which
    /// must not be after them, and which advances for the next call.
    pub(crate) fn copy(&self, at: SegmentPosition, len: usize, hint: &mut Offset) -> Option<Bytes> {
        let mut copy = Vec::new();
        for span in self.after(*hint) {
            let position = at.position + ByteCount::of(&copy).0;
            if span.at.segment != at.segment || span.at.position > position {
                return None;
            }
            if copy.is_empty() {
                *hint = span.offsets.start;
            }
            let skipped = ByteCount(position - span.at.position).as_usize();
            let rest = span.bytes.get(skipped..).unwrap_or_default();
            copy.reserve_exact(len - copy.len());
            copy.extend_from_slice(rest.split_at(rest.len().min(len - copy.len())).0);
            if copy.len() == len {
                return Some(copy.into());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    /// Returns spans with one byte for each offset, and a hole from 6 to 8.
    fn spans() -> Spans {
        let mut spans = Spans::default();
        for (first, next) in [(0_u8, 2), (2, 6), (8, 10), (10, 12)] {
            let span = Span {
                bytes: (first..next).collect(),
                at: SegmentPosition::new(Offset::ZERO, first.into()),
                offsets: at(first.into())..at(next.into()),
                max_timestamp: TimestampMs::NONE,
                pooled_size: 0,
            };
            let (number, at) = (first.into(), Monotonic::ZERO);
            spans.push(span, Added { number, at });
        }
        spans
    }

    fn ends(spans: &Spans) -> Vec<i64> {
        spans.0.keys().map(|it| it.get()).collect()
    }

    #[test]
    fn a_lookup_ends_at_a_hole() {
        let counts = [0, 2, 5, 6, 7, 8, 11, 12].map(|it| spans().from(at(it)).count());
        assert_eq!(counts, [2, 1, 1, 0, 0, 2, 1, 0]);
    }

    #[test]
    fn exactly_the_spans_that_overlap_a_range_are_removed() {
        for (range, removed, kept) in [
            (2..6, vec![6], vec![2, 10, 12]),
            (1..9, vec![2, 6, 10], vec![12]),
            (6..8, vec![], vec![2, 6, 10, 12]),
            (11..i64::MAX, vec![12], vec![2, 6, 10]),
            (12..i64::MAX, vec![], vec![2, 6, 10, 12]),
        ] {
            let mut spans = spans();
            let found = spans.split_off(at(range.start)..at(range.end));
            assert_eq!((ends(&found), ends(&spans)), (removed, kept));
        }
    }

    #[test]
    fn a_copy_has_all_its_bytes_or_none() {
        let mut hint = Offset::ZERO;
        let mut copy = |position, len| {
            spans().copy(SegmentPosition::new(Offset::ZERO, position), len, &mut hint)
        };
        assert_eq!(copy(1, 4).unwrap()[..], [1, 2, 3, 4]);
        assert_eq!((copy(5, 2), copy(7, 2)), (None, None));
        assert_eq!(copy(9, 3).unwrap()[..], [9, 10, 11]);
        assert_eq!(copy(11, 2), None);
    }
}
