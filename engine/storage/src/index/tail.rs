//! The newest entries of a segment's index, which are kept in memory until they are written to the
//! file.

use record::BatchHeader;
use types::{LeaderEpoch, Monotonic, Offset, TimestampMs};

use super::entry::Entry;

/// Entries are at least their position divided by this value apart, regardless of the configured
/// interval. The index of the largest segment (2 GiB) then has under 1.6 million entries, which
/// keeps it below the size limit for reading.
const SPACING_DIVISOR: u64 = 1 << 18;

/// The properties of a batch that the index needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Indexed {
    /// The base offset.
    pub(crate) offset: Offset,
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
    last: Option<(u64, LeaderEpoch)>,
    is_closed: bool,
}

impl Default for IndexTail {
    fn default() -> Self {
        Self {
            flushed: 0,
            truncations: 0,
            pending: Vec::new(),
            flushed_at: Monotonic::ZERO,
            max_timestamp: TimestampMs::NONE,
            last: None,
            is_closed: false,
        }
    }
}

impl IndexTail {
    /// Records the next batch. It gets an entry if it is at least `interval` bytes after the last
    /// entry, or if its epoch differs.
    pub(crate) fn record(&mut self, batch: &Indexed, interval: u64) {
        let is_due = self.last.is_none_or(|(position, epoch)| {
            batch.position >= Self::next_due(position, interval) || batch.epoch != epoch
        });
        if is_due {
            self.pending.push(Entry {
                offset: batch.offset,
                position: batch.position,
                max_timestamp: self.max_timestamp,
                epoch: batch.epoch,
            });
            self.last = Some((batch.position, batch.epoch));
        }
        self.max_timestamp = self.max_timestamp.max(batch.max_timestamp);
    }

    /// Returns the position from which a batch gets an entry, if the last one is at `position`.
    pub(crate) fn next_due(position: u64, interval: u64) -> u64 {
        position + interval.max(position / SPACING_DIVISOR)
    }

    /// Adds the final entry, which points at the end of the closed segment.
    pub(crate) fn close(&mut self, offset: Offset, position: u64) {
        // The last entry has the current epoch, because every change of epoch has an entry.
        let epoch = self.last.map_or(LeaderEpoch::ZERO, |(_, epoch)| epoch);
        self.pending.push(Entry {
            offset,
            position,
            max_timestamp: self.max_timestamp,
            epoch,
        });
        self.is_closed = true;
    }

    /// Returns whether the final entry has been added.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Prepends the entries found by loading the segment to those that this run has added.
    pub(crate) fn prepend(&mut self, flushed: u64, loaded: Self) {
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
