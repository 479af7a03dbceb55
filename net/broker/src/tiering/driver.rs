//! The state that the tasks of one tiered replica share, and the task that runs while it leads.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Semaphore, race};
use storage::{Log, ReadError, RetentionLimit};
use tier::{Attempt, Commit, Tier};
use types::{ByteCount, LeaderEpoch, Monotonic, Offset};

use crate::causes::with_causes;
use crate::mutants::{Mutant, is_on};
use crate::partition::{Partition, Role};
use crate::remote::{Objects, Tiered};
use crate::replication::{Replicas, hand_over_gap};
use crate::shard::Shard;

/// The pause after a failure, unless the task interval is shorter.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A lack of space shrinks a segment to no less than one part in this many of an object.
const SEGMENTS_PER_OBJECT_MAX: u64 = 8;

/// Gives a partition its role again, after it has been held.
pub(super) type Reassign = Rc<dyn Fn(&Shard, &Rc<Partition>)>;

pub(super) struct Driver {
    pub(super) shard: Rc<Shard>,
    pub(super) partition: Rc<Partition>,
    pub(super) tiered: Rc<Tiered>,
    pub(super) replicas: Rc<Replicas>,
    pub(super) reassign: Reassign,
    /// Held by an upload or by retention from its last look at the tier to the end of its commit.
    /// Otherwise retention could end inside a new object, whose expired records would then stay.
    pub(super) commit_turn: Semaphore,
    /// The local records below this offset were found in the store when their deletion was due.
    pub(super) checked_end: Cell<Offset>,
    /// The time of the first of those checks.
    pub(super) checked_at: Cell<Monotonic>,
    /// The tiered end, the epoch and the ISR's size when [`Self::leave_to_uploader`] last resigned.
    pub(super) resigned_at: Cell<Option<(Offset, LeaderEpoch, usize)>>,
}

impl Driver {
    /// Does the leader's work in each epoch in which this node is elected.
    pub(super) async fn lead(&self) {
        let tiered = &self.tiered;
        self.shard.ready().await;
        while self.is_current() {
            let known = tiered.elected();
            let has_ended = |(): &()| tiered.elected() != known || !self.is_current();
            let ended = tiered.changed.wait_until(has_ended);
            let Some(epoch) = known else {
                ended.await;
                continue;
            };
            let work = async {
                Box::pin(self.verify(epoch)).await;
                let tiering = race(self.retain(epoch), self.upload_all(epoch));
                race(Box::pin(self.avoid_gap()), Box::pin(tiering)).await;
            };
            // The end of the epoch is polled first, so that nothing runs after it.
            race(ended, Box::pin(work)).await;
            tiered.backlog.set(None);
            tiered.obstacle.take();
            tiered.upload_failure.take();
        }
    }

    /// Resigns while this leader lacks untiered records that a follower has. Never returns.
    async fn avoid_gap(&self) {
        loop {
            let (changed, tier) = (self.tiered.changed.changed(), self.tier());
            if tier.has_gap(self.log().positions().start) {
                hand_over_gap(&self.replicas, self.partition.id(), tier.end()).await;
                self.back_off().await;
            } else {
                changed.await;
            }
        }
    }

    /// Returns whether the replica is still online and has this tier.
    pub(super) fn is_current(&self) -> bool {
        let current = self.partition.tiered();
        current.is_some_and(|it| Rc::ptr_eq(&it, &self.tiered))
            && self.partition.is_online()
            && !self.tiered.is_dropped.get()
    }

    pub(super) fn tier(&self) -> Tier {
        self.tiered.tier()
    }

    pub(super) fn log(&self) -> &Log {
        self.partition.log()
    }

    pub(super) fn objects(&self) -> &Rc<Objects> {
        &self.tiered.objects
    }

    pub(super) fn interval(&self) -> Duration {
        self.shard.config.remote.task_interval
    }

    pub(super) async fn back_off(&self) {
        runtime::sleep(RETRY_AFTER.min(self.interval())).await;
    }

    pub(super) fn leads(&self, epoch: LeaderEpoch) -> bool {
        self.partition.role() == Role::Leader(epoch)
    }

    pub(super) fn is_disk_full(&self) -> bool {
        let mut directories = self.shard.config.data_dirs.iter();
        let own = directories.position(|it| it == self.log().directory());
        own.is_some_and(|it| self.shard.health().is_full(it)) && !is_on(Mutant::FullDiskKeepsTiered)
    }

    /// Keeps the active segments of a node within half of the free space. An open transaction holds
    /// its whole segment on the disk, and has to abort unless a full disk can free another one.
    pub(super) async fn limit_segment_size(&self) {
        let Ok(space) = runtime::disk_space(self.log().directory()).await else {
            return;
        };
        let logs = self.shard.table.count().max(1) * usize::from(self.shard.mesh.shards());
        let share = storage::active_segment_share(space, logs).0;
        let least = self.shard.config.remote.object_size_max.0 / SEGMENTS_PER_OBJECT_MAX;
        let mut config = self.partition.config().log();
        config.segment_size_max = config.segment_size_max.min(ByteCount(share.max(least)));
        if self.is_current() {
            self.log().set_config(config);
        }
    }

    /// Returns whether another replica may need an upload before it can free its last segment.
    pub(super) fn has_full_follower(&self) -> bool {
        let full = self.shard.health().full_nodes();
        let image = self.shard.image();
        let state = image.partition(self.partition.id());
        state.is_some_and(|it| full.iter().any(|&node| it.replica(node).is_some()))
    }

    /// Returns the offset below which local retention would delete the records if they were tiered.
    pub(super) async fn local_retention_point(&self) -> Result<Offset, ReadError> {
        Ok(self.local_retention_limit().await?.0)
    }

    /// Also returns the limit that leads there, unless the disk is full.
    pub(super) async fn local_retention_limit(
        &self,
    ) -> Result<(Offset, Option<RetentionLimit>), ReadError> {
        let (config, log) = (self.partition.config(), self.log());
        if self.is_disk_full() {
            return Ok((log.positions().end, None));
        }
        let (age, size) = (config.local_retention_age(), config.local_retention_size());
        let (to, limit) = log
            .retention_limit(runtime::expiry_time(), age, size)
            .await?;
        Ok((to, Some(limit)))
    }

    pub(super) fn attempt(&self, leader_epoch: LeaderEpoch) -> Attempt {
        Attempt {
            leader_epoch,
            random: u32::from_le_bytes(runtime::random_bytes()),
            page_length: self.shard.config.remote.page_length,
        }
    }

    /// Repeats a commit until its outcome is known. Another upload instead would leave an orphan
    /// for each attempt that finds no controller.
    pub(super) async fn commit(&self, commit: Commit) {
        while !self.objects().commit(commit).await {
            self.back_off().await;
        }
    }

    /// Logs a failure. The store and the log report their own faults with more detail.
    pub(super) fn note(&self, action: &str, error: &dyn std::error::Error) {
        let (partition, reason) = (self.partition.id(), with_causes(error));
        tracing::debug!(%partition, action, reason, "a step of tiering has failed");
    }

    /// Sets the fault that `cluster health` shows for this replica, and logs it if it is new.
    pub(super) fn set_obstacle(&self, reason: Option<String>) {
        if self.tiered.obstacle.replace(reason.clone()) != reason
            && let Some(reason) = reason
        {
            let id = self.partition.id();
            let topic = self.shard.topic_name(id.topic);
            tracing::warn!(topic, partition = %id.partition, reason, "a tiered partition has a fault");
        }
    }
}
