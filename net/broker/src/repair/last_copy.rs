//! Keeps a follower from discarding what may be the last intact copy of some records.
//!
//! Before a follower removes records to fetch them again, it downloads and checks the leader's version
//! of all of them. Until that succeeds, its log stays in place, where repairs and recoveries can use
//! it. The download is not stored, so it needs no disk space. It may also show that both logs have
//! the same records, so that this one need not be removed at all.

use std::ops::Range;
use std::time::Duration;

use record::{BATCH_HEADER_SIZE, Batches, check_stored};
use runtime::{Either, race};
use storage::{FirstBatch, FoundBatches, ReadError, ReadLimits};
use types::{ByteCount, Offset, TimestampMs};

use super::backups::{Backups, Refetch};
use super::completeness::has_same_records;
use super::donors::{batches_request, request_offer};
use super::progress::Check;
use crate::mutants::{Mutant, is_on};
use crate::partition::Offer;
use crate::rpc::CallError;

#[derive(Debug, thiserror::Error)]
enum Unconfirmed {
    #[error("it keeps its log, because the leader cannot read offset {0} (see docs/repair.md)")]
    Unreadable(Offset),
    #[error("it keeps its log until the leader has shown that it can read the same offsets")]
    Call(#[from] CallError),
    #[error("it keeps its log until its metadata shows that it is out of sync")]
    InSync,
    #[error("it cannot back up records that the leader may lack")]
    Backup {
        source: storage::Error,
        cost: Duration,
    },
}

impl Backups<'_> {
    /// Returns whether the records are to be removed now. If not, the follower must give up its step
    /// and decide again.
    pub(crate) async fn confirm_refetch(
        &self,
        refetch: &Refetch,
        interrupted: impl Future<Output = ()>,
    ) -> bool {
        if is_on(Mutant::LastCopyDiscarded) {
            Box::pin(self.write_note(refetch)).await;
            return true;
        }
        let checking = async {
            let checked = Box::pin(self.prepare_refetch(refetch)).await;
            if let Err(error) = &checked {
                self.follower.log_failure(error);
                let cost = match error {
                    Unconfirmed::Backup { cost, .. } => *cost,
                    Unconfirmed::Unreadable(_) | Unconfirmed::Call(_) | Unconfirmed::InSync => {
                        Duration::ZERO
                    }
                };
                runtime::sleep(self.progress.check_failed(cost)).await;
            }
            checked.unwrap_or(false)
        };
        // An election must not wait for the check.
        let raced = race(interrupted, Box::pin(checking)).await;
        matches!(raced, Either::Right(true))
    }

    /// Returns `false` if the log turns out to be complete. A cancelled call keeps its progress.
    async fn prepare_refetch(&self, refetch: &Refetch) -> Result<bool, Unconfirmed> {
        // No in-sync replica starts over, so such metadata is outdated. It would show no need for a
        // backup, and end the note at once.
        if refetch.is_whole_log && self.follower.is_in_sync() {
            return Err(Unconfirmed::InSync);
        }
        let progress = Box::pin(self.check_leader(refetch)).await?;
        if progress.may_keep {
            tracing::info!(partition = %self.id(), "keeping a compacted log after an unclean election: it has the same records as the leader");
            self.follower.keep_log();
        } else {
            if refetch.is_whole_log && progress.backed_up_to < progress.end {
                Box::pin(self.back_up_second_copy(progress)).await?;
            }
            // The backup may have waited for those of many other logs, and then found no room.
            if (self.progress).rewind_if_stale(progress, refetch.offsets.start, runtime::now()) {
                Box::pin(self.check_leader(refetch)).await?;
            }
            Box::pin(self.write_note(refetch)).await;
        }
        self.progress.finish_check();
        Ok(!progress.may_keep)
    }

    async fn write_note(&self, refetch: &Refetch) {
        if is_on(Mutant::RefetchForgotten) {
            return;
        }
        let note = Box::pin(self.log.note_refetch(refetch.offsets.end, refetch.epoch)).await;
        self.follower.watch_refetch(note);
    }

    /// Without another in-sync replica, the leader would have the only copy for a while, and may be
    /// damaged after the check. After an unclean election, the leader may also lack values of this
    /// log. A lack of space must not keep the follower from catching up, though.
    async fn back_up_second_copy(&self, progress: Check) -> Result<(), Unconfirmed> {
        let is_needed = self.follower.needs_second_copy();
        let downloads = self.follower.downloads();
        let Some(downloads) = downloads.filter(|_| is_needed) else {
            return Ok(());
        };
        let _permit = downloads.backups.acquire(1).await;
        let partition = self.id();
        let on_progress = |next| self.progress.backed_up(progress, next, runtime::now());
        let saved = self
            .log
            .set_aside_if_room(progress.backed_up_to, &on_progress)
            .await;
        match saved {
            Ok(Some(directory)) => {
                tracing::warn!(%partition, directory = %directory.display(), "backed up a compacted log before copying it again (see docs/repair.md)");
            }
            Ok(None) => tracing::warn!(%partition, "no room to back up a compacted log"),
            // The error may pass, and the removal could not be undone then.
            Err(source @ storage::Error::Read(ReadError::Io(_))) => {
                // Neither the wait for other backups nor the saved part is wasted work.
                let cost = self.progress.unsaved_time(progress, runtime::now());
                return Err(Unconfirmed::Backup { source, cost });
            }
            Err(error) => tracing::warn!(%partition, %error, "cannot back up a compacted log"),
        }
        Ok(())
    }

    async fn check_leader(&self, refetch: &Refetch) -> Result<Check, Unconfirmed> {
        let Range { start, end } = refetch.offsets;
        let may_keep = refetch.is_whole_log && self.follower.may_keep_log();
        let (mut progress, mut is_stale) =
            (self.progress).resume(refetch.epoch, start..end, may_keep, runtime::now());
        let mut saved_to = start;
        while progress.next < end || is_stale {
            if progress.next < end {
                self.check_piece(refetch, &mut progress, &mut saved_to)
                    .await?;
            }
            if std::mem::take(&mut is_stale) {
                progress.next = start;
                saved_to = start;
            }
            self.progress.checked(&mut progress, runtime::now());
        }
        Ok(progress)
    }

    /// Checks the leader's next batches, and advances `progress` to their end.
    async fn check_piece(
        &self,
        refetch: &Refetch,
        progress: &mut Check,
        saved_to: &mut Offset,
    ) -> Result<(), Unconfirmed> {
        let from = progress.next;
        let end = refetch.offsets.end;
        let downloads = self.follower.downloads();
        let downloads = downloads.ok_or(CallError::Lost)?;
        let permit = downloads.permits.acquire(1).await;
        let is_committed = from < refetch.high_watermark;
        let until = if is_committed {
            end.min(refetch.high_watermark)
        } else {
            end
        };
        let mut request = batches_request(self.id(), from..until);
        request.whole_blocks = true;
        let (next, lacking) =
            match request_offer(&downloads.calls, refetch.leader, &request).await? {
                Some((Offer::Committed(found) | Offer::Unconfirmed(found), _)) => {
                    let lacking = losses(&found).ok_or(Unconfirmed::Unreadable(from))?;
                    if progress.may_keep {
                        let offsets = from..found.next.min(end);
                        progress.may_keep =
                            Box::pin(has_same_records(self.log, &found.batches, offsets)).await;
                    }
                    (found.next, lacking)
                }
                // Releases up to 0.6.0 serve only committed records, which may take this follower.
                None if !is_committed => {
                    progress.may_keep = false;
                    (end, Vec::from_iter(Some(from..end)))
                }
                Some((Offer::Absent(..), _)) | None => return Err(Unconfirmed::Unreadable(from)),
            };
        drop(permit);
        let began = runtime::now();
        for offsets in lacking {
            let offsets = offsets.start.max(from)..offsets.end.min(end);
            if let Err(source) = Box::pin(self.back_up(offsets, saved_to)).await {
                let cost = runtime::now().since(began);
                return Err(Unconfirmed::Backup { source, cost });
            }
        }
        progress.next = next;
        Ok(())
    }

    /// Copies the local records at some offsets to `removed/`, even if they are damaged.
    async fn back_up(
        &self,
        offsets: Range<Offset>,
        saved_to: &mut Offset,
    ) -> Result<(), storage::Error> {
        let Range { start, end } = offsets;
        let limits = ReadLimits {
            size_max: ByteCount::kib(4),
            until: end,
            first_batch: FirstBatch::Whole,
        };
        let read = self.log.read_for_repair(start, limits).await;
        let is_empty = read.is_ok_and(|it| {
            it.size.as_usize() <= BATCH_HEADER_SIZE && it.end.is_none_or(|next| next >= end)
        });
        if !is_empty && let Some(directory) = self.log.set_aside_next(offsets, saved_to).await? {
            tracing::warn!(partition = %self.id(), %start, %end, directory = %directory.display(), "backed up records that the leader may lack");
        }
        Ok(())
    }
}

/// Returns the offsets that a recovery may have dropped, or `None` if a batch is damaged.
fn losses(found: &FoundBatches) -> Option<Vec<Range<Offset>>> {
    let mut losses = Vec::new();
    for batch in Batches::new(&found.batches) {
        let batch = check_stored(batch.ok()?).ok()?;
        // Releases up to 0.6.0 write no loss batches.
        if batch.header().record_count() == 0 && batch.max_timestamp() == TimestampMs::NONE {
            losses.push(batch.base_offset()..batch.end_offset());
        }
    }
    Some(losses)
}
