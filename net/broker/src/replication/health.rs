//! Takes a shard's replicas out of the way when their disk or their contact with the cluster fails.

use std::cell::Cell;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use controller::image;
use controller::request::Resignation;
use replica::{DISK_CHECK_INTERVAL, DiskCondition, DiskMonitor, DiskSample, Leader, LinkCondition};
use runtime::{Queue, TaskGroup, race};
use storage::{ShardStore, StoreMetrics};
use types::{ByteCount, Monotonic, NodeId, Offset, TopicPartition};

use super::replicas::Replicas;
use crate::mutants::{Mutant, is_on};
use crate::shard::{Cause, NodeHealth, Shard, Space};

/// The bounds on the interval between checks of the node's contact with the controller.
const CONTACT_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
const CONTACT_CHECK_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// The interval between checks for leaders without followers.
const FOLLOWER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between handovers to followers that may be full too, and then hand back. Each
/// election cancels the uploads that would free space, so this exceeds their timeout.
const TRIAL_INTERVAL: Duration = Duration::from_mins(2);

/// Reports the condition of a store's disk, and hands over the leadership of its partitions while
/// it is full, hung, slow or unreadable. Runs until the store goes offline.
pub(crate) async fn watch_disk(shard: Rc<Shard>, replicas: Rc<Replicas>, store: ShardStore) {
    let path = store.metrics().directory;
    let directory = shard.config.data_dirs.iter().position(|it| *it == path);
    let Some(directory) = directory.filter(|_| shard.is_clustered()) else {
        return;
    };
    let health = Arc::clone(&shard.health());
    let own = (shard.id(), directory);
    let mut monitor = DiskMonitor::new(runtime::now());
    let (mut was_full, resigning) = (false, TaskGroup::new());
    let mut trials = Trials::default();
    let mut probe = ReadProbe::new();
    // The samples must go on if the disk hangs during this lookup.
    let mut lookup = pin!(look_up_device(&health, directory, &path));
    while store.offline().is_none() {
        race(lookup.as_mut(), runtime::sleep(DISK_CHECK_INTERVAL)).await;
        let metrics = store.metrics();
        let completed = metrics.segment_written_bytes + metrics.other_written_bytes;
        let written = ByteCount(metrics.journal_written_bytes + completed);
        health.set_writes(own, metrics.syncs + completed, written);
        let (progress, written) = health.writes(directory);
        let sample = DiskSample {
            pending: store.pending_write_age(),
            syncs: metrics.syncs,
            progress,
            written,
        };
        let peers = || {
            let mut peers = replicas.peers(&store);
            if is_on(Mutant::FollowerDisksIgnored) {
                peers.follower_latency = peers.follower_latency.map(|_| Duration::ZERO);
            }
            peers
        };
        let is_behind = monitor.observe(sample, runtime::now(), peers)
            && !(is_on(Mutant::SlowLeaderStays) && monitor.condition() == DiskCondition::Slow);
        probe.observe(&store, &metrics, &mut monitor);
        health.set_disk(own, monitor.condition());
        health.set_outlier(own, monitor.is_outlier());
        // Space is often freed immediately, so the disk must be full in two consecutive checks.
        let stays_full = std::mem::replace(&mut was_full, metrics.is_full) && metrics.is_full;
        let cannot_read = health.disk(directory) == DiskCondition::CannotRead;
        if (is_behind || stays_full || cannot_read) && resigning.is_empty() {
            let mut elected = replicas.elected(&store);
            let now = runtime::now();
            elected.retain(|&id| {
                is_behind
                    || (stays_full && trials.hands_over(follower_space(&shard, id), now))
                    || (cannot_read && has_follower_that_reads(&shard, id))
            });
            if !elected.is_empty() {
                // A follower whose space is unknown may have the same fault as this disk.
                let least = if is_behind || cannot_read {
                    Space::Free
                } else {
                    Space::Unknown
                };
                let choose = |id| (id, successor(&followers(&shard, id), least));
                let successors = elected.into_iter().map(choose).collect();
                // The samples must go on while the controller is slow to respond.
                resigning.spawn(
                    Queue::Latency,
                    hand_over_to(Rc::clone(&replicas), successors),
                );
            }
        }
    }
    health.set_disk(own, DiskCondition::Healthy);
    health.set_outlier(own, false);
}

/// Records the device of a data directory. It never returns, so that a loop can keep polling it.
async fn look_up_device(health: &NodeHealth, directory: usize, path: &Path) {
    if let Ok(device) = runtime::device_id(path).await {
        health.set_device(directory, device);
    }
    std::future::pending::<()>().await;
}

/// Finds out whether a failed read concerns the whole disk. A healthy disk is never probed.
struct ReadProbe {
    /// The store's count when the last probe began.
    failed_reads: u64,
    has_failed: Rc<Cell<bool>>,
    /// The samples must go on while the disk is slow to fail.
    running: TaskGroup,
}

impl ReadProbe {
    fn new() -> Self {
        Self {
            failed_reads: 0,
            has_failed: Rc::default(),
            running: TaskGroup::new(),
        }
    }

    /// Tells the monitor about reads that hang or fail.
    fn observe(&mut self, store: &ShardStore, metrics: &StoreMetrics, monitor: &mut DiskMonitor) {
        let now = runtime::now();
        if !is_on(Mutant::HungReadsIgnored) {
            monitor.observe_reads(runtime::pending_read_age(&metrics.directory), now);
        }
        if self.has_failed.get() && !is_on(Mutant::FailedReadsIgnored) {
            monitor.observe_failing_reads(now);
        }
        let is_suspect = self.has_failed.get() || metrics.failed_reads != self.failed_reads;
        if is_suspect && self.running.is_empty() {
            self.failed_reads = metrics.failed_reads;
            let store = store.clone();
            let has_failed = Rc::clone(&self.has_failed);
            let probe = async move { has_failed.set(store.fails_reads().await) };
            self.running.spawn(Queue::Latency, probe);
        }
    }
}

/// Limits a store's handovers to followers whose space is unknown.
#[derive(Default)]
struct Trials {
    latest: Option<Monotonic>,
}

impl Trials {
    /// Decides for a leader with a full disk. All partitions of one check pass the same `now`.
    fn hands_over(&mut self, follower: Space, now: Monotonic) -> bool {
        let is_due = self
            .latest
            .is_none_or(|at| at == now || now.since(at) >= TRIAL_INTERVAL);
        let is_trial = is_due && follower == Space::Unknown;
        if is_trial {
            self.latest = Some(now);
        }
        is_trial || follower == Space::Free || is_on(Mutant::FullLeadersRotate)
    }
}

/// Returns the best that is known of any in-sync follower's space. If the leadership rotated among
/// full replicas, no leader would last long enough to free any.
fn follower_space(shard: &Shard, id: TopicPartition) -> Space {
    let spaces = followers(shard, id).into_iter().map(|it| it.1);
    spaces.max().unwrap_or(Space::Full)
}

/// Lists the in-sync followers in the order in which the leadership rotates through them.
fn followers(shard: &Shard, id: TopicPartition) -> Vec<(NodeId, Space)> {
    let image = shard.image();
    let state = image.partition(id).into_iter();
    let mut isr: Vec<NodeId> = state.flat_map(image::Partition::isr).collect();
    let own = isr.iter().position(|&it| it == shard.node());
    isr.rotate_left(own.unwrap_or(0));
    let others = isr.into_iter().filter(|&it| it != shard.node());
    others.map(|it| (it, shard.health().space_of(it))).collect()
}

/// Names the first follower with the best space, unless that is below `least` or the rotation
/// leads there anyway.
fn successor(followers: &[(NodeId, Space)], least: Space) -> Option<NodeId> {
    let next = followers.first()?;
    let best = followers.iter().rev().max_by_key(|it| it.1)?;
    (best.1 > next.1 && best.1 >= least).then_some(best.0)
}

fn nodes_with_hung_disks(shard: &Shard) -> Vec<NodeId> {
    let faults = shard.health().faults().into_iter();
    let hung = faults.filter(|it| it.cause == Cause::HungDisk.name());
    hung.map(|it| NodeId(it.node_id)).collect()
}

/// Returns whether an in-sync follower has no hung disk. Otherwise the leadership would rotate,
/// which would stop the producers too.
fn has_follower_that_reads(shard: &Shard, id: TopicPartition) -> bool {
    let hung = nodes_with_hung_disks(shard);
    let can_read = |node: NodeId| node != shard.node() && !hung.contains(&node);
    let image = shard.image();
    image.partition(id).is_some_and(|it| it.isr().any(can_read))
}

/// Resigns the leadership of partitions. Callers repeat this for as long as the cause persists.
///
/// A slow disk delays the metadata with the new leaders by seconds, so the partitions are refused
/// from the controller's response on.
pub(crate) async fn hand_over(replicas: Rc<Replicas>, partitions: Vec<TopicPartition>) {
    let successors = partitions.into_iter().map(|id| (id, None)).collect();
    hand_over_to(replicas, successors).await;
}

async fn hand_over_to(replicas: Rc<Replicas>, successors: Vec<(TopicPartition, Option<NodeId>)>) {
    let partitions: Vec<TopicPartition> = successors.iter().map(|it| it.0).collect();
    let resign = |(id, successor): (TopicPartition, Option<NodeId>)| match successor {
        Some(preferred) => (id, Resignation::Handover { preferred }),
        None => (id, Resignation::Leadership { successor: None }),
    };
    let resignations = successors.into_iter().map(resign).collect();
    let controller = &replicas.controller;
    let resigned = controller.with_lifecycle(|it| async move { it.resign(resignations).await });
    if let Some(revision) = resigned.await.flatten() {
        replicas.handed_over(&partitions, revision);
    }
}

/// Resigns a partition whose leader lacks the records at `from`, if an in-sync follower has them.
/// Leadership rotates through the ISR, so it ends up with that follower.
pub(crate) async fn hand_over_gap(replicas: &Rc<Replicas>, id: TopicPartition, from: Offset) {
    if replicas.has_follower_from(id, from) {
        hand_over(Rc::clone(replicas), vec![id]).await;
    }
}

/// Reacts to lost contact with the controller or with followers. Never returns.
pub(crate) async fn watch_contact(shard: Rc<Shard>, replicas: Rc<Replicas>) {
    let contact = watch_controller_contact(&shard, &replicas);
    let followers = race(
        watch_followers(&shard, &replicas),
        watch_link(&shard, &replicas),
    );
    race(contact, followers).await;
}

/// Hands over while this node's own link is too slow, and collects the evidence for that.
async fn watch_link(shard: &Shard, replicas: &Rc<Replicas>) {
    let mut consumed: Option<u64> = None;
    loop {
        runtime::sleep(FOLLOWER_CHECK_INTERVAL).await;
        // A node with a fast link to any other visits no partition.
        if shard.health().link() == LinkCondition::Healthy {
            consumed = None;
            continue;
        }
        let partitions = shard.partitions().into_iter();
        let total: u64 = partitions.map(|it| it.traffic().sent.0).sum();
        if let Some(earlier) = consumed.replace(total) {
            let size = ByteCount(total.saturating_sub(earlier));
            shard.health().add_consumed(size);
        }
        let waiting = replicas.led(|it| it.is_slow_for_all(runtime::now())).await;
        if !waiting.is_empty() {
            shard.health().report_waiting_followers();
        }
        if shard.health().link() == LinkCondition::Slow {
            let movable = replicas.led(Leader::has_successor).await;
            if !movable.is_empty() {
                hand_over(Rc::clone(replicas), movable).await;
            }
        }
    }
}

/// Hands over the partitions whose followers cannot reach this node. The controller does that
/// sooner, but only if it and those followers run a release with probes.
///
/// Also tells the leaders about hung disks. A follower whose reads hang keeps up until its journal
/// is full, so it can stall long after the fault was reported.
async fn watch_followers(shard: &Shard, replicas: &Rc<Replicas>) {
    let timeout = shard.config.session_timeout;
    let mut was_any_hung = false;
    loop {
        runtime::sleep(FOLLOWER_CHECK_INTERVAL).await;
        let mut hung = nodes_with_hung_disks(shard);
        if hung.contains(&shard.node()) {
            // The followers are no worse off than their leader.
            hung.clear();
        }
        // In a healthy cluster, this visits no partition.
        if was_any_hung || !hung.is_empty() {
            replicas.set_hung_disks(&hung).await;
        }
        was_any_hung = !hung.is_empty();
        if shard.health().contact().is_doubtful(timeout)
            || is_on(Mutant::LeaderWithoutFollowersStays)
        {
            continue;
        }
        let without_followers = replicas.without_followers(timeout).await;
        if !without_followers.is_empty() {
            tracing::warn!(
                shard = %shard.id(),
                partitions = without_followers.len(),
                "handing over: the followers cannot connect to this node's cluster.listen"
            );
            hand_over(Rc::clone(replicas), without_followers).await;
        }
    }
}

/// Makes the shard's replicas refuse clients while they are cut off, and exchanges the measurements
/// of other nodes with shard 0.
async fn watch_controller_contact(shard: &Shard, replicas: &Replicas) {
    let health = Arc::clone(&shard.health());
    let timeout = shard.config.session_timeout;
    let interval = (timeout / 8).clamp(CONTACT_CHECK_INTERVAL_MIN, CONTACT_CHECK_INTERVAL_MAX);
    let (mut was_doubtful, mut was_refusing) = (false, false);
    loop {
        (replicas.stalls.borrow_mut()).timer_set(interval, runtime::now());
        runtime::sleep(interval).await;
        replicas.stalls.borrow_mut().timer_fired(runtime::now());
        replicas.check_peers(&health, timeout).await;
        let contact = health.contact();
        let is_doubtful = contact.is_doubtful(timeout) || replicas.awaits_handover();
        // A healthy node visits no partition.
        if !std::mem::replace(&mut was_doubtful, is_doubtful) && !is_doubtful {
            continue;
        }
        let refused = replicas.check_contact(contact, timeout).await;
        if !std::mem::replace(&mut was_refusing, !refused.is_empty()) && was_refusing {
            tracing::warn!(
                shard = %shard.id(),
                partitions = refused.len(),
                "refusing clients: other nodes may have taken over partitions"
            );
        }
        health.set_refused(shard.id(), refused);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handover_skips_the_followers_that_are_worse_off() {
        use Space::{Free, Full, Unknown};
        for (spaces, least, wanted) in [
            ([Full, Free, Free], Unknown, Some(2)),
            ([Unknown, Full, Free], Free, Some(3)),
            ([Full, Unknown, Full], Unknown, Some(2)),
            ([Full, Unknown, Full], Free, None),
            ([Free, Full, Free], Unknown, None),
        ] {
            let followers: Vec<_> = (1..).map(NodeId).zip(spaces).collect();
            assert_eq!(
                successor(&followers, least),
                wanted.map(NodeId),
                "{spaces:?}"
            );
        }
    }

    #[test]
    fn a_full_leader_tries_a_partly_full_follower_once_per_interval() {
        runtime::testing::on_sim("trials", |_| async {
            let mut trials = Trials::default();
            let start = runtime::now();
            for (seconds, follower, hands_over) in [
                (0, Space::Full, false),
                (1, Space::Unknown, true),
                (1, Space::Unknown, true),
                (2, Space::Free, true),
                (120, Space::Unknown, false),
                (121, Space::Unknown, true),
            ] {
                let now = start.after(Duration::from_secs(seconds));
                assert_eq!(trials.hands_over(follower, now), hands_over, "{seconds}");
            }
        });
    }
}
