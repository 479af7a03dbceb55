//! The segments of one log, and everything in memory that refers to their files.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, Range};

use types::Offset;

use super::tail::SegmentPosition;
use crate::faults::Missing;
use crate::index::{IndexTail, Indexed};

/// The maximum number of cursors per log.
const CURSORS_MAX: usize = 16;

/// The position at which a read ended, which saves a sequential reader the index lookup.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    offset: Offset,
    at: SegmentPosition,
}

/// A log's segments by base offset. A segment is open until all its batches are written and synced
/// and its file has its final length. Closed segments of earlier runs are known only after a load.
///
/// Every closed segment precedes every open one, and no closed segment has unsynced writes.
#[derive(Debug)]
pub(crate) struct Segments {
    /// Closed segments and their lengths in bytes.
    closed: BTreeMap<Offset, u64>,
    /// Open segments, and the index entries that are not yet in their files.
    open: BTreeMap<Offset, IndexTail>,
    /// Segments written to since their last sync.
    unsynced: BTreeSet<Offset>,
    /// The segments whose files are placeholders.
    missing: BTreeMap<Offset, Missing>,
    /// Damaged segments whose loss an operator has accepted.
    loss_accepted: BTreeSet<Offset>,
    cursors: VecDeque<Cursor>,
    revision: u64,
    /// A replaced segment whose `.index` and `.aborted` files still describe the old file.
    stale_index: Option<Offset>,
}

impl Segments {
    pub(super) fn new(active: Offset) -> Self {
        Self {
            closed: BTreeMap::new(),
            open: BTreeMap::from([(active, IndexTail::default())]),
            unsynced: BTreeSet::new(),
            missing: BTreeMap::new(),
            loss_accepted: BTreeSet::new(),
            cursors: VecDeque::new(),
            revision: 0,
            stale_index: None,
        }
    }

    /// Returns the segments of the empty log that replaces this one.
    pub(crate) fn after_reset(&self, active: Offset) -> Self {
        Self {
            revision: self.revision + 1,
            ..Self::new(active)
        }
    }

    /// Returns the closed segments and their lengths in bytes.
    pub(crate) fn closed(&self) -> &BTreeMap<Offset, u64> {
        &self.closed
    }

    pub(crate) fn is_closed(&self, base: Offset) -> bool {
        self.closed.contains_key(&base)
    }

    /// Returns whether the segment's `.index` and `.aborted` files describe a replaced file.
    pub(crate) fn has_stale_index(&self, base: Offset) -> bool {
        self.stale_index == Some(base)
    }

    /// Returns whether the segment is closed, and not in the middle of a replacement.
    pub(crate) fn is_settled(&self, base: Offset) -> bool {
        self.is_closed(base) && !self.has_stale_index(base)
    }

    /// Returns the last segment that starts at or below `offset`.
    pub(crate) fn containing(&self, offset: Offset) -> Option<Offset> {
        let open = self.open.range(..=offset).next_back().map(|it| *it.0);
        open.or_else(|| self.closed.range(..=offset).next_back().map(|it| *it.0))
    }

    /// Returns the first segment that starts above `offset`.
    pub(crate) fn after(&self, offset: Offset) -> Option<Offset> {
        let after = (Bound::Excluded(offset), Bound::Unbounded);
        let closed = self.closed.range(after).next().map(|it| *it.0);
        closed.or_else(|| self.open.range(after).next().map(|it| *it.0))
    }

    /// Returns the end of an open segment's index.
    pub(crate) fn index(&self, base: Offset) -> Option<&IndexTail> {
        self.open.get(&base)
    }

    pub(crate) fn index_mut(&mut self, base: Offset) -> Option<&mut IndexTail> {
        self.open.get_mut(&base)
    }

    /// Returns what a segment lacks, if its file is a placeholder.
    pub(crate) fn missing(&self, base: Offset) -> Option<&Missing> {
        self.missing.get(&base)
    }

    pub(crate) fn is_missing(&self, base: Offset) -> bool {
        self.missing.contains_key(&base)
    }

    /// Iterates over the segments that have missing records at or after `offset`, oldest first.
    pub(crate) fn missing_from(&self, offset: Offset) -> impl Iterator<Item = (Offset, &Missing)> {
        let all = self.missing.iter().map(|(&base, missing)| (base, missing));
        all.filter(move |(_, missing)| missing.next > offset)
    }

    pub(crate) fn is_loss_accepted(&self, base: Offset) -> bool {
        self.loss_accepted.contains(&base)
    }

    /// Returns a number that grows whenever a segment's file is replaced in this run.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the position of `offset`, if a recent read ended there.
    pub(crate) fn cursor(&self, offset: Offset) -> Option<SegmentPosition> {
        let known = self.cursors.iter().find(|cursor| cursor.offset == offset);
        known.map(|cursor| cursor.at)
    }

    /// Records the position at which a read ended.
    pub(crate) fn save_cursor(&mut self, offset: Offset, at: SegmentPosition) {
        self.cursors.retain(|cursor| cursor.offset != offset);
        if self.cursors.len() == CURSORS_MAX {
            self.cursors.pop_front();
        }
        self.cursors.push_back(Cursor { offset, at });
    }

    /// Adds a closed segment of an earlier run.
    pub(crate) fn add_loaded(&mut self, base: Offset, length: u64) {
        self.closed.insert(base, length);
        self.check();
    }

    /// Starts a segment, or restarts an open one.
    pub(crate) fn open(&mut self, base: Offset, index: IndexTail) {
        self.open.insert(base, index);
        self.check();
    }

    /// Indexes a batch at the end of an open segment, with an entry every `interval` bytes.
    pub(crate) fn append(&mut self, base: Offset, batch: &Indexed, interval: u64) {
        self.open.entry(base).or_default().record(batch, interval);
    }

    /// Records a write that the next checkpoint must sync.
    pub(crate) fn mark_written(&mut self, base: Offset) {
        self.unsynced.insert(base);
        self.check();
    }

    /// Returns the segments written to since the last call, which the caller must sync.
    pub(crate) fn take_unsynced(&mut self) -> BTreeSet<Offset> {
        std::mem::take(&mut self.unsynced)
    }

    pub(crate) fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// Closes the first open segment, which is synced. Returns what is left of its index.
    pub(crate) fn close(&mut self, base: Offset, length: u64) -> Option<IndexTail> {
        let index = self.open.remove(&base);
        self.unsynced.remove(&base);
        self.closed.insert(base, length);
        self.check();
        index
    }

    /// Gives up the open segments below `base`. The one that ends at `written` may have a file, so it
    /// counts as closed until it is deleted.
    pub(crate) fn abandon_below(&mut self, base: Offset, written: SegmentPosition) {
        self.closed.insert(written.segment, written.position);
        self.open = self.open.split_off(&base);
        self.unsynced = self.unsynced.split_off(&base);
        self.check();
    }

    /// Removes the closed segments below `base`, and returns them with their lengths.
    pub(crate) fn delete_below(&mut self, base: Offset) -> BTreeMap<Offset, u64> {
        let kept = self.closed.split_off(&base);
        let deleted = std::mem::replace(&mut self.closed, kept);
        self.missing = self.missing.split_off(&base);
        self.loss_accepted = self.loss_accepted.split_off(&base);
        self.cursors.retain(|cursor| cursor.at.segment >= base);
        self.check();
        deleted
    }

    /// Removes everything from `at` on. That segment is then open, with the given index.
    pub(crate) fn truncate(&mut self, at: SegmentPosition, index: IndexTail) {
        self.closed.retain(|&base, _| base < at.segment);
        self.unsynced.retain(|&base| base < at.segment);
        self.open.retain(|&base, _| base < at.segment);
        self.open.insert(at.segment, index);
        self.cursors.clear();
        let remains = |base: Offset| (base, 0) < (at.segment, at.position);
        self.missing.retain(|&base, _| remains(base));
        self.loss_accepted.retain(|&base| remains(base));
        self.check();
    }

    /// Replaces the closed segments of a range with one file. Its index is stale until
    /// [`Self::finish_replacement`].
    pub(crate) fn replace(&mut self, range: Range<Offset>, length: u64) {
        assert!(self.is_closed(range.start));
        for (base, _) in self.closed.extract_if(range.clone(), |_, _| true) {
            self.missing.remove(&base);
            self.loss_accepted.remove(&base);
        }
        self.closed.insert(range.start, length);
        self.cursors.retain(|it| !range.contains(&it.at.segment));
        self.revision += 1;
        self.stale_index = Some(range.start);
        self.check();
    }

    pub(crate) fn finish_replacement(&mut self) {
        self.stale_index = None;
    }

    /// Forgets all positions, because a segment's path may now refer to a different file.
    pub(crate) fn invalidate_files(&mut self) {
        self.cursors.clear();
        self.revision += 1;
    }

    /// Records that a segment's file is a placeholder.
    pub(crate) fn mark_missing(&mut self, base: Offset, missing: Missing) {
        self.missing.insert(base, missing);
    }

    /// Records the length of a new placeholder, if its segment is closed.
    pub(crate) fn shrink_to_placeholder(&mut self, base: Offset, length: u64) {
        if let Some(known) = self.closed.get_mut(&base) {
            *known = length;
        }
    }

    /// Removes a closed segment that the placeholder before it now covers.
    pub(crate) fn merge_into_placeholder(&mut self, base: Offset) {
        self.closed.remove(&base);
        self.missing.remove(&base);
        self.check();
    }

    /// Gives the offsets of a missing segment from `at` on a placeholder of `length` bytes.
    pub(crate) fn split(&mut self, base: Offset, at: Offset, length: u64) {
        self.closed.insert(at, length);
        if self.is_loss_accepted(base) {
            self.loss_accepted.insert(at);
        }
        self.revision += 1;
        self.check();
    }

    /// Allows repairs of these segments to drop the records that no replica has.
    pub(crate) fn accept_loss(&mut self, damaged: &[Offset]) {
        self.loss_accepted.extend(damaged);
    }

    /// Ends the effect of [`Self::accept_loss`].
    pub(crate) fn refuse_loss(&mut self) {
        self.loss_accepted.clear();
    }

    fn check(&self) {
        let Some((closed, _)) = self.closed.last_key_value() else {
            return;
        };
        let open = self.open.keys().next();
        let unsynced = self.unsynced.first();
        assert!(
            open.into_iter().chain(unsynced).all(|base| closed < base),
            "segment {closed} is closed, but {open:?} is open and {unsynced:?} is unsynced"
        );
    }
}
