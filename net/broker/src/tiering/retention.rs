//! Applies a topic's retention to its tier. It runs beside the uploads, so that it goes on while
//! the store does not respond.

use std::time::Duration;

use runtime::race;
use tier::{Retention, Tier};
use types::{LeaderEpoch, Offset, OffsetRange, TimestampMs};

use super::driver::Driver;
use crate::mutants::{Mutant, is_on};
use crate::partition::PartitionError;
use crate::remote::borrowed;
use crate::shard::{age_limit, size_limit};

/// The time for which retention waits for directories. Without them, it deletes less.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(15);

/// A log start offset, and the largest timestamp of the object that has it.
type Oldest = (Offset, TimestampMs);

impl Driver {
    /// Makes the tier's first commit, and then raises the log start offset. Never returns.
    pub(super) async fn retain(&self, epoch: LeaderEpoch) {
        let mut oldest = None;
        loop {
            let changed = self.tiered.changed.changed();
            if self.leads(epoch)
                && let Err(error) = Box::pin(self.expire(epoch, &mut oldest)).await
            {
                self.note("retention", &error);
                self.back_off().await;
            } else {
                race(changed, runtime::sleep(self.interval())).await;
            }
        }
    }

    async fn expire(
        &self,
        epoch: LeaderEpoch,
        oldest: &mut Option<Oldest>,
    ) -> Result<(), PartitionError> {
        let (tier, config) = (self.tier(), self.partition.config());
        let (age, size_max) = (config.retention_age(), config.retention_size());
        let mut to = Offset::ZERO;
        let mut size = 0;
        if tier.start.is_some() && (age.is_some() || size_max.is_some()) {
            let (log, now) = (self.log(), runtime::expiry_time());
            let age_ms = age.map(|it| i64::try_from(it.as_millis()).unwrap_or(i64::MAX));
            let counted = (!is_on(Mutant::SizeCountsOverlap)).then(|| tier.end());
            let untiered = log.size_from(counted.unwrap_or(Offset::ZERO)).await?;
            let end = log.retention_point(now, age, size_max).await?;
            let start = log.positions().start;
            let since = age_ms.map(|age| TimestampMs(now.0.saturating_sub(age)));
            let retention = Retention {
                oldest: since,
                recent_from: since
                    .and_then(|it| log.first_appended_since(tier.start_or_zero(), it)),
                size_max,
                untiered,
                expired: OffsetRange { start, end },
                tiered_end: self.tier().end(),
            };
            size = total_size(&tier, &retention);
            to = self.retained_from(&tier, &retention, oldest).await;
        }
        let to = to.min(self.partition.high_watermark());
        let turn = self.commit_turn.acquire(1).await;
        // A change of the tier makes retention run again.
        if to <= tier.end() || self.tier().end() == tier.end() {
            let start = self.partition.start_offset();
            self.partition.commit_start(&self.tiered, to, epoch).await?;
            let reason = || {
                let by_age = age.map(|_| age_limit("retention.ms", age));
                let exceeded = size_max.filter(|max| size > max.0);
                let by_size = exceeded.map(|_| size_limit("retention.bytes", size_max));
                let reasons: Vec<String> = by_size.into_iter().chain(by_age).collect();
                reasons.join(", or ")
            };
            let offsets = OffsetRange { start, end: to };
            self.shard.log_deleted(self.partition.id(), offsets, reason);
        }
        drop(turn);
        // This keeps the metrics current while an upload waits.
        self.update_backlog().await?;
        Ok(())
    }

    /// Loads the directories only if an object may have expired, which `oldest` helps to rule out.
    async fn retained_from(
        &self,
        tier: &Tier,
        retention: &Retention,
        oldest: &mut Option<Oldest>,
    ) -> Offset {
        let start = tier.start_or_zero();
        let size = total_size(tier, retention);
        let known = oldest.filter(|it| it.0 == start).map(|it| it.1);
        let mut loaded = Vec::new();
        let may_be_old = known < retention.oldest && retention.recent_from != Some(start);
        if retention.size_max.is_some_and(|max| size > max.0) || may_be_old {
            let loading = self.objects().first_directories(tier);
            if let Ok(Ok(directories)) = runtime::timeout(DIRECTORY_TIMEOUT, loading).await {
                let first = tier.entries(&borrowed(&directories)).first().copied();
                *oldest = first.map(|it| (start, it.max_timestamp));
                loaded = directories;
            }
        }
        tier.retained_from(retention, &borrowed(&loaded))
    }
}

fn total_size(tier: &Tier, retention: &Retention) -> u64 {
    retention.untiered.0 + tier.root().map_or(0, |it| it.size.0)
}
