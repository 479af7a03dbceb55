//! Resets the log of a follower that has fallen too far behind its leader.
//!
//! Retention may have deleted the records that the follower needs next, or compaction may have
//! removed tombstones that it has not seen. As with truncation, the commit point is the sync of a
//! journal entry, so a crash leaves either the old log or the empty one.

use types::Offset;

use super::handle::Log;
use crate::error::{Error, Offline};
use crate::format::{Entry, LogEnd};
use crate::segment::remove_segments;
use crate::shared::health;
use crate::state::{Appends, EXCLUSIVE_PERMITS, LoadState, LogState, Offsets};

impl Log {
    /// Durably removes all records and restarts the log at `first`, which may be any offset.
    ///
    /// Does nothing if the log is already empty and starts there. As with [`Log::truncate`], the
    /// future should be polled to completion. Fails if the log is offline.
    ///
    /// The leader's log start offset may be inside a batch, and batches are copied whole. In that
    /// case, reset the log to the batch's base offset and then call [`Log::delete_prefix`].
    pub async fn truncate_fully_and_start_at(&self, first: Offset) -> Result<(), Error> {
        // Wait for deletion, truncation and compaction, which must not touch the new log's files.
        let segments_lock = self.core.segments_lock.acquire(EXCLUSIVE_PERMITS).await;
        let mut guard = self.block_appends().await?;
        let (end, truncations) = {
            let state = self.core.state.borrow();
            if state.is_blank_at(first) {
                return Ok(());
            }
            (state.offsets.end(), state.truncations + 1)
        };
        // Drain the log, so that no round or pending batch refers to the old content.
        self.durable_to(end).await?;
        guard.commit();
        self.commit_entry(Entry::Begin { first, truncations })
            .await?;
        self.apply_reset().await?;
        guard.finish();
        drop(segments_lock);
        Ok(())
    }

    /// Applies the committed reset to memory and files.
    async fn apply_reset(&self) -> Result<(), Offline> {
        let (shared, core) = (&self.shared, &self.core);
        // A concurrent load would install the old log's state.
        let loading = core.loading.acquire(1).await;
        let io = core.io.acquire(1).await;
        core.check_online()?;
        let released = {
            let state = &mut *core.state.borrow_mut();
            let released = state.tail.truncate(Offset::ZERO);
            reset_state(state);
            released
        };
        shared.release_tail(released);
        shared.logs.recount_producers(core);
        // Wait for any write of an old index to finish. No new one can start.
        drop(core.indexing.acquire(1).await);
        let directory = shared.layout.log(&core.id);
        let remove = async || remove_segments(&directory).await;
        shared
            .retry_while_full(core, "removal of segments", remove)
            .await?;
        // Evict only after the removal. Otherwise an old file could be reopened and then mistaken
        // for a new one.
        shared.files.evict(core.id.incarnation, None);
        shared.indexes.remove_all(core.id.incarnation);
        health::clear_after_reset(core);
        drop((io, loading));
        core.update(|state| state.has_unapplied_change = false);
        shared.notify_unblocked();
        Ok(())
    }
}

/// Replaces the state with that of the empty log in the journal.
fn reset_state(state: &mut LogState) {
    let end = state.staged_end;
    let new = LogState::new(state.config, end);
    // The old log's frames no longer need a checkpoint.
    let files = state.journal_files.iter();
    let journal_files = files.map(|&(ordinal, _)| (ordinal, end.next)).collect();
    *state = LogState {
        controls: std::mem::take(&mut state.controls),
        journal_files,
        revision: state.revision + 1,
        queued: state.queued,
        offsets: Offsets::new(&LogEnd {
            replicated_watermark: state.offsets.replicated_watermark().map(|_| end.next),
            ..end
        }),
        is_accessible: state.is_accessible,
        // There is nothing to load.
        load_state: LoadState::Loaded,
        appends: Appends::Blocked,
        has_unapplied_change: true,
        ..new
    };
}
