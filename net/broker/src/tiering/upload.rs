//! The leader's uploads. They alternate with its sweeps, which would take an object that waits for
//! its commit for an orphan.

use std::time::Duration;

use runtime::{Either, race};
use storage::ReadError;
use tier::{Batches, LastBatch, Pending, UploadLimits};
use types::{ByteCount, LeaderEpoch, Monotonic};

use super::driver::Driver;
use super::sweep::Sweeps;
use crate::mutants::{Mutant, is_on};
use crate::partition::PartitionError;
use crate::remote::Backlog;

/// The pause after an upload. It doubles up to the task interval while nothing is due, so a busy
/// partition is checked often, and appends need not wake this task.
const PAUSE_MIN: Duration = Duration::from_millis(25);

impl Driver {
    /// Uploads and sweeps whenever that is due. Never returns.
    pub(super) async fn upload_all(&self, epoch: LeaderEpoch) {
        let (mut sweeps, mut uploaded, mut pause) = (Sweeps::default(), None, PAUSE_MIN);
        let mut turn = None;
        loop {
            let changed = self.tiered.changed.changed();
            let needs_turn = Box::pin(self.sweep_if_due(epoch, &mut sweeps, turn.take())).await;
            let result = Box::pin(self.upload_if_due(epoch, &mut sweeps, uploaded)).await;
            // While a sweep forbids uploads, the obstacle is that sweep's.
            if result.is_ok() && sweeps.allows_uploads {
                self.set_obstacle(None);
                self.tiered.upload_failure.take();
            }
            match result {
                Ok(true) => (uploaded, pause) = (Some(runtime::now()), PAUSE_MIN),
                Ok(false) => {
                    if sweeps.on_idle() {
                        pause = PAUSE_MIN;
                    }
                    let idle = race(changed, runtime::sleep(pause));
                    if !needs_turn {
                        idle.await;
                    } else if let Either::Left(granted) =
                        race(self.shard.remote.sweeps.acquire(1), idle).await
                    {
                        turn = Some(granted);
                    }
                    pause = (2 * pause).min(self.interval());
                }
                Err(PartitionError::Remote(error)) if error.is_lost() => {
                    let end = self.tier().end();
                    self.set_obstacle(Some(format!(
                        "{error}; nothing is uploaded until it is restored or the records below offset {end} are deleted"
                    )));
                    self.back_off().await;
                }
                Err(error) => {
                    self.note("upload", &error);
                    self.tiered.record_upload_failure(error.to_string());
                    self.back_off().await;
                }
            }
        }
    }

    /// Returns whether this node may change the partition's objects.
    pub(super) fn may_write(&self, epoch: LeaderEpoch) -> bool {
        self.leads(epoch) && self.shard.remote.is_claimed() && self.tier().start.is_some()
    }

    /// Measures the stable records that are not tiered, unless the topic has its uploads disabled.
    pub(super) async fn update_backlog(&self) -> Result<Option<Backlog>, ReadError> {
        let (log, end) = (self.log(), self.tier().end());
        log.load_transactions().await?;
        let until = log.positions().last_stable;
        let mut size = ByteCount::ZERO;
        if end < until && !self.partition.config().is_copy_disabled() {
            // In this order, an append between the two can only make the result too small.
            size = log.size_from(end).await?;
            size.0 = size.0.saturating_sub(log.size_from(until).await?.0);
        }
        let known = self.tiered.backlog.get().filter(|it| it.until > end);
        let (since, until) =
            known.map_or_else(|| (runtime::now(), until), |it| (it.since, it.until));
        let backlog = (size > ByteCount::ZERO).then_some(Backlog { size, since, until });
        self.tiered.backlog.set(backlog);
        Ok(backlog)
    }

    /// Returns whether an object was committed. `uploaded` is the time of the previous one.
    async fn upload_if_due(
        &self,
        epoch: LeaderEpoch,
        sweeps: &mut Sweeps,
        uploaded: Option<Monotonic>,
    ) -> Result<bool, PartitionError> {
        if !self.may_write(epoch) || !self.shard.remote.accepts_uploads() || !sweeps.allows_uploads
        {
            return Ok(false);
        }
        let (remote, config) = (&self.shard.remote, &self.shard.config.remote);
        let mut is_due = sweeps.needs_object;
        let backlog = self.update_backlog().await?;
        if let Some(backlog) = backlog.filter(|_| sweeps.allows_records) {
            let is_awaited =
                self.has_full_follower() || self.local_retention_point().await? > self.tier().end();
            let now = runtime::now();
            let pending = Pending {
                size: backlog.size,
                age: now.since(backlog.since),
                is_awaited,
                since_upload: uploaded.map_or(Duration::MAX, |at| now.since(at)),
            };
            is_due |= pending.is_due(&UploadLimits {
                size: remote.object_limits().size_max,
                age_max: config.pending_age_max,
                interval: config.task_interval,
            });
        }
        if !is_due {
            return Ok(false);
        }
        if backlog.is_some() && sweeps.allows_records {
            Box::pin(self.leave_to_uploader(epoch)).await?;
        }
        Box::pin(self.upload(epoch, sweeps)).await
    }

    async fn upload(
        &self,
        epoch: LeaderEpoch,
        sweeps: &mut Sweeps,
    ) -> Result<bool, PartitionError> {
        let (remote, objects, config) =
            (&self.shard.remote, self.objects(), self.partition.config());
        // A head that keeps failing must not hold the memory of other partitions' uploads.
        if let Some(root) = self.tier().root().filter(|it| objects.is_failing(it.key)) {
            objects.directory(root).await?;
        }
        let limits = remote.object_limits();
        let size = limits.size_max.max(config.batch_size_max()).0;
        let memory = remote.uploads.acquire(size.min(remote.uploads.capacity()));
        let memory = memory.await;
        let tier = self.tier();
        if !self.may_write(epoch) || !tier.may_upload(self.log().positions().start) {
            return Ok(false);
        }
        let parent = match tier.root() {
            Some(root) => Some(objects.directory(root).await?),
            None => None,
        };
        let until = if config.is_copy_disabled() || !sweeps.allows_records {
            tier.end()
        } else {
            self.partition.high_watermark()
        };
        let content = self.log().read_object(tier.end(), until, limits).await?;
        let batches = content.last_batch.map(|last| Batches {
            end: content.end,
            size: content.size(),
            max_timestamp: content.max_timestamp(),
            last: LastBatch {
                epoch: last.epoch,
                crc: last.crc,
            },
        });
        if batches.is_none() && !sweeps.needs_object {
            return Ok(false);
        }
        let object = tier.next_object(parent.as_deref(), batches, self.attempt(epoch));
        let put = objects.put(content, &object).await;
        drop(memory);
        if put.is_ok() {
            if is_on(Mutant::DeleteLocalBeforeCommit) {
                self.partition.delete_local(object.key.end).await?;
            }
            let _turn = self.commit_turn.acquire(1).await;
            // An object whose first records were deleted during its upload becomes garbage.
            if self.tier().end() == tier.end() {
                self.commit(object.commit).await;
            }
        }
        let is_committed = self.tier().head == object.commit.head;
        sweeps.on_upload(is_committed);
        put?;
        is_committed
            .then_some(true)
            .ok_or(PartitionError::NotLeader)
    }
}
