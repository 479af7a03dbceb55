//! Deletes the log of a replica that a move has dropped. New replicas copy no tiered records, so
//! this log may have the last copy of an object that the store has lost.

use std::rc::Rc;

use runtime::race;

use super::driver::Driver;
use super::service::Tiering;
use crate::causes::with_causes;
use crate::partition::{Partition, PartitionError, Role};

const OFFLINE: &str =
    "it is offline and an object cannot be read; restart the node once its disk works";

impl Tiering {
    /// Stops a replica that has left its shard from serving, and leaves its log to
    /// [`Driver::remove_log`]. Returns `false`, and does nothing, if the log needs no check.
    pub(crate) fn defer_removal(&self, partition: &Rc<Partition>) -> bool {
        let Some(tier) = self.shard.image().tier(partition.id()) else {
            return false;
        };
        let (mut start, mut end) = (tier.start_or_zero(), tier.end());
        // The offsets of an offline log may be unknown.
        if partition.is_online() {
            let local = partition.log().positions();
            (start, end) = (start.max(local.start), end.min(local.end));
        }
        if start >= end {
            return false;
        }
        // The task of an offline replica has ended, and the tier may have arrived with the move.
        let running = partition
            .tiered()
            .filter(|it| it.tier().id == tier.id && partition.is_online());
        let tiered = running.unwrap_or_else(|| {
            partition.set_tiered(None);
            self.start(partition, tier)
        });
        partition.set_cut_off(true);
        partition.set_role(Role::Follower);
        tiered.is_dropped.set(true);
        // The task may first have to finish a step on a slow disk.
        let (shard, id) = (&self.shard, partition.log().id());
        shard.health().kept_logs(shard.id()).insert(id, None);
        partition.wake_tiering();
        true
    }
}

impl Driver {
    /// Deletes the log once each of its tiered records is in the store, in `removed/` or deleted.
    pub(super) async fn remove_log(&self) {
        // Only a registered node has the current tier.
        self.shard.ready().await;
        let (shard, id) = (&self.shard, self.log().id());
        shard.health().kept_logs(shard.id()).insert(id, None);
        // The tier is polled first, so that the check starts with the current one.
        race(self.follow_tier(), Box::pin(self.keep_last_copies())).await;
        shard.health().kept_logs(shard.id()).remove(&id);
        self.log().mark_removed();
        self.partition.set_tiered(None);
        if let Some(stores) = self.shard.stores() {
            shard.delete_log(stores, id);
        }
    }

    /// Keeps the tier current, or expired objects would look lost. Returns once it is removed.
    async fn follow_tier(&self) {
        loop {
            let changed = self.shard.metadata_changed();
            let tier = self.shard.image().tier(self.partition.id());
            let Some(tier) = tier.filter(|it| it.id == self.tier().id) else {
                return;
            };
            self.objects().tier.set(tier);
            changed.await;
        }
    }

    async fn keep_last_copies(&self) {
        loop {
            let reason = if !self.shard.remote.is_claimed() {
                // In the wrong store, every object would look lost.
                "the claim has not been found".to_owned()
            } else if self.partition.is_online() {
                match Box::pin(self.copy_unreadable()).await {
                    Ok(()) => return,
                    Err(error) => with_causes(&error),
                }
            } else {
                // Nothing can be copied from an offline log, so the store must have all objects.
                match Box::pin(self.objects().last_copies(self.log(), self.tier().end())).await {
                    Ok(copies) if copies.span().is_none() => return,
                    Ok(_) => OFFLINE.to_owned(),
                    Err(error) => with_causes(&error),
                }
            };
            let fault = format!("the log of its moved replica is kept: {reason}");
            self.set_obstacle(Some(fault.clone()));
            let (shard, id) = (&self.shard, self.log().id());
            shard.health().kept_logs(shard.id()).insert(id, Some(fault));
            self.objects().retry_damage();
            runtime::sleep(self.interval()).await;
        }
    }

    async fn copy_unreadable(&self) -> Result<(), PartitionError> {
        let log = self.log();
        let copies = Box::pin(self.objects().last_copies(log, log.positions().end)).await?;
        let copied = copies.set_aside(log).await;
        // The next attempt may need the space of the records that are not copied.
        if copied.is_err()
            && let Some(needed) = copies.span()
        {
            log.delete_prefix(needed.start.min(log.positions().high_watermark))
                .await?;
            log.truncate(needed.end).await?;
        }
        Ok(copied?)
    }
}
