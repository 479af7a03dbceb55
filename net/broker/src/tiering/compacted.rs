//! Keeps the tier of a formerly compacted topic from bringing deleted keys back.
//!
//! Each replica has compacted at its own time. If one uploads a value, and the next has removed both
//! that value and its tombstone, the tier would have only the value.

use std::rc::Rc;

use storage::ReadError;
use tier::Tier;
use types::{LeaderEpoch, Offset};

use super::driver::Driver;
use crate::replication::hand_over;

const SIZE_ATTEMPTS_MAX: usize = 3;

const AWAITS_REPLICAS: &str = "nothing is uploaded until all replicas are in sync, because another \
    one may have tombstones that compaction has removed from this one";

impl Driver {
    /// Resigns if another replica should continue the tier. The leadership rotates through the ISR,
    /// so if it returns before the tiered end has moved, only a replica outside it can be better.
    pub(super) async fn leave_to_uploader(&self, epoch: LeaderEpoch) -> Result<(), ReadError> {
        let id = self.partition.id();
        while self.may_lack_tombstones(epoch).await? {
            let end = self.tier().end();
            let (in_sync, count) = (self.shard.image().partition(id))
                .map_or((1, 1), |it| (it.isr().count(), it.replicas.len()));
            let has_returned = (self.resigned_at.get())
                .is_some_and(|it| it.0 == end && it.1 < epoch && it.2 >= in_sync);
            if in_sync > 1 && !has_returned {
                self.resigned_at.set(Some((end, epoch, in_sync)));
                hand_over(Rc::clone(&self.replicas), vec![id]).await;
            } else if in_sync < count && !self.is_disk_full() && !self.has_full_follower() {
                self.set_obstacle(Some(AWAITS_REPLICAS.to_owned()));
            } else {
                tracing::warn!(partition = %id, %end, "no replica in sync is compacted like the tiered records: deleted keys may reappear");
                break;
            }
            self.back_off().await;
        }
        Ok(())
    }

    /// Returns whether the log has lost untiered tombstones, and differs from the tier in size.
    async fn may_lack_tombstones(&self, epoch: LeaderEpoch) -> Result<bool, ReadError> {
        let tier = self.tier();
        let log = self.log();
        let inherited = tier
            .live_head()
            .filter(|it| it.key.epoch < epoch || it.is_empty);
        let Some(head) = inherited.filter(|_| tier.end() < log.tombstones_removed()) else {
            return Ok(false);
        };
        // The sizes are comparable only without an append in between. A repetition needs no read.
        for _ in 0..SIZE_ATTEMPTS_MAX {
            let untiered = log.size_from(tier.end()).await?;
            let whole = log.size_from(tier.start_or_zero()).await?;
            if whole.0.checked_sub(untiered.0) == Some(head.size.0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether a deletion below `to` would make consumers read a value from the tier, and
    /// continue in a log that has lost its tombstone.
    pub(super) fn splits_compacted(&self, tier: &Tier, to: Offset) -> bool {
        let start = self.log().positions().start;
        start <= tier.start_or_zero() && start < to && to < self.log().tombstones_removed()
    }
}
