//! The end of a log, as the journal records it.

use types::{Incarnation, LeaderEpoch, Offset};

use super::frame::{Entry, Extent};
use crate::mutants::{self, Mutant};

/// The state that the journal keeps for each log, which is enough to append to the log without
/// reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct LogEnd {
    pub(crate) incarnation: Incarnation,
    /// The log start offset.
    pub(crate) start: Offset,
    /// The base offset of the first segment.
    pub(crate) first_segment: Offset,
    /// The base offset of the last segment.
    pub(crate) segment: Offset,
    /// The length of the last segment, in bytes.
    pub(crate) position: u64,
    /// The log end offset.
    pub(crate) next: Offset,
    /// The latest leader epoch, which may have no records.
    pub(crate) epoch: LeaderEpoch,
    /// An offset from which the log is in `epoch`. The epoch may have started earlier.
    pub(crate) epoch_start: Offset,
    /// The number of truncations and resets. State that was saved under a lower count is invalid.
    pub(crate) truncations: u32,
    /// Whether an idempotent producer has ever written to the log.
    pub(crate) has_producers: bool,
    /// Whether the log has ever had a transactional batch or a marker.
    pub(crate) has_transactions: bool,
    /// Whether the log may have offset gaps, because it or its leader was compacted.
    pub(crate) has_gaps: bool,
    pub(crate) was_unsynced: bool,
    /// Compaction has removed tombstones below this offset, so a follower must have all records up
    /// to it.
    pub(crate) tombstones_removed: Offset,
    /// The last journaled high watermark, or `None` if the log is the only replica.
    pub(crate) replicated_watermark: Option<Offset>,
}

impl LogEnd {
    /// Returns the end of a new, empty log.
    pub(crate) fn empty(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            start: Offset::ZERO,
            first_segment: Offset::ZERO,
            segment: Offset::ZERO,
            position: 0,
            next: Offset::ZERO,
            epoch: LeaderEpoch::ZERO,
            epoch_start: Offset::ZERO,
            truncations: 0,
            has_producers: false,
            has_transactions: false,
            has_gaps: false,
            was_unsynced: false,
            tombstones_removed: Offset::ZERO,
            replicated_watermark: None,
        }
    }

    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Returns the log start offset.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// Returns the log end offset.
    pub fn end(&self) -> Offset {
        self.next
    }

    /// Returns the latest leader epoch, which may have no records.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns the last journaled high watermark, which may lag behind the real one.
    pub fn high_watermark(&self) -> Offset {
        self.replicated_watermark.unwrap_or(self.next)
    }

    /// Returns whether this replica may have acknowledged records without a sync, so that a power
    /// failure may have taken them. The current durability does not tell, because it can change
    /// while the node is down.
    ///
    /// This becomes true with a sync, before the first such record. It stays true until the replica
    /// appends with [`crate::Durability::Group`] and is not catching up.
    pub fn was_unsynced(&self) -> bool {
        self.was_unsynced
    }

    /// Returns whether the log has never been written to, in which case it has no directory.
    pub(crate) fn is_untouched(&self) -> bool {
        self.segment == Offset::ZERO && self.position == 0 && self.truncations == 0
    }

    /// Returns whether the log has a non-empty segment once its journal is replayed.
    pub(crate) fn has_files(&self) -> bool {
        self.position > 0 || self.segment > self.first_segment
    }

    /// Applies a journal entry.
    ///
    /// The write path and replay share this function, so that they always agree.
    pub(crate) fn apply(&mut self, entry: &Entry) {
        match *entry {
            Entry::Data(extent) | Entry::Direct { extent, .. } => self.append(&extent),
            Entry::Truncate {
                segment,
                position,
                next,
                epoch,
                epoch_start,
                truncations,
            } => {
                self.segment = segment;
                self.position = position;
                self.next = next;
                if epoch > self.epoch || !mutants::is_on(Mutant::OlderEpochDropped) {
                    (self.epoch, self.epoch_start) = (epoch, epoch_start);
                }
                // The truncation may remove the batch that contains the log start offset.
                self.start = self.start.min(next);
                self.replicated_watermark = self.replicated_watermark.map(|it| it.min(next));
                self.tombstones_removed = self.tombstones_removed.min(next);
                self.truncations = truncations;
            }
            Entry::Begin {
                first,
                truncations,
                inherited,
            } => {
                *self = Self {
                    start: first,
                    first_segment: first,
                    segment: first,
                    next: first,
                    epoch: inherited.map_or(LeaderEpoch::ZERO, |it| it.epoch),
                    epoch_start: inherited.map_or(first, |it| it.epoch_start),
                    has_producers: inherited.is_some(),
                    has_transactions: inherited.is_some_and(|it| it.has_transactions),
                    truncations,
                    was_unsynced: self.was_unsynced,
                    replicated_watermark: self.replicated_watermark.map(|_| first),
                    ..Self::empty(self.incarnation)
                }
            }
            Entry::Start { segment, first } => {
                self.start = first;
                self.first_segment = segment;
                self.replicated_watermark = self
                    .replicated_watermark
                    .map(|watermark| watermark.max(first));
                if segment > self.segment {
                    // Every segment was deleted, and the next batch starts a new one.
                    self.segment = segment;
                    self.position = 0;
                }
            }
            Entry::Segment { first } => {
                self.segment = first;
                self.position = 0;
            }
            Entry::Epoch { epoch, first } => (self.epoch, self.epoch_start) = (epoch, first),
            Entry::Compact {
                tombstones,
                has_gaps,
                ..
            } => {
                self.has_gaps |= has_gaps;
                self.tombstones_removed = self.tombstones_removed.max(tombstones);
            }
            Entry::Tombstones { removed, lowers } => self.move_tombstone_mark(removed, lowers),
        }
    }

    fn move_tombstone_mark(&mut self, removed: Offset, lowers: bool) {
        self.tombstones_removed = if lowers {
            self.tombstones_removed.min(removed)
        } else {
            self.tombstones_removed.max(removed)
        };
    }

    fn append(&mut self, extent: &Extent) {
        if extent.epoch < self.epoch && mutants::is_on(Mutant::OlderEpochDropped) {
            return;
        }
        self.segment = extent.segment;
        self.position = extent.end();
        self.next = extent.next;
        // The batch's epoch may be older if the latest epoch is empty.
        if extent.epoch != self.epoch {
            (self.epoch, self.epoch_start) = (extent.epoch, extent.first);
        }
        self.has_producers |= extent.has_producers;
        self.has_transactions |= extent.has_transactions;
        self.has_gaps |= extent.has_gaps;
        self.was_unsynced = extent.was_unsynced;
        self.replicated_watermark = extent.replicated_watermark;
    }
}
