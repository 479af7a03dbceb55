//! The newest entries of a segment's index, which are kept in memory until they are written to the
//! file.

use record::BatchHeader;
use types::{LeaderEpoch, Monotonic, Offset, TimestampMs};

use super::entry::Entry;
use super::span::Span;

/// Entries are at least their position divided by this value apart, regardless of the configured
/// interval. The index of the largest segment (2 GiB) then has under 1.6 million entries, which
/// keeps it below the size limit for reading.
const SPACING_DIVISOR: u64 = 1 << 18;

/// The properties of a batch that the index needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Indexed {
    /// The base offset.
    pub(crate) offset: Offset,
    /// The offset after the last record.
    pub(crate) next: Offset,
    /// The position in the segment, in bytes.
    pub(crate) position: u64,
    pub(crate) max_timestamp: TimestampMs,
    pub(crate) epoch: LeaderEpoch,
}

/// The index entries of an open segment that are not yet in its index file.
#[derive(Clone, Debug)]
pub(crate) struct IndexTail {
    /// The number of entries in the file. Only valid once the log is loaded.
    pub(crate) flushed: u64,
    /// The log's truncation count when the file was created. Only valid if the file has entries.
    pub(crate) truncations: u32,
    /// The entries that follow those in the file.
    pub(crate) pending: Vec<Entry>,
    /// The time of the last write to the file in this run.
    pub(crate) flushed_at: Monotonic,
    /// The largest timestamp of the batches seen so far.
    pub(crate) max_timestamp: TimestampMs,
    /// The position of the last batch that may border on a gap, until the file covers it.
    pub(crate) unsaved_gap: Option<u64>,
    last: Option<(u64, LeaderEpoch)>,
    /// Boxed, because each log's B-tree has room for eleven tails.
    newest: Option<Box<Newest>>,
    /// The batches after the last entry, and whether any of them follows a gap.
    span: Span,
    has_gap: bool,
    is_closed: bool,
}

/// The last batch recorded: the entry that it has or would get, and its end offset.
#[derive(Clone, Copy, Debug)]
struct Newest {
    entry: Entry,
    next: Offset,
}

impl Default for IndexTail {
    fn default() -> Self {
        Self {
            flushed: 0,
            truncations: 0,
            pending: Vec::new(),
            flushed_at: Monotonic::ZERO,
            max_timestamp: TimestampMs::NONE,
            unsaved_gap: None,
            last: None,
            newest: None,
            span: Span::EMPTY,
            has_gap: false,
            is_closed: false,
        }
    }
}

impl IndexTail {
    /// Records the next batch. It gets an entry if it is at least `interval` bytes after the last
    /// entry, if its epoch differs, or if a span with a gap is full.
    pub(crate) fn record(&mut self, batch: &Indexed, interval: u64) {
        let previous_end = self.newest.as_ref().map(|it| it.next);
        let is_after_gap = previous_end.is_some_and(|end| batch.offset > end);
        let is_new_epoch = self.last.is_some_and(|(_, epoch)| batch.epoch != epoch);
        if is_new_epoch || (is_after_gap && !self.has_gap && self.span.is_full()) {
            self.index_newest();
        }
        self.has_gap |= is_after_gap;
        if is_after_gap || self.last.is_none() {
            self.unsaved_gap = Some(batch.position);
        }
        let entry = Entry {
            offset: batch.offset,
            position: batch.position,
            max_timestamp: self.max_timestamp,
            epoch: batch.epoch,
            span: if self.has_gap { self.span } else { Span::EMPTY },
        };
        let newest = Newest {
            entry,
            next: batch.next,
        };
        **self.newest.get_or_insert_with(|| Box::new(newest)) = newest;
        let is_due = self
            .last
            .is_none_or(|(last, _)| batch.position >= Self::next_due(last, interval));
        if is_due || is_new_epoch || entry.span.is_full() {
            self.index_newest();
        } else if self.unindexed().is_some() {
            self.span = self.span.with(batch.offset);
        }
        self.max_timestamp = self.max_timestamp.max(batch.max_timestamp);
    }

    /// Gives the newest batch an entry, unless it has one.
    fn index_newest(&mut self) {
        if let Some(entry) = self.unindexed() {
            self.pending.push(entry);
            self.last = Some((entry.position, entry.epoch));
            self.span = Span::EMPTY;
            self.has_gap = false;
        }
    }

    fn unindexed(&self) -> Option<Entry> {
        let entry = self.newest.as_ref()?.entry;
        let is_new = self.last.is_none_or(|(last, _)| last < entry.position);
        is_new.then_some(entry)
    }

    /// Returns the entry that would cover the gaps after the last one, if there are any.
    pub(crate) fn provisional(&self) -> Option<Entry> {
        self.unindexed().filter(|_| self.has_gap)
    }

    /// Adds the [`IndexTail::provisional`] entry, so that it can be written.
    pub(crate) fn cover_gaps(&mut self) {
        if self.has_gap {
            self.index_newest();
        }
    }

    /// Gives the newest batch an entry if the log has moved on to a later epoch, which damage could
    /// otherwise give to that batch.
    pub(crate) fn end_epoch_before(&mut self, latest: LeaderEpoch) {
        if self.last.is_some_and(|(_, epoch)| epoch < latest) {
            self.index_newest();
        }
    }

    /// Records that a gap may follow the newest batch, as after a truncation.
    pub(crate) fn end_with_gap(&mut self) {
        self.index_newest();
        self.unsaved_gap = self.last.map(|(position, _)| position);
    }

    /// Forgets the unwritten batches from `position` on, which have moved to another segment. No
    /// further batch may be recorded.
    pub(crate) fn forget_from(&mut self, position: u64) {
        self.pending.retain(|entry| entry.position < position);
        self.newest.take_if(|it| it.entry.position >= position);
    }

    /// Returns the position from which a batch gets an entry, if the last one is at `position`.
    pub(crate) fn next_due(position: u64, interval: u64) -> u64 {
        position + interval.max(position / SPACING_DIVISOR)
    }

    /// Adds the final entry, which points at the end of the closed segment.
    pub(crate) fn close(&mut self, offset: Offset, position: u64) {
        // No later batch can contradict the last one.
        self.index_newest();
        // The last entry has the current epoch, because every change of epoch has an entry.
        let epoch = self.last.map_or(LeaderEpoch::ZERO, |(_, epoch)| epoch);
        self.pending.push(Entry {
            offset,
            position,
            max_timestamp: self.max_timestamp,
            epoch,
            span: Span::EMPTY,
        });
        self.is_closed = true;
    }

    /// Returns whether the final entry has been added.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Prepends the entries found by loading the segment to those that this run has added.
    pub(crate) fn prepend(&mut self, flushed: u64, mut loaded: Self) {
        if self.pending.is_empty() {
            self.newest = loaded.newest.take();
            self.span = loaded.span;
            self.has_gap = loaded.has_gap;
        } else {
            loaded.index_newest();
            if let Some(newest) = &mut self.newest {
                newest.entry.max_timestamp = newest.entry.max_timestamp.max(loaded.max_timestamp);
            }
        }
        self.unsaved_gap = self.unsaved_gap.or(loaded.unsaved_gap);
        for entry in &mut self.pending {
            entry.max_timestamp = entry.max_timestamp.max(loaded.max_timestamp);
        }
        self.max_timestamp = self.max_timestamp.max(loaded.max_timestamp);
        self.last = self.last.or(loaded.last);
        let added = std::mem::replace(&mut self.pending, loaded.pending);
        self.pending.extend(added);
        self.flushed = flushed;
    }

    /// Prepends entries that were read from a file, so that they are written again.
    pub(crate) fn restore(&mut self, entries: Vec<Entry>) {
        let added = std::mem::replace(&mut self.pending, entries);
        self.pending.extend(added);
    }

    /// Creates a tail that continues after `entry`, the last one in a file. The batches from that
    /// entry on still have to be scanned.
    pub(crate) fn after(entry: &Entry) -> Self {
        Self {
            max_timestamp: entry.max_timestamp,
            last: Some((entry.position, entry.epoch)),
            ..Self::default()
        }
    }
}

impl Indexed {
    /// Describes a stored batch. An empty one keeps the timestamp of its removed records, which
    /// must not count.
    pub(crate) fn of(header: &BatchHeader, position: u64, epoch: LeaderEpoch) -> Self {
        Self {
            offset: header.base_offset(),
            next: header
                .base_offset()
                .advance(header.last_offset_delta().cast_unsigned() + 1),
            position,
            max_timestamp: match header.record_count() {
                0 => TimestampMs::NONE,
                _ => header.max_timestamp(),
            },
            epoch,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(offset: i64, position: u64, timestamp: i64, epoch: i32) -> Indexed {
        Indexed {
            offset: Offset::new(offset).unwrap(),
            next: Offset::new(offset + 1).unwrap(),
            position,
            max_timestamp: TimestampMs(timestamp),
            epoch: LeaderEpoch::new(epoch).unwrap(),
        }
    }

    #[test]
    fn entries_are_added_at_intervals_and_epoch_changes() {
        let mut tail = IndexTail::default();
        for (offset, position, timestamp, epoch) in [
            (0, 0, 5, 0),
            (1, 50, 9, 0),
            (2, 100, 3, 0),
            (3, 120, 4, 1),
            (4, 130, 4, 1),
        ] {
            tail.record(&batch(offset, position, timestamp, epoch), 100);
        }
        let entries: Vec<_> = tail
            .pending
            .iter()
            .map(|e| (e.position, e.max_timestamp.0))
            .collect();
        assert_eq!(entries, vec![(0, -1), (100, 9), (120, 9)]);
    }

    #[test]
    fn the_index_of_the_largest_segment_can_be_read_with_the_smallest_interval() {
        let (mut tail, mut count) = (IndexTail::default(), 0);
        let mut position = 0;
        while position < 1 << 31 {
            tail.record(&batch(0, position, 0, 0), 0);
            count += tail.pending.drain(..).count();
            // The smallest batch has 61 bytes. Skip the batches that cannot get an entry.
            position += 61 * (position / SPACING_DIVISOR / 61 / 2).max(1);
        }
        assert!(count * crate::index::ENTRY_SIZE < 60 << 20, "{count}");
    }

    #[test]
    fn a_span_with_a_gap_counts_all_batches_between_its_entries() {
        let mut tail = IndexTail::default();
        for (offset, position) in (0..200).chain((300..700).step_by(2)).zip(0..) {
            tail.record(&batch(offset, position, 0, 0), 1 << 30);
        }
        tail.cover_gaps();
        let entries = tail.pending.iter().map(|it| (it.position, it.span.count()));
        assert_eq!(
            entries.collect::<Vec<_>>(),
            [(0, 0), (199, 0), (328, 128), (399, 70)]
        );
    }

    #[test]
    fn the_last_batch_of_an_epoch_or_segment_has_an_entry() {
        let mut tail = IndexTail::default();
        for (offset, position) in (0..6).zip(0..) {
            tail.record(&batch(offset, position, 0, i32::from(offset > 2)), 100);
        }
        tail.close(Offset::new(6).unwrap(), 6);
        let positions: Vec<_> = tail.pending.iter().map(|it| it.position).collect();
        assert_eq!(positions, [0, 2, 3, 5, 6]);
    }

    #[test]
    fn a_batch_that_has_moved_to_another_segment_gets_no_entry() {
        let mut tail = IndexTail::default();
        for (offset, position) in [0, 1, 2, 5].into_iter().zip(0..) {
            tail.record(&batch(offset, position, 0, 0), 100);
        }
        tail.forget_from(2);
        assert_eq!(tail.provisional(), None);
        tail.close(Offset::new(2).unwrap(), 2);
        let positions: Vec<_> = tail.pending.iter().map(|it| it.position).collect();
        assert_eq!(positions, [0, 2]);
    }

    #[test]
    fn prepending_raises_the_timestamps_of_later_entries() {
        let mut loaded = IndexTail::default();
        loaded.record(&batch(0, 0, 50, 0), 100);
        let mut tail = IndexTail::default();
        tail.record(&batch(1, 200, 7, 0), 100);
        tail.prepend(3, loaded);
        let timestamps: Vec<_> = tail.pending.iter().map(|e| e.max_timestamp.0).collect();
        assert_eq!((timestamps, tail.flushed), (vec![-1, 50], 3));
        assert_eq!(tail.max_timestamp, TimestampMs(50));
    }
}
