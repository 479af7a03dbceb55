//! The task of every tiered replica. It admits a leader or a suspect follower once its log matches
//! the tier, and deletes local records.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, race};
use storage::{ReadError, RetentionLimit};
use tier::{Admission, LocalLog, LogBounds, Tier};
use types::{Offset, OffsetRange};

use super::driver::Driver;
use crate::partition::{Partition, PartitionError, Role};
use crate::remote::{LastCopies, RemoteError};
use crate::replication::Replicas;
use crate::shard::{age_limit, log_event, size_limit};

/// The interval at which a held replica looks whether its last step as a follower has ended.
const BUSY_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The reason for deleting local records that are in the store.
#[derive(Clone, Copy)]
enum Eviction {
    Retention(RetentionLimit),
    FullDisk,
    Damage,
}

impl Driver {
    /// Runs until the tier or the replica is gone. It is never cancelled before, because a restart
    /// of the log must run to completion.
    pub(super) async fn maintain_log(&self) {
        while self.is_current() {
            let (changed, tier) = (self.tiered.changed.changed(), self.tier());
            if self.tiered.epochs.borrow().needs_comparison(&tier) {
                if let Err(error) = Box::pin(self.admit(tier)).await {
                    self.set_obstacle(Some(format!("its replica cannot start: {error}")));
                    self.back_off().await;
                }
                continue;
            }
            if self.shard.is_ready() {
                Box::pin(self.limit_segment_size()).await;
                if let Err(error) = Box::pin(self.trim(tier)).await {
                    self.note("local deletion", &error);
                }
                if self.has_lost_marker(&tier) {
                    self.log().forget_tiered_transactions(tier.end());
                }
                self.objects().retry_damage();
                race(changed, runtime::sleep(self.interval())).await;
            } else {
                race(changed, self.shard.ready()).await;
            }
        }
        if self.tiered.is_dropped.get() {
            return Box::pin(self.remove_log()).await;
        }
        // Without the tier, only the log remembers which records were deleted.
        let high_watermark = self
            .tiered
            .last_high_watermark
            .get()
            .min(self.partition.high_watermark());
        let mut deleted = self.tier().deleted_below(high_watermark);
        if let Some(start) = self.partition.tiered().and_then(|it| it.tier().start) {
            // A later tier would have a gap.
            deleted = deleted.min(start);
        }
        if let Err(error) = Box::pin(self.delete_below(deleted)).await {
            self.note("local deletion", &error);
        }
        (self.reassign)(&self.shard, &self.partition);
    }

    /// Lets the replica take its role, after a restart of its log if that does not match. Returns
    /// early if the metadata changes.
    async fn admit(&self, tier: Tier) -> Result<(), PartitionError> {
        let bounds = log_bounds(&self.partition, &self.replicas);
        if bounds.is_busy {
            runtime::sleep(BUSY_CHECK_INTERVAL).await;
            return Ok(());
        }
        let epochs = &self.tiered.epochs;
        let comparison = epochs.borrow().begin_comparison(tier, &bounds);
        let is_outdated =
            || !self.is_current() || epochs.borrow().is_outdated(&comparison, &self.tier());
        let outdated = self.tiered.changed.wait_until(|()| is_outdated());
        let reads_batch = comparison.is_suspect() || !self.partition.is_replicated();
        let local = self.local_log(&tier, reads_batch).await?;
        let admission = comparison.admission(&local);
        if admission != Admission::Keep && !self.shard.is_ready() {
            // Only a registered node has the current tier.
            race(outdated, self.shard.ready()).await;
            return Ok(());
        }
        if admission == Admission::Restart {
            let planned = race(outdated, Box::pin(self.plan_restart(tier))).await;
            let Either::Right(planned) = planned else {
                return Ok(());
            };
            let (state, confirmed, last_copies) = planned?;
            let restart = Box::pin(self.restart(tier.end(), &state, confirmed, &last_copies));
            let restarted = self.partition.hold_during(restart).await;
            // The metadata may have changed meanwhile, so the replica needs its role in any case.
            (self.reassign)(&self.shard, &self.partition);
            restarted?;
        } else {
            if admission == Admission::Copy {
                Box::pin(self.set_aside(local.start)).await?;
            }
            if is_outdated() {
                return Ok(());
            }
            epochs.borrow_mut().admit(&comparison, &self.tier(), &local);
        }
        self.set_obstacle(None);
        (self.reassign)(&self.shard, &self.partition);
        Ok(())
    }

    /// Returns the state at the tiered end, the offset below which the log was uploaded, and what
    /// the store has lost of that.
    async fn plan_restart(&self, tier: Tier) -> Result<(Bytes, Offset, LastCopies), RemoteError> {
        let state = self.objects().state_at_end(tier).await?;
        let confirmed = self.objects().confirmed_end(self.log()).await?;
        let last_copies = Box::pin(self.objects().last_copies(self.log(), confirmed)).await?;
        Ok((state, confirmed, last_copies))
    }

    /// Restarts the log at the tiered end, and keeps a copy of the records from `confirmed` on.
    async fn restart(
        &self,
        at: Offset,
        state: &[u8],
        confirmed: Offset,
        last_copies: &LastCopies,
    ) -> Result<(), storage::Error> {
        last_copies.set_aside(self.log()).await?;
        self.set_aside(confirmed).await?;
        let partition = self.partition.id();
        tracing::warn!(%partition, %at, "the log lacks tiered records: restarting it at the tiered end");
        self.log().restart_with_state(at, state).await
    }

    async fn set_aside(&self, from: Offset) -> Result<(), storage::Error> {
        if from < self.log().positions().end {
            let (partition, directory) = (self.partition.id(), self.log().set_aside(from).await?);
            tracing::warn!(%partition, %from, directory = %directory.display(), "backed up records that may differ from the tiered ones");
        }
        Ok(())
    }

    /// Describes the log for a comparison with the tier, optionally with the last tiered batch.
    async fn local_log(&self, tier: &Tier, reads_batch: bool) -> Result<LocalLog, ReadError> {
        let (log, end) = (self.log(), tier.end());
        let (mut epoch, mut crc) = (None, None);
        let last_batch = tier.live_head().and_then(|it| it.last_batch);
        let positions = log.positions();
        let may_differ = self.tiered.epochs.borrow().may_differ(log.latest_epoch());
        if last_batch.is_some() && positions.start < end && end <= positions.end {
            epoch = match log.epoch_before(end).await {
                // Before the topic was tiered, compaction may have removed that epoch's batches.
                _ if log.has_gaps() && !may_differ => last_batch.map(|it| it.epoch),
                Err(ReadError::Corrupt { .. }) if !may_differ => last_batch.map(|it| it.epoch),
                // A follower does not wait for a repair, because it can copy the log again.
                Err(ReadError::Corrupt { .. }) if self.tiered.elected().is_none() => None,
                found => found?,
            };
            if reads_batch {
                match log.batch_before(end).await {
                    Ok(Some(batch)) => crc = Some(batch.crc),
                    // Compaction and damage are no reasons to give up the untiered records.
                    Ok(None) | Err(ReadError::Corrupt { .. }) => crc = Some(0),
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
            may_differ,
        })
    }

    /// Deletes the records below the log start offset, and applies local retention.
    async fn trim(&self, tier: Tier) -> Result<(), storage::Error> {
        let log = self.log();
        let deleted = tier.deleted_below(self.partition.high_watermark());
        self.delete_below(deleted).await?;
        if log.positions().start >= tier.end() {
            return Ok(());
        }
        // If a move drops the replica while the node is down, its next start must check the log.
        log.ensure_directory().await?;
        if !self.shard.remote.is_claimed() {
            return Ok(());
        }
        let high_watermark = self.partition.high_watermark();
        let limit = tier.end().min(high_watermark);
        // The store has a good copy of damaged records, which other replicas may have deleted.
        let is_damaged = log.damaged_segments().iter().any(|&base| base < limit);
        let mut eviction = Eviction::Damage;
        let to = if is_damaged || self.has_lost_marker(&tier) {
            limit
        } else {
            let (wanted, exceeded) = self.local_retention_limit().await?;
            let wanted = wanted.min(limit);
            eviction = exceeded.map_or(Eviction::FullDisk, Eviction::Retention);
            // Later batches may be waiting for the space of the active segment, and can leave it.
            if self.is_disk_full() && wanted == log.positions().durable {
                wanted
            } else {
                log.segment_start(wanted).await?
            }
        };
        let to = if self.splits_compacted(&tier, to) {
            log.tombstones_removed()
        } else {
            to
        };
        if to <= log.positions().start || to > limit {
            self.tiered.last_copy.take();
            return Ok(());
        }
        let to = self.stored_end(&tier, to).await?;
        if to <= log.positions().start || self.splits_compacted(&tier, to) {
            return Ok(());
        }
        // The log may have been truncated during that check.
        let high_watermark = self.partition.high_watermark();
        let evictable = tier.evictable_below(&self.local_log(&tier, true).await?, high_watermark);
        // A new leader may have been elected, whose log must stay as it is until it is compared.
        if to <= evictable && self.is_current() && !self.partition.is_held() {
            let start = log.positions().start;
            self.delete_below(to).await?;
            self.log_eviction(OffsetRange { start, end: to }, eviction);
        }
        Ok(())
    }

    fn log_eviction(&self, offsets: OffsetRange, eviction: Eviction) {
        let (id, config) = (self.partition.id(), self.partition.config());
        log_event!(info, self.shard.events.deletions, None, id, "deleted the local copy of tiered records", {
            topic = self.shard.topic_name(id.topic),
            partition = %id.partition,
            from = %offsets.start,
            below = %offsets.end,
            reason = match eviction {
                Eviction::Retention(RetentionLimit::Age { .. }) => {
                    age_limit("local.retention.ms", config.local_retention_age())
                }
                Eviction::Retention(RetentionLimit::Size) => {
                    size_limit("local.retention.bytes", config.local_retention_size())
                }
                Eviction::FullDisk => "the disk is full".to_owned(),
                Eviction::Damage => "it was damaged, or lacked a transaction's marker".to_owned(),
            }
        });
    }

    /// Returns whether this follower waits for the marker of a transaction that is wholly tiered.
    /// That marker was committed before the upload, so it is lost if an in-sync replica lacks it. A
    /// leader that has started from an object does not know the transaction, and writes no other.
    fn has_lost_marker(&self, tier: &Tier) -> bool {
        let image = self.shard.image();
        let node = self.shard.node();
        self.partition.role() == Role::Follower
            && self.tiered.epochs.borrow().unclean().is_some()
            && self.is_current()
            && !self.partition.is_held()
            && (image.partition(self.partition.id()))
                .is_some_and(|it| it.isr().any(|member| member == node))
            && self.log().has_transaction_below(tier.end())
    }

    async fn delete_below(&self, to: Offset) -> Result<(), storage::Error> {
        if to > self.log().positions().start {
            self.partition.delete_local(to).await?;
        }
        Ok(())
    }
}

pub(super) fn log_bounds(partition: &Rc<Partition>, replicas: &Replicas) -> LogBounds {
    let positions = partition.log().positions();
    LogBounds {
        offsets: OffsetRange {
            start: positions.start,
            end: positions.end,
        },
        latest_epoch: partition.log().latest_epoch(),
        // A restart for a former tier would empty a log that was admitted meanwhile.
        is_busy: replicas.is_busy(partition) || partition.is_restarting(),
    }
}
