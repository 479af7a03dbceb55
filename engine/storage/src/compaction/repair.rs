//! Putting back what is damaged in a closed segment, from batches of another replica.
//!
//! The segment is written anew: sound batches as they are, and in the place of damaged ones what was found. The
//! new file takes the place of the old one as that of a compaction does.

use std::io;

use thiserror::Error;
use types::Offset;

use super::commit::{Cause, Compacted};
use super::compactor::closed_below;
use super::output::Output;
use super::plan::Segment;
use super::rewriting::{FoundBatches, Rewriting, Scope, Stop};
use crate::error::{Error, Offline, ReadError};
use crate::health;
use crate::index::Entry;
use crate::layout::compacted_name;
use crate::log::Log;
use crate::log_core::RESHAPING_MAX;
use crate::names::remove_if_there;
use crate::producers::Producers;
use crate::segment::{Marker, put_placeholder};

/// Why a segment is as it was.
#[derive(Debug, Error)]
pub enum RepairError {
    /// It takes appends, or its records are not committed yet.
    #[error("the segment is still in use")]
    InUse,
    /// Somebody truncated the log, deleted the segment or compacted it meanwhile.
    #[error("the log has other segments by now")]
    Changed,
    #[error("no other replica has the records from offset {from} on")]
    NotFound { from: Offset },
    /// What a tombstone deleted here could come back.
    #[error("the other replicas have compacted the records from offset {from} on differently")]
    Compacted { from: Offset },
    #[error("the disk is full")]
    NoRoom,
    #[error(transparent)]
    Offline(#[from] Offline),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<Error> for RepairError {
    fn from(error: Error) -> Self {
        match error {
            Error::Offline(why) => why.into(),
            Error::Read(error) => error.into(),
            error if error.is_disk_full() => Self::NoRoom,
            error => ReadError::Io(io::Error::other(error)).into(),
        }
    }
}

impl Log {
    /// Returns the first of [`Log::damaged_segments`].
    pub fn damaged_segment(&self) -> Option<Offset> {
        self.damaged_segments().first().copied()
    }

    /// Lists the segments that are known to be damaged or missing.
    pub fn damaged_segments(&self) -> Vec<Offset> {
        health::damaged_segments(&self.core)
    }

    /// Gives up the records that are known to be damaged or missing now: [`Log::repair`] replaces those that it
    /// cannot find with empty batches. Returns the number of segments concerned. A restart forgets this.
    pub fn accept_loss(&self) -> usize {
        let damaged = self.damaged_segments();
        self.core.state.borrow_mut().given_up.extend(&damaged);
        self.shared.faults.update(|count| *count += 1);
        damaged.len()
    }

    /// Returns whether [`Log::accept_loss`] has given up what cannot be found of a segment.
    pub fn is_loss_accepted(&self, segment: Offset) -> bool {
        self.core.state.borrow().given_up.contains(&segment)
    }

    /// Writes a damaged segment anew. `find` returns what another replica has from the first offset on, of what
    /// lies below the second; `None` if none has it.
    ///
    /// A placeholder may stand for many segments. Then one is repaired, and the rest gets a placeholder of its own.
    ///
    /// If the other replica has removed a tombstone from the damaged range, the values that it deleted must go here
    /// too. So all segments up to the damaged one are replaced with that replica's version, oldest first.
    ///
    /// *Errors*: [`RepairError`]; the segment is as it was then.
    pub async fn repair<F>(&self, base: Offset, find: F) -> Result<(), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (mut next, mut scope) = (base, Scope::Damage);
        while next <= base {
            match self.repair_segment(next, &find, scope).await {
                Err(RepairError::Compacted { .. }) if scope == Scope::Damage => {
                    next = self.core.state.borrow().first_segment;
                    scope = Scope::Whole { cleared: None };
                }
                repaired => (next, scope) = repaired?,
            }
        }
        Ok(())
    }

    /// Rewrites one segment. Returns the offset at which it ends, and the scope for the segment behind it.
    async fn repair_segment<F>(
        &self,
        base: Offset,
        find: &F,
        scope: Scope,
    ) -> Result<(Offset, Scope), RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (shared, core) = (&self.shared, &self.core);
        self.close_segment(base).await?;
        let (truncations, mut edition, until) = {
            let state = core.state.borrow();
            // The high watermark may be stuck before records that no follower can fetch.
            let until = if state.given_up.contains(&base) {
                state.durable
            } else {
                state.high_watermark()
            };
            (state.truncations, state.edition, until)
        };
        let mut segments = closed_below(core, until).into_iter();
        let segment = segments.find(|segment| segment.base == base);
        let mut segment = segment.ok_or(RepairError::InUse)?;
        let number = shared.next_file_number();
        let Rewriting {
            output,
            mut index,
            length,
            producers,
            leaves_gaps,
            tombstones,
            lost,
            end,
            scope,
            ..
        } = self.rewrite(segment, number, find, scope).await?;
        let directory = shared.layout.log(&core.id);
        let path = directory.join(compacted_name(base, number));
        let finished = async {
            output.finish().await?;
            runtime::sync_dir(&directory).await?;
            if end < segment.next {
                edition = self.split(segment, end, (truncations, edition)).await?;
                segment.next = end;
            }
            Ok(())
        };
        if let Err(error) = finished.await {
            let removed = remove_if_there(&path).await;
            return Err(self.write_failed(removed.err().unwrap_or(error)));
        }
        index.close(segment.next, length);
        let repaired = Compacted {
            group: vec![segment],
            number,
            length,
            index: index.pending,
            tombstones,
            // Only if necessary: a log that accepts gaps notices fewer damaged base offsets.
            has_gaps: leaves_gaps,
            truncations,
            cause: Cause::Repair { edition },
        };
        if !repaired.commit(shared, core).await? {
            let removed = remove_if_there(&path).await;
            removed.map_err(|error| self.write_failed(error))?;
            return Err(RepairError::Changed);
        }
        self.note_repaired(segment, &repaired.index, producers, lost);
        Ok((segment.next, scope))
    }

    /// Writes the new file, but for its last block; nothing is left of it after an error.
    async fn rewrite<F>(
        &self,
        segment: Segment,
        number: u64,
        find: &F,
        scope: Scope,
    ) -> Result<Rewriting, RepairError>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let (shared, core, base) = (&self.shared, &self.core, segment.base);
        let opened = shared.files.open(&shared.layout, &core.id, base).await;
        let file = opened.map_err(|error| self.noted(error.into()))?;
        let is_missing = core.state.borrow().missing.contains_key(&base);
        if is_missing
            && Marker::read(&file.file)
                .await
                .map_err(ReadError::Io)?
                .is_none()
        {
            // Somebody has put the file back, which the next start finds.
            return Err(RepairError::Changed);
        }
        let path = shared
            .layout
            .log(&core.id)
            .join(compacted_name(base, number));
        let created = Output::create(shared, path).await;
        let output = created.map_err(|error| self.write_failed(error))?;
        let mut rewriting = Rewriting::new(&core.state.borrow(), segment, output, scope);
        let rewritten = match rewriting.run(&file.file, find).await {
            Ok(()) if rewriting.lost > 0 && !is_missing => self.keep_damaged(&rewriting).await,
            Ok(()) => Ok(()),
            Err(Stop::Write(error)) => Err(self.write_failed(error)),
            Err(Stop::Read(error)) => Err(ReadError::Io(error).into()),
            Err(Stop::NotFound(from)) => Err(RepairError::NotFound { from }),
            Err(Stop::Compacted(from)) => Err(RepairError::Compacted { from }),
        };
        if let Err(error) = rewritten {
            let discarded = rewriting.output.discard().await;
            discarded.map_err(|error| self.write_failed(error))?;
            return Err(error);
        }
        Ok(rewriting)
    }

    /// Copies a segment to `removed/` from its first damage on, because its bytes may still be of use to people.
    async fn keep_damaged(&self, rewriting: &Rewriting) -> Result<(), RepairError> {
        let directory = self.create_aside().await?;
        let from = rewriting.first_damage.unwrap_or(0);
        self.copy_damaged(rewriting.segment.base, from, &directory)
            .await?;
        Ok(())
    }

    /// Gives the records of a missing segment from `at` on a placeholder of their own. Returns the new edition of
    /// the log; the given one if the log has changed since, so that the repair is not committed.
    async fn split(
        &self,
        segment: Segment,
        at: Offset,
        (truncations, edition): (u32, u64),
    ) -> io::Result<u64> {
        let (shared, core) = (&self.shared, &self.core);
        let _reshaping = core.reshaping.acquire(RESHAPING_MAX).await;
        {
            let state = core.state.borrow();
            let is_same = (state.truncations, state.edition) == (truncations, edition);
            if !is_same || segment.base < state.first_segment {
                return Ok(edition);
            }
        }
        let marker = Marker::alone(segment.next);
        put_placeholder(shared, core, at, marker).await?;
        shared.indexes.remove(core.id.incarnation, segment.base);
        health::note_missing(shared, core, segment.base, at);
        health::note_missing(shared, core, at, segment.next);
        let state = &mut *core.state.borrow_mut();
        state.closed.insert(at, marker.length);
        state.holes.split(segment.base, at);
        if state.given_up.contains(&segment.base) {
            state.given_up.insert(at);
        }
        state.edition += 1;
        // One step, so that any other change meanwhile still shows.
        Ok(edition + 1)
    }

    fn write_failed(&self, error: io::Error) -> RepairError {
        match self.core.check_online() {
            Err(why) => why.into(),
            Ok(()) if runtime::is_disk_full(&error) => RepairError::NoRoom,
            Ok(()) if error.kind() == io::ErrorKind::NotFound => self.noted(error.into()).into(),
            Ok(()) => self.shared.fail_log(&self.core, "repair", &error).into(),
        }
    }

    /// Takes in the epochs and the producers of a repaired segment, if some were missed when the past was loaded.
    fn note_repaired(&self, segment: Segment, index: &[Entry], producers: Producers, lost: u64) {
        let (shared, core) = (&self.shared, &self.core);
        {
            let state = &mut *core.state.borrow_mut();
            if state.holes.fill(segment.base) {
                let batches = index.iter().filter(|entry| entry.offset < segment.next);
                state
                    .epochs
                    .merge(batches.map(|entry| (entry.epoch, entry.offset)));
                state.producers.merge(producers);
                state.snapshots.expire();
            }
        }
        shared.recount_producers(core);
        health::note_rewritten(shared, core, segment.base..=segment.base);
        if lost > 0 {
            tracing::warn!(log = %core.id, segment = %segment.base, offsets = lost, "gave up records that no replica has");
        } else {
            shared
                .counters
                .count(|counters| counters.repaired_segments += 1);
        }
    }
}
