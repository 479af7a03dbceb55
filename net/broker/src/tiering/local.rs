//! The task of every tiered replica. It admits a leader once its log matches the tier, and deletes
//! local records.

use std::time::Duration;

use runtime::{Either, race};
use storage::ReadError;
use tier::{LocalLog, Tier};
use types::{LeaderEpoch, Offset};

use super::driver::Driver;
use crate::partition::PartitionError;

/// The interval at which a new leader looks whether its last step as a follower has ended.
const BUSY_CHECK_INTERVAL: Duration = Duration::from_millis(5);

impl Driver {
    /// Runs until the tier or the replica is gone. It is never cancelled before, because a restart
    /// of the log must run to completion.
    pub(super) async fn maintain_log(&self) {
        while self.is_current() {
            let changed = self.tiered.changed.changed();
            let (tier, waiting) = (self.tier(), self.tiered.awaits_admission());
            if let Some(epoch) = waiting.filter(|_| tier.is_verified) {
                if let Err(error) = Box::pin(self.admit(tier, epoch)).await {
                    self.set_obstacle(Some(format!("its leader cannot start: {error}")));
                    self.back_off().await;
                }
                continue;
            }
            if self.shard.is_ready() {
                if let Err(error) = Box::pin(self.trim(tier)).await {
                    self.note("local deletion", &error);
                }
                // The fault ends by itself if the object is restored.
                if let Some((offset, _)) = self.objects().damage() {
                    self.objects().is_ready(offset);
                }
                race(changed, runtime::sleep(self.interval())).await;
            } else {
                race(changed, self.shard.ready()).await;
            }
        }
        // Without the tier, only the log remembers which records were deleted.
        let deleted = self.tier().deleted_below(self.partition.high_watermark());
        if let Err(error) = Box::pin(self.delete_below(deleted)).await {
            self.note("local deletion", &error);
        }
        (self.reassign)(&self.shard, &self.partition);
    }

    /// Lets this node lead in `epoch`, after a restart of its log if that does not match. Returns
    /// early if the metadata changes.
    async fn admit(&self, tier: Tier, epoch: LeaderEpoch) -> Result<(), PartitionError> {
        let is_outdated = || {
            !self.is_current()
                || self.tier() != tier
                || self.tiered.awaits_admission() != Some(epoch)
        };
        if self.replicas.is_busy(&self.partition) {
            runtime::sleep(BUSY_CHECK_INTERVAL).await;
            return Ok(());
        }
        let is_sole = !self.partition.is_replicated();
        if tier.matches(&self.local_log(&tier, is_sole).await?) {
            if is_outdated() {
                return Ok(());
            }
            self.tiered.admitted.set(Some(epoch));
        } else {
            let state = async {
                // Only a registered node has the current tier.
                self.shard.ready().await;
                self.objects().state_at_end(tier).await
            };
            let outdated = self.tiered.changed.wait_until(|()| is_outdated());
            let Either::Right(state) = race(outdated, state).await else {
                return Ok(());
            };
            let state = state?;
            self.partition.is_restarting.set(true);
            let restarted = Box::pin(self.restart(tier.end(), &state)).await;
            self.partition.is_restarting.set(false);
            // The node may have become a follower meanwhile, which needs its role in any case.
            (self.reassign)(&self.shard, &self.partition);
            restarted?;
        }
        self.set_obstacle(None);
        (self.reassign)(&self.shard, &self.partition);
        Ok(())
    }

    /// Restarts the log at the tiered end, and keeps a copy of the records that the tier may lack.
    async fn restart(&self, at: Offset, state: &[u8]) -> Result<(), storage::Error> {
        let (log, partition) = (self.log(), self.partition.id());
        let positions = log.positions();
        let from = if positions.end < at {
            positions.high_watermark
        } else {
            positions.start
        };
        if from < positions.end {
            let directory = log.set_aside(from).await?;
            tracing::warn!(%partition, %from, directory = %directory.display(), "backed up records that may differ from the tiered ones");
        }
        tracing::warn!(%partition, %at, "the leader's log lacks tiered records: restarting it at the tiered end");
        log.restart_with_state(at, state).await
    }

    /// Describes the log for a comparison with the tier, optionally with the last tiered batch.
    async fn local_log(&self, tier: &Tier, reads_batch: bool) -> Result<LocalLog, ReadError> {
        let (log, end) = (self.log(), tier.end());
        let (mut epoch, mut crc) = (None, None);
        let last_batch = tier.live_head().and_then(|it| it.last_batch);
        let positions = log.positions();
        if last_batch.is_some() && positions.start < end && end <= positions.end {
            epoch = match log.epoch_before(end).await {
                // Logs differ below the tiered end only after an unclean election.
                Err(ReadError::Corrupt { .. }) if self.tiered.unclean_epoch.get().is_none() => {
                    last_batch.map(|it| it.epoch)
                }
                found => found?,
            };
            if reads_batch {
                match log.batch_before(end).await {
                    Ok(Some(batch)) => crc = Some(batch.crc),
                    Ok(None) => epoch = None,
                    // Damage is no reason to give up the untiered records.
                    Err(ReadError::Corrupt { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        let (start, end) = (positions.start, positions.end);
        Ok(LocalLog {
            start,
            end,
            epoch,
            crc,
        })
    }

    /// Deletes the records below the log start offset, and applies local retention.
    async fn trim(&self, tier: Tier) -> Result<(), storage::Error> {
        let log = self.log();
        let deleted = tier.deleted_below(self.partition.high_watermark());
        self.delete_below(deleted).await?;
        if log.positions().start >= tier.end() || !self.shard.remote.is_claimed() {
            return Ok(());
        }
        let high_watermark = self.partition.high_watermark();
        let limit = tier.evictable_below(&self.local_log(&tier, false).await?, high_watermark);
        // The store has a good copy of damaged records, which other replicas may have deleted.
        let to = if log.damaged_segments().iter().any(|&base| base < limit) {
            limit
        } else {
            let wanted = self.local_retention_point().await?;
            log.segment_start(wanted.min(limit)).await?
        };
        // A new leader may have been elected, whose log must stay as it is until it is compared.
        if self.is_current() && !self.partition.is_held() {
            self.delete_below(to).await?;
        }
        Ok(())
    }

    async fn delete_below(&self, to: Offset) -> Result<(), storage::Error> {
        if to > self.log().positions().start {
            self.partition.delete_local(to).await?;
        }
        Ok(())
    }
}
