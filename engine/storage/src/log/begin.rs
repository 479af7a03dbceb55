//! Beginning a log anew, for a follower that its leader has left behind.
//!
//! Retention may have deleted what comes next, and compaction what should have been seen. As with a
//! truncation, the sync of a journal entry is the commit point: a crash finds the old log or the empty one.

use types::Offset;

use super::handle::Log;
use crate::error::{Error, Offline};
use crate::frame::Entry;
use crate::health::note_emptied;
use crate::log_core::{Appends, LogState, Past, RESHAPING_MAX};
use crate::segment::remove_segments;

impl Log {
    /// Removes everything and lets the log begin at `first`, wherever it was.
    ///
    /// Durable when it returns; nothing happens to an empty log that begins there. The future should run to
    /// its end, as that of [`Log::truncate`].
    ///
    /// A leader's start may lie inside a batch, which is copied whole: the log has to begin where that batch
    /// does, and [`Log::delete_prefix`] moves its start.
    ///
    /// *Errors*: [`Error::Offline`].
    pub async fn begin_at(&self, first: Offset) -> Result<(), Error> {
        // Whoever deletes, cuts or compacts has finished: the files that they know are none of the new log's.
        let reshaping = self.core.reshaping.acquire(RESHAPING_MAX).await;
        let mut hold = self.hold().await?;
        let (end, truncations) = {
            let state = self.core.state.borrow();
            if state.is_blank_at(first) {
                return Ok(());
            }
            (state.end, state.truncations + 1)
        };
        // Drained: no round and no waiting batch has anything of the old log.
        self.durable_to(end).await?;
        hold.commit();
        self.place(Entry::Begin { first, truncations }).await?;
        self.empty().await?;
        hold.finish();
        drop(reshaping);
        Ok(())
    }

    /// Empties memory and files, now that the journal says so.
    async fn empty(&self) -> Result<(), Offline> {
        let (shared, core) = (&self.shared, &self.core);
        // Whoever reads the past in would find that of the old log.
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
        // An index of the old log that is being written is written to its end, and no other is begun.
        drop(core.indexing.acquire(1).await);
        let directory = shared.layout.log(&core.id);
        let remove = async || remove_segments(&directory).await;
        shared
            .find_room(core, "removal of segments", remove)
            .await?;
        // Not before: who opened an old file until now would have the new one's place taken.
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

/// Makes the state of the empty log that the journal knows.
fn begin_anew(state: &mut LogState) {
    let end = state.placed_end;
    let new = LogState::new(state.config, end);
    // Frames of the old log need no segment any more.
    let files = state.journal_files.iter();
    let journal_files = files.map(|&(ordinal, _)| (ordinal, end.next)).collect();
    *state = LogState {
        controls: std::mem::take(&mut state.controls),
        journal_files,
        edition: state.edition + 1,
        listed: state.listed,
        told_watermark: state.told_watermark.map(|_| end.next),
        is_accessible: state.is_accessible,
        // There is none.
        past: Past::Loaded,
        appends: Appends::Held,
        change_due: true,
        ..new
    };
}
