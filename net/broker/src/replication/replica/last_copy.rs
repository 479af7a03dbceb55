//! Keeps a follower from discarding what may be the last intact copy of some records.
//!
//! Before a follower removes records to fetch them again, it downloads and checks the leader's version
//! of all of them. Until that succeeds, its log stays in place, where repairs and recoveries can use
//! it. The download is not stored, so it needs no disk space.

use std::ops::Range;
use std::time::Duration;

use record::{BATCH_HEADER_SIZE, Batches, check_stored};
use runtime::{Either, race};
use storage::{FirstBatch, FoundBatches, ReadLimits};
use types::{ByteCount, Offset, TimestampMs};

use super::refetch::{Progress, Refetch};
use super::{RETRY_AFTER, ReplicaDriver};
use crate::mutants::{Mutant, is_on};
use crate::partition::Offer;
use crate::replication::donors::{batches_request, request_offer};
use crate::rpc::CallError;

/// A check that was held up for this long starts over once it can continue, because the leader's disk
/// may have decayed meanwhile.
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// The longest pause after a failed check. Each attempt also wastes the response to a fetch.
const BACKOFF_MAX: Duration = Duration::from_secs(4);

/// A failed backup waits for this multiple of its duration, because it may have written a whole segment.
const BACKUP_COST_FACTOR: u32 = 10;

#[derive(Debug, thiserror::Error)]
enum Unconfirmed {
    #[error("it keeps its log, because the leader cannot read offset {0} (see docs/repair.md)")]
    Unreadable(Offset),
    #[error("it keeps its log until the leader has shown that it can read the same offsets")]
    Call(#[from] CallError),
    #[error("it cannot back up records that the leader may lack")]
    Backup {
        source: storage::Error,
        cost: Duration,
    },
}

impl ReplicaDriver {
    /// Returns whether the leader has supplied all the records. If not, the follower must give up its
    /// step and decide again.
    pub(super) async fn confirm_refetch(&self, refetch: &Refetch) -> bool {
        if is_on(Mutant::LastCopyDiscarded) {
            return true;
        }
        let checking = async {
            let checked = self.check_leader(refetch).await;
            if let Err(error) = &checked {
                self.log_failure(error);
                let backoff = self.check_backoff.get();
                self.check_backoff.set(BACKOFF_MAX.min(backoff * 2));
                let pause = match error {
                    Unconfirmed::Backup { cost, .. } => backoff.max(*cost * BACKUP_COST_FACTOR),
                    Unconfirmed::Unreadable(_) | Unconfirmed::Call(_) => backoff,
                };
                runtime::sleep(pause).await;
            } else if refetch.is_whole_log {
                Box::pin(self.back_up_second_copy()).await;
            }
            checked.is_ok()
        };
        // An election must not wait for the check.
        let raced = race(self.interrupted(), Box::pin(checking)).await;
        matches!(raced, Either::Right(true))
    }

    /// Without another in-sync replica, the leader would have the only copy for a while, and may be
    /// damaged after the check. A lack of space must not keep the follower from catching up, though.
    async fn back_up_second_copy(&self) {
        let is_needed =
            (self.image.borrow().partition(self.id())).is_some_and(|it| it.isr().count() == 1);
        let downloads = self.host.upgrade().and_then(|it| it.downloads());
        let Some(downloads) = downloads.filter(|_| is_needed) else {
            return;
        };
        let _permit = downloads.backups.acquire(1).await;
        let partition = self.id();
        match self.log().set_aside_if_room().await {
            Ok(Some(directory)) => {
                tracing::warn!(%partition, directory = %directory.display(), "backed up a compacted log before copying it again (see docs/repair.md)");
            }
            Ok(None) => tracing::warn!(%partition, "no room to back up a compacted log"),
            Err(error) => tracing::warn!(%partition, %error, "cannot back up a compacted log"),
        }
    }

    async fn check_leader(&self, refetch: &Refetch) -> Result<(), Unconfirmed> {
        let Range { start, end } = refetch.offsets;
        let epoch = refetch.epoch;
        let mut earlier = (self.checked.get()).filter(|it| (it.epoch, it.end) == (epoch, end));
        let mut next = earlier.map_or(start, |it| it.next.max(start));
        let mut saved_to = start;
        while next < end {
            let is_stale =
                (earlier.take()).is_some_and(|it| runtime::now().since(it.at) > PAUSE_MAX);
            let reached = self.check_piece(refetch, next, &mut saved_to).await?;
            if is_stale {
                next = start;
                saved_to = start;
            } else {
                next = reached;
            }
            self.check_backoff.set(RETRY_AFTER);
            let at = runtime::now();
            self.checked.set(Some(Progress {
                epoch,
                next,
                end,
                at,
            }));
        }
        self.checked.set(None);
        Ok(())
    }

    /// Checks the leader's first batches from an offset on, and returns their end.
    async fn check_piece(
        &self,
        refetch: &Refetch,
        from: Offset,
        saved_to: &mut Offset,
    ) -> Result<Offset, Unconfirmed> {
        let end = refetch.offsets.end;
        let downloads = self.host.upgrade().and_then(|it| it.downloads());
        let downloads = downloads.ok_or(CallError::Lost)?;
        let permit = downloads.permits.acquire(1).await;
        let is_committed = from < refetch.high_watermark;
        let until = if is_committed {
            end.min(refetch.high_watermark)
        } else {
            end
        };
        let request = batches_request(self.id(), from..until);
        let (next, lacking) =
            match request_offer(&downloads.calls, refetch.leader, &request).await? {
                Some((Offer::Committed(found) | Offer::Unconfirmed(found), _)) => (
                    found.next,
                    losses(&found).ok_or(Unconfirmed::Unreadable(from))?,
                ),
                // Releases up to 0.6.0 serve only committed records, which may take this follower.
                None if !is_committed => (end, Vec::from_iter(Some(from..end))),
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
        Ok(next)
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
        let read = self.log().read(start, limits).await;
        let is_empty = read.is_ok_and(|it| {
            it.size.as_usize() <= BATCH_HEADER_SIZE && it.end.is_none_or(|next| next >= end)
        });
        if !is_empty && let Some(directory) = self.log().set_aside_next(offsets, saved_to).await? {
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
