//! Applies the metadata to the tiered partitions of a shard, and sends their commits.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use controller::image;
use runtime::{Queue, Semaphore};
use storage::LogId;
use tier::{Assignment, Tier};
use types::Offset;

use super::driver::{Driver, Reassign};
use super::local::log_bounds;
use crate::controller::ControllerClient;
use crate::partition::Partition;
use crate::remote::{Objects, Tiered};
use crate::replication::Replicas;
use crate::shard::Shard;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which the cache drops its idle blocks.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which a shard looks whether a disk of the cluster has filled up.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Tiering {
    pub(super) shard: Rc<Shard>,
    controller: Rc<ControllerClient>,
    replicas: Rc<Replicas>,
    reassign: Reassign,
    /// Whether the shard has had a tiered partition. Until then, it has no task for them.
    is_started: Cell<bool>,
}

impl Tiering {
    /// `reassign` must call [`Self::follow`], and then give the partition its role.
    pub(crate) fn new(
        shard: &Rc<Shard>,
        controller: &Rc<ControllerClient>,
        replicas: &Rc<Replicas>,
        reassign: Reassign,
    ) -> Self {
        Self {
            shard: Rc::clone(shard),
            controller: Rc::clone(controller),
            replicas: Rc::clone(replicas),
            reassign,
            is_started: Cell::new(false),
        }
    }

    /// Applies a partition's committed tier. Call this before the partition gets its role.
    pub(crate) fn follow(&self, partition: &Rc<Partition>, state: &image::Partition) {
        let Some(tier) = self.shard.image().tier(partition.id()) else {
            return partition.set_tiered(None);
        };
        let known = partition.tiered().filter(|it| it.tier().id == tier.id);
        let tiered = known.unwrap_or_else(|| self.start(partition, tier));
        let mut epochs = tiered.epochs.borrow_mut();
        // Until the node has registered, commits of its previous run may still arrive.
        if tiered.objects.tier.replace(tier) != tier && !self.shard.is_ready() {
            epochs.revoke_admission();
        }
        epochs.follow(Assignment {
            elected: (state.leader == Some(self.shard.node())).then_some(state.leader_epoch),
            unclean: state.unclean_epoch,
            is_sole_replica: state.replicas.len() == 1,
        });
        if partition.is_online() {
            epochs.admit_by_offsets(&tier, &log_bounds(partition, &self.replicas));
        } else {
            epochs.admit_offline();
        }
        drop(epochs);
        partition.set_tiered(Some(tiered));
    }

    /// Checks and deletes a log that a move has dropped before this start, if this shard has it.
    pub(crate) fn resume_removal(&self, id: LogId) {
        let shard = &self.shard;
        let log = shard.stores().and_then(|it| it.log(id.incarnation));
        let config = shard.topic_config(id.partition.topic);
        let tier = shard.image().tier(id.partition);
        if let (Some(log), Some(config), Some(tier)) = (log, config, tier) {
            let partition = Rc::new(Partition::new(log, config, shard.blocking_work.clone()));
            self.start(&partition, tier).is_dropped.set(true);
        }
    }

    pub(super) fn start(&self, partition: &Rc<Partition>, tier: Tier) -> Rc<Tiered> {
        let (shard, weak) = (&self.shard, Rc::downgrade(partition));
        if !self.is_started.replace(true) {
            let sending = send_commits(Rc::clone(shard), Rc::clone(&self.controller));
            shard.tasks.spawn(Queue::Latency, sending);
            shard
                .tasks
                .spawn(Queue::Background, wake_when_full(Rc::clone(shard)));
            let remote = Rc::clone(&shard.remote);
            shard.tasks.spawn(Queue::Background, async move {
                loop {
                    runtime::sleep(IDLE_CHECK_INTERVAL).await;
                    remote.drop_idle_blocks();
                }
            });
        }
        let on_arrival = Box::new(move || {
            if let Some(partition) = weak.upgrade() {
                partition.wake_readers();
            }
        });
        let objects = Objects::new(&shard.remote, partition.id(), tier, on_arrival);
        let driver = Rc::new(Driver {
            shard: Rc::clone(shard),
            partition: Rc::clone(partition),
            tiered: Rc::new(Tiered::new(objects)),
            replicas: Rc::clone(&self.replicas),
            reassign: Rc::clone(&self.reassign),
            commit_turn: Semaphore::new(1),
            checked_end: Cell::new(Offset::ZERO),
            checked_at: Cell::new(runtime::now()),
            resigned_at: Cell::new(None),
        });
        let (local, leader) = (Rc::clone(&driver), Rc::clone(&driver));
        // An election waits for the first of these tasks.
        (shard.tasks).spawn(Queue::Latency, async move { local.maintain_log().await });
        (shard.tasks).spawn(Queue::Throughput, async move { leader.lead().await });
        Rc::clone(&driver.tiered)
    }
}

/// Wakes the tiered partitions when a disk fills up, so that writes are not refused for a whole task
/// interval.
async fn wake_when_full(shard: Rc<Shard>) {
    let mut known = Vec::new();
    loop {
        runtime::sleep(SPACE_CHECK_INTERVAL).await;
        let mut full = shard.health().full_nodes();
        full.extend(shard.health().has_full_disk().then(|| shard.node()));
        if full.iter().any(|it| !known.contains(it)) {
            for partition in shard.partitions() {
                partition.wake_tiering();
            }
        }
        known = full;
    }
}

/// Sends the shard's commits to the controller, one batch at a time.
async fn send_commits(shard: Rc<Shard>, controller: Rc<ControllerClient>) {
    loop {
        let (commits, senders): (Vec<_>, Vec<_>) =
            shard.remote.take_commits().await.into_iter().unzip();
        let deadline = runtime::now().after(COMMIT_TIMEOUT);
        let has_response = controller.advance_tiers(commits, deadline).await.is_ok();
        for sender in senders {
            let _abandoned = sender.send(has_response);
        }
    }
}
