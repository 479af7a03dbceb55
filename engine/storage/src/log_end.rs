//! Where a log ends: what a journal knows of each of its logs.

use std::io;
use std::path::Path;

use runtime::{File, OpenMode};
use types::{Incarnation, LeaderEpoch, Offset};

use crate::frame::{Entry, Extent};
use crate::layout::segment_name;
use crate::mutants::{self, Mutant};

/// The state of one log that its journal keeps: enough to go on with the log without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// Which log.
    pub(crate) incarnation: Incarnation,
    /// The first offset that can be read.
    pub(crate) start: Offset,
    /// The base offset of the first segment.
    pub(crate) first_segment: Offset,
    /// The base offset of the last segment.
    pub(crate) segment: Offset,
    /// The length of the last segment, in bytes.
    pub(crate) position: u64,
    /// The offset of the next record.
    pub(crate) next: Offset,
    /// The latest leader epoch, with or without a record.
    pub(crate) epoch: LeaderEpoch,
    /// From here on the log is in that epoch, which may have started earlier.
    pub(crate) epoch_start: Offset,
    /// How often the log was truncated or begun anew: what was noted before the last time is not believed.
    pub(crate) truncations: u32,
    /// Whether an idempotent producer ever wrote to it.
    pub(crate) has_producers: bool,
    /// Whether offsets may be missing: compaction removed something, here or where it was copied from.
    pub(crate) has_gaps: bool,
    /// Below it compaction removed tombstones: whoever copies the log has to have all up to there.
    pub(crate) tombstones_removed: Offset,
    /// What the log was told of the high watermark, as far as the journal knows; `None` if the log is the
    /// only replica.
    pub(crate) told_watermark: Option<Offset>,
}

impl LogEnd {
    /// Returns the end of a log that holds nothing yet.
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
            has_gaps: false,
            tombstones_removed: Offset::ZERO,
            told_watermark: None,
        }
    }

    /// Returns which log this is.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Returns the offset of the next record.
    pub fn end(&self) -> Offset {
        self.next
    }

    /// Returns the high watermark, which may have moved on since the journal was told.
    pub fn high_watermark(&self) -> Offset {
        self.told_watermark.unwrap_or(self.next)
    }

    /// Returns whether nothing was ever written: the log has no directory then.
    pub(crate) fn is_untouched(&self) -> bool {
        self.segment == Offset::ZERO && self.position == 0 && self.truncations == 0
    }

    /// Returns whether the log has a segment with something in it once its journal is replayed.
    pub(crate) fn has_files(&self) -> bool {
        self.position > 0 || self.segment > self.first_segment
    }

    /// Gives the last segment in a log's directory its exact length, as if another followed.
    pub(crate) async fn close_files(&self, directory: &Path) -> io::Result<()> {
        let path = directory.join(segment_name(self.segment));
        if self.position > 0 && runtime::exists(&path).await? {
            let file = File::open(&path, OpenMode::Existing).await?;
            file.set_len(self.position).await?;
            file.sync_data().await?;
            file.close().await?;
        }
        Ok(())
    }

    /// Moves the end over a journal entry.
    ///
    /// Appending and replay share this, so that both see one log.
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
                // The cut may go through the batch that the start lies in.
                self.start = self.start.min(next);
                self.told_watermark = self.told_watermark.map(|told| told.min(next));
                self.tombstones_removed = self.tombstones_removed.min(next);
                self.truncations = truncations;
            }
            Entry::Begin { first, truncations } => {
                *self = Self {
                    start: first,
                    first_segment: first,
                    segment: first,
                    next: first,
                    epoch_start: first,
                    truncations,
                    told_watermark: self.told_watermark.map(|_| first),
                    ..Self::empty(self.incarnation)
                }
            }
            Entry::Start { segment, first } => {
                self.start = first;
                self.first_segment = segment;
                self.told_watermark = self.told_watermark.map(|told| told.max(first));
                if segment > self.segment {
                    // Every segment was deleted; the next batch begins one.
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
            Entry::Tombstones { removed } => {
                self.tombstones_removed = self.tombstones_removed.max(removed);
            }
        }
    }

    fn append(&mut self, extent: &Extent) {
        if extent.epoch < self.epoch && mutants::is_on(Mutant::OlderEpochDropped) {
            return;
        }
        self.segment = extent.segment;
        self.position = extent.end();
        self.next = extent.next;
        // It may be an older one: the latest has no record then.
        if extent.epoch != self.epoch {
            (self.epoch, self.epoch_start) = (extent.epoch, extent.first);
        }
        self.has_producers |= extent.has_producers;
        self.has_gaps |= extent.has_gaps;
        self.told_watermark = extent.told_watermark;
    }
}
