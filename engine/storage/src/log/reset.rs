//! Resets the log of a follower that has fallen too far behind its leader.
//!
//! Retention may have deleted the records that the follower needs next, or compaction may have
//! removed tombstones that it has not seen. As with truncation, the commit point is the sync of a
//! journal entry, so a crash leaves either the old log or the empty one. On a full disk, the old log
//! may have lost its committed records by then, if it ends below the new start.
//!
//! A replica of a tiered partition restarts at the tiered end, with the epochs and producers that
//! the newest object has.

use runtime::{Either, race};
use types::{LeaderEpoch, Offset};

use super::handle::Log;
use crate::disk::START_SNAPSHOT_NAME;
use crate::error::{Error, Offline};
use crate::format::{Entry, Inherited, LogEnd};
use crate::mutants::{self, Mutant};
use crate::producers::Producers;
use crate::segment::remove_segments;
use crate::shared::{WHOLE_LOG, health};
use crate::state::{Appends, LoadState, LogState, Offsets, Snapshot};

impl Log {
    /// Durably removes all records and restarts the log at `first`, which may be any offset.
    ///
    /// Does nothing if the log is already empty and starts there. As with [`Log::truncate`], the
    /// future should be polled to completion. Fails if the log is offline.
    ///
    /// The leader's log start offset may be inside a batch, and batches are copied whole. In that
    /// case, reset the log to the batch's base offset and then call [`Log::delete_prefix`].
    pub async fn truncate_fully_and_start_at(&self, first: Offset) -> Result<(), Error> {
        self.reset(first, None).await
    }

    /// Like [`Log::truncate_fully_and_start_at`], but the log then knows the leader epochs,
    /// producers and markers in the [state](crate::Footer::state) of an object, unless that is
    /// empty. If the object ends below `first`, its epochs are dropped, and its producers may
    /// continue at any later sequence.
    ///
    /// The state is durable when this returns, unless the disk is full.
    pub async fn restart_with_state(&self, first: Offset, state: &[u8]) -> Result<(), Error> {
        if state.is_empty() {
            return self.reset(first, None).await;
        }
        let state = state.to_vec();
        let snapshot = runtime::in_background(move || {
            let mut snapshot = Box::new(Snapshot::from_bytes(&state)?);
            if snapshot.next != first {
                snapshot.move_to(first);
            }
            if mutants::is_on(Mutant::RestartDropsProducers) {
                snapshot.producers = Producers::default();
            }
            Some(snapshot)
        });
        let snapshot = snapshot.await.ok_or_else(|| Error::Damaged {
            path: self
                .shared
                .layout
                .log(&self.core.id)
                .join(START_SNAPSHOT_NAME),
            position: 0,
        })?;
        self.reset(first, Some(snapshot)).await
    }

    async fn reset(&self, first: Offset, mut snapshot: Option<Box<Snapshot>>) -> Result<(), Error> {
        Box::pin(self.free_space_below(first)).await;
        // Wait for deletion, truncation and compaction, which must not touch the new log's files.
        let segments_lock = self.core.locks.replace_segments().await;
        let mut guard = self.block_appends().await?;
        let (end, truncations) = {
            let state = self.core.state.borrow();
            // A follower inherits the tombstone mark before it copies its first batch.
            let has_mark = state.staged_end.tombstones_removed > first;
            if state.is_blank_at(first) && snapshot.is_none() && !has_mark {
                return Ok(());
            }
            (state.offsets.end(), state.truncations + 1)
        };
        // Drain the log, so that no round or pending batch refers to the old content.
        self.durable_to(end).await?;
        let mut inherited = None;
        if let Some(snapshot) = &mut snapshot {
            snapshot.truncations = truncations;
            Box::pin(self.write_start_snapshot(snapshot)).await?;
            let latest = snapshot.epochs.iter().last();
            let (epoch, epoch_start) = latest.unwrap_or((LeaderEpoch::ZERO, first));
            inherited = Some(Inherited {
                epoch,
                epoch_start,
                has_transactions: snapshot.transactions.first().is_some(),
            });
        }
        guard.commit();
        self.commit_entry(Entry::Begin {
            first,
            truncations,
            inherited,
        })
        .await?;
        self.apply_reset(snapshot).await?;
        guard.finish();
        drop(segments_lock);
        Ok(())
    }

    /// Deletes the committed records of a log that ends below `first`, if the disk is full. Its last
    /// batches and the journal may be waiting for that space, and the reset waits for them.
    ///
    /// After a crash, such a log still needs the reset. Any other might then look intact, because
    /// the records that diverge are gone, but not their producers and transactions.
    async fn free_space_below(&self, first: Offset) {
        let end = self.positions().end;
        if end >= first {
            return;
        }
        let waited = race(self.shared.space.until_full(), self.durable_to(end)).await;
        if matches!(waited, Either::Left(()))
            && let Err(error) = self.delete_prefix(self.positions().high_watermark).await
        {
            // Unlike a deletion, the reset works without loading the log.
            tracing::debug!(log = %self.core.id, %error, "no space was freed before a reset");
        }
    }

    /// Durably writes the snapshot that the reset will make valid. It has a file of its own, because
    /// the old log needs its snapshots until then.
    ///
    /// This does not wait for free space, which the reset itself may have to provide.
    async fn write_start_snapshot(&self, snapshot: &Snapshot) -> Result<(), Offline> {
        let directory = self.shared.layout.log(&self.core.id);
        let (path, bytes) = (directory.join(START_SNAPSHOT_NAME), snapshot.to_bytes());
        let write = async || {
            runtime::create_dir_all(&directory).await?;
            runtime::write_file_durably(&path, &bytes).await
        };
        let written = self.shared.write_snapshot(write).await;
        written.map_err(|error| self.shared.fail("snapshot write", &error))?;
        Ok(())
    }

    /// Applies the committed reset to memory and files.
    async fn apply_reset(&self, snapshot: Option<Box<Snapshot>>) -> Result<(), Offline> {
        let (shared, core) = (&self.shared, &self.core);
        // A concurrent load would install the old log's state.
        let loading = core.locks.loading().await;
        let io = core.locks.io().await;
        core.check_online()?;
        let released = {
            let state = &mut *core.state.borrow_mut();
            let released = state.tail.truncate(Offset::ZERO);
            reset_state(state);
            if let Some(snapshot) = snapshot {
                inherit(state, *snapshot);
            }
            released
        };
        if !mutants::is_on(Mutant::CacheKeepsReset) {
            shared.cache.forget(core, WHOLE_LOG);
        }
        shared.release_tail(released);
        shared.logs.recount_producers(core);
        // Wait for any write of an old index to finish. No new one can start.
        core.locks.finish_index_writes().await;
        let directory = shared.layout.log(&core.id);
        let remove = async || Box::pin(remove_segments(Some(shared), &directory)).await;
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
        segments: state.segments.after_reset(end.segment),
        queued: state.queued,
        spooled: std::mem::take(&mut state.spooled),
        is_catching_up: state.is_catching_up,
        skips_cache: state.skips_cache,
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

/// Adds the state of the batches before a log that has just been reset.
fn inherit(state: &mut LogState, snapshot: Snapshot) {
    if snapshot.epochs.iter().next().is_some() {
        state.epochs = snapshot.epochs;
    }
    state.producers = snapshot.producers;
    state.set_transactions(snapshot.transactions);
    // A full disk may have prevented the first snapshot.
    state.snapshots.expire();
}
