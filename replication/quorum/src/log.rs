//! The raft-rs `Storage`, which holds all entries since the last snapshot in memory, whether or not
//! they are on disk yet.
//!
//! Entries are never evicted, because raft-rs can fetch them asynchronously only when sending them.

use std::cell::Cell;
use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::util::limit_size;
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};
use types::quorum::{EntryId, LogContent, TERM_STARTS_MAX, TermStart};

use crate::convert::{
    entry_from_raft, entry_id, entry_to_raft, hard_state_to_raft, membership_to_raft, term_start_of,
};

/// The number of entries retained below a snapshot, so that slightly lagging members do not need
/// the snapshot.
const KEPT_BELOW_SNAPSHOT: u64 = 1_000;

pub(crate) struct Log {
    hard_state: HardState,
    /// The membership in the snapshot that the log was opened with.
    membership: ConfState,
    /// The entry that precedes the first one in `entries`.
    base: EntryId,
    entries: VecDeque<Entry>,
    /// The term IDs of the snapshot and of all later entries.
    term_starts: Vec<TermStart>,
    /// This member's latest snapshot, kept while other members need it.
    snapshot: Option<Snapshot>,
    is_snapshot_wanted: Cell<bool>,
}

impl Log {
    pub(crate) fn new(content: LogContent) -> Self {
        let entries = content.entries.into_iter();
        let entries = entries.map(|entry| entry_to_raft(entry.id, entry.kind, entry.data));
        let entries: VecDeque<Entry> = entries.collect();
        let mut term_starts = content.snapshot.term_starts;
        term_starts.extend(entries.iter().filter_map(term_start_of));
        Self {
            hard_state: hard_state_to_raft(&content.hard_state),
            membership: membership_to_raft(&content.snapshot.membership),
            base: content.snapshot.last,
            entries,
            term_starts,
            snapshot: None,
            is_snapshot_wanted: Cell::new(false),
        }
    }

    pub(crate) fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    pub(crate) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Appends entries, replacing existing ones at the same and higher indexes.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first() {
            self.entries.truncate(self.position(first.index));
            self.entries.extend(entries.iter().cloned());
            self.term_starts.retain(|it| it.entry.index < first.index);
            self.term_starts
                .extend(entries.iter().filter_map(term_start_of));
        }
    }

    pub(crate) fn entry(&self, index: u64) -> Option<&Entry> {
        (index > self.base.index).then(|| self.entries.get(self.position(index)))?
    }

    pub(crate) fn term_starts(&self) -> &[TermStart] {
        &self.term_starts
    }

    /// Returns the term IDs for a snapshot that ends at `index`.
    pub(crate) fn term_starts_until(&self, index: u64) -> Vec<TermStart> {
        let end = self
            .term_starts
            .partition_point(|it| it.entry.index <= index);
        self.term_starts[end.saturating_sub(TERM_STARTS_MAX)..end].to_vec()
    }

    /// Returns whether the log is known to have proposed data after `index`.
    pub(crate) fn has_data_after(&self, index: u64) -> bool {
        let mut later = self.entries.iter().rev().take_while(|it| it.index > index);
        later.any(|it| !it.data.is_empty() && it.context.is_empty())
    }

    /// Discards all entries and restarts the log after a snapshot that ends at `last`.
    pub(crate) fn reset_to_snapshot(&mut self, last: EntryId, term_starts: Vec<TermStart>) {
        self.base = last;
        self.term_starts = term_starts;
        self.entries.clear();
        self.snapshot = None;
    }

    /// Discards the entries covered by a snapshot that ends at `last`, except for the newest ones.
    pub(crate) fn compact(&mut self, last: EntryId) {
        let kept_from = last.index.saturating_sub(KEPT_BELOW_SNAPSHOT);
        while let Some(first) = self.entries.pop_front_if(|entry| entry.index <= kept_from) {
            self.base = entry_id(&first);
        }
        let covered = self
            .term_starts
            .partition_point(|it| it.entry.index <= self.base.index);
        self.term_starts
            .drain(..covered.saturating_sub(TERM_STARTS_MAX));
    }

    /// Returns the entries after `index`.
    pub(crate) fn entries_after(&self, index: u64) -> Vec<types::quorum::Entry> {
        let entries = self.entries.range(self.position(index + 1)..);
        entries.map(entry_from_raft).collect()
    }

    /// Returns whether another member needs a snapshot and no suitable one is available.
    pub(crate) fn is_snapshot_wanted(&self) -> bool {
        self.is_snapshot_wanted.get()
    }

    /// Stores a snapshot for the members that need one.
    pub(crate) fn offer(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
        self.is_snapshot_wanted.set(false);
    }

    pub(crate) fn drop_snapshot(&mut self) {
        self.snapshot = None;
    }

    /// Converts a log index to a position in `entries`. Panics if the index is not above `base`.
    fn position(&self, index: u64) -> usize {
        let position = index.checked_sub(self.base.index + 1);
        let position = position.expect("committed entries are not written again");
        usize::try_from(position).expect("the log is in memory")
    }
}

impl Storage for Log {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(
            self.hard_state.clone(),
            self.membership.clone(),
        ))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.base.index {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last_index()? + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let entries = self.entries.range(self.position(low)..self.position(high));
        let mut entries = entries.cloned().collect();
        limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index < self.base.index {
            return Err(Error::Store(StorageError::Compacted));
        }
        if index == self.base.index {
            return Ok(self.base.term);
        }
        let entry = self.entries.get(self.position(index));
        entry
            .map(|entry| entry.term)
            .ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.base.index + 1)
    }

    fn last_index(&self) -> Result<u64> {
        let last = self.entries.back();
        Ok(last.map_or(self.base.index, |entry| entry.index))
    }

    /// Returns the stored snapshot if it is usable, and otherwise requests a fresh one. A receiver
    /// drops a snapshot whose membership does not include it, and a snapshot older than the
    /// retained entries would have to be followed by another.
    fn snapshot(&self, min_index: u64, to: u64) -> Result<Snapshot> {
        let is_usable = |snapshot: &&Snapshot| {
            let metadata = snapshot.get_metadata();
            let members = metadata.get_conf_state();
            let named = [&members.voters, &members.learners, &members.voters_outgoing];
            metadata.index >= min_index.max(self.base.index)
                && named.iter().any(|members| members.contains(&to))
        };
        let snapshot = self.snapshot.as_ref().filter(is_usable);
        snapshot.cloned().ok_or_else(|| {
            self.is_snapshot_wanted.set(true);
            Error::Store(StorageError::SnapshotTemporarilyUnavailable)
        })
    }
}
