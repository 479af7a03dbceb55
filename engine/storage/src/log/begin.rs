//! Resets the log of a follower that has fallen too far behind its leader.
//!
//! Retention may have deleted the records that the follower needs next, or compaction may have
//! removed tombstones that it has not seen. As with truncation, the commit point is the sync of a
//! journal entry, so a crash leaves either the old log or the empty one.

use types::Offset;

use super::handle::Log;
use crate::error::{Error, Offline};
use crate::health::note_emptied;
use crate::journal::Entry;
use crate::log_core::{Appends, LogState, Past, RESHAPING_MAX};
use crate::segment::remove_segments;

impl Log {
    /// Durably removes all records and restarts the log at `first`, which may be any offset.
    ///
    /// Does nothing if the log is already empty and starts there. As with [`Log::truncate`], the
    /// future should be polled to completion. Fails if the log is offline.
    ///
    /// The leader's log start offset may be inside a batch, and batches are copied whole. In that
    /// case, reset the log to the batch's base offset and then call [`Log::delete_prefix`].
    pub async fn begin_at(&self, first: Offset) -> Result<(), Error> {
        // Wait for deletion, truncation and compaction, which must not touch the new log's files.
        let reshaping = self.core.reshaping.acquire(RESHAPING_MAX).await;
        let mut hold = self.hold().await?;
        let (end, truncations) = {
            let state = self.core.state.borrow();
            if state.is_blank_at(first) {
                return Ok(());
            }
            (state.end, state.truncations + 1)
        };
        // Drain the log, so that no round or pending batch refers to the old content.
        self.durable_to(end).await?;
        hold.commit();
        self.place(Entry::Begin { first, truncations }).await?;
        self.empty().await?;
        hold.finish();
        drop(reshaping);
        Ok(())
    }

    /// Applies the committed reset to memory and files.
    async fn empty(&self) -> Result<(), Offline> {
        let (shared, core) = (&self.shared, &self.core);
        // A concurrent load would install the old log's state.
        let loading = core.loading.acquire(1).await;
        let io = core.io.acquire(1).await;
        core.check_online()?;
        let released = {
            let state = &mut *core.state.borrow_mut();
            let released = state.tail.cut_from(Offset::ZERO);
            begin_anew(state);
            released
        };
        shared.release_tail(released);
        shared.recount_producers(core);
        // Wait for any write of an old index to finish. No new one can start.
        drop(core.indexing.acquire(1).await);
        let directory = shared.layout.log(&core.id);
        let remove = async || remove_segments(&directory).await;
        shared
            .find_room(core, "removal of segments", remove)
            .await?;
        // Evict only after the removal. Otherwise an old file could be reopened and then mistaken
        // for a new one.
        shared.files.forget(core.id.incarnation, None);
        shared.indexes.remove_all(core.id.incarnation);
        note_emptied(core);
        drop((io, loading));
        core.state.borrow_mut().change_due = false;
        let moved = core.state.borrow().progress();
        core.publish(moved);
        shared.note_room();
        Ok(())
    }
}

/// Replaces the state with that of the empty log in the journal.
fn begin_anew(state: &mut LogState) {
    let end = state.placed_end;
    let new = LogState::new(state.config, end);
    // The old log's frames no longer need a checkpoint.
    let files = state.journal_files.iter();
    let journal_files = files.map(|&(ordinal, _)| (ordinal, end.next)).collect();
    *state = LogState {
        controls: std::mem::take(&mut state.controls),
        journal_files,
        edition: state.edition + 1,
        listed: state.listed,
        told_watermark: state.told_watermark.map(|_| end.next),
        is_accessible: state.is_accessible,
        // There is nothing to load.
        past: Past::Loaded,
        appends: Appends::Held,
        change_due: true,
        ..new
    };
}
