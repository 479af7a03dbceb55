//! Startup of a node whose data directories may have been restored from older copies.
//!
//! The controller decides how far to trust such a node (`Registration::may_be_restored`). This
//! module collects the evidence, and lets the node register even though a later run has already
//! registered. A standalone node cannot recognize the snapshot of a volume, so it skips its counters
//! at every start.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use controller::Image;
use controller::image::{Broker, Partition, ReplicaState};
use controller::request::Standalone;
use quorum::Generations;
use storage::{DataDir, DataDirs, Layout};
use types::{ByteCount, Incarnation, LeaderEpoch, NodeId, PartitionEpoch, VoterId};

use super::conditions::Conditions;
use crate::causes::with_causes;
use crate::controller::{ControllerDriver, later_run};
use crate::mutants::{self, Mutant};
use crate::shard::Shard;

/// The minimum interval between scans for partitions whose only in-sync replica is on this node.
const RECORD_INTERVAL: Duration = Duration::from_millis(50);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A node waits at least this long for its later run to be fenced, because the controller may have a longer
/// session timeout than the node.
const FENCING_WAIT_MIN: Duration = Duration::from_secs(10);

/// An upper bound on the size of a partition's new epoch in the metadata log.
const RENEWAL_SIZE_MAX: u64 = 256;

/// The free space below which the metadata log may have to use its reserve.
const FREE_SPACE_MIN: ByteCount = ByteCount::mib(1);

/// Returns what a standalone node needs to skip its counters.
///
/// On a full disk its partitions keep their epochs, unless a log is ahead of its partition or
/// is a copy. Otherwise each start would take from the reserve that deleting a topic needs.
pub(crate) async fn standalone_start(
    shard: &Shard,
    data: &DataDirs,
    conditions: &Conditions,
) -> Option<Standalone> {
    let partitions = ByteCount::from(shard.image().partition_count()).0;
    let needed = ByteCount(FREE_SPACE_MIN.0 + partitions * RENEWAL_SIZE_MAX);
    let space = runtime::disk_space(data.first().layout().path()).await;
    // A file system without a limit reports no space at all.
    let is_full = space.is_ok_and(|it| it.total.0 > 0 && it.free < needed);
    let renews = !is_full || conditions.undone_epoch.is_some() || has_copy(data).await;
    (!mutants::is_on(Mutant::StandaloneTrustsCounters)).then(|| Standalone {
        random: u32::from_le_bytes(runtime::random_bytes()),
        epochs_above: renews.then(|| conditions.highest_epoch.unwrap_or(LeaderEpoch::ZERO)),
    })
}

/// Returns whether a directory's files were restored from a backup or moved.
pub(crate) async fn is_copy(directory: &DataDir) -> bool {
    directory.is_copy().await && !mutants::is_on(Mutant::CopiedFilesTrusted)
}

/// Returns whether [`is_copy`] holds for any online data directory.
pub(crate) async fn has_copy(data: &DataDirs) -> bool {
    for directory in data.all().filter_map(|(_, opened)| opened.ok()) {
        if is_copy(directory).await {
            return true;
        }
    }
    false
}

/// Stops treating the files as a copy. The broker's registration has committed what follows from that.
pub(crate) async fn adopt(controller: &ControllerDriver, data: &DataDirs) {
    controller.set_copy(false);
    for (path, opened) in data.all() {
        let Ok(directory) = opened else { continue };
        if is_copy(directory).await {
            tracing::info!(directory = %path.display(), "the data directory was restored or moved");
        }
        directory.adopt().await;
    }
}

/// Returns, for each online data directory, the ID of the run that shut it down cleanly, or zeros
/// after an unclean shutdown.
pub(crate) async fn stopped_runs(data: &DataDirs) -> Vec<[u8; 16]> {
    let mut runs = Vec::new();
    if !mutants::is_on(Mutant::RestoredDiskTrusted) {
        for directory in data.all().filter_map(|(_, opened)| opened.ok()) {
            runs.push(directory.stopped_run().await.unwrap_or_default());
        }
    }
    runs
}

/// Continuously records in every data directory the partitions whose only in-sync replica is on
/// this node.
///
/// Without that record, such a partition would have to wait for its other replicas after a crash.
pub(crate) fn record_sole_leaders(
    shard: Rc<Shard>,
    data: &DataDirs,
) -> impl Future<Output = ()> + use<> {
    let directories = data.all().filter_map(|(_, opened)| opened.ok());
    let layouts: Vec<Layout> = directories.map(|it| it.layout().clone()).collect();
    async move {
        let mut recorded = Vec::new();
        loop {
            let (changed, began) = (shard.metadata_changed(), runtime::now());
            let logs = sole_leaders(&shard.image(), shard.node());
            // Limit the scan to about 1% of the shard's time, however many partitions there are.
            let pause = RECORD_INTERVAL.max(runtime::now().since(began).saturating_mul(100));
            // A stale entry is harmless, because it includes its partition epoch.
            if !logs.is_empty() && logs != recorded {
                for layout in &layouts {
                    if let Err(error) = layout.write_sole_leaders(&logs).await {
                        let reason = with_causes(&error);
                        tracing::debug!(
                            reason,
                            "after a crash, partitions will wait for other replicas"
                        );
                    }
                }
                recorded = logs;
            }
            runtime::sleep(pause).await;
            changed.await;
        }
    }
}

fn sole_leaders(image: &Image, node: NodeId) -> Vec<(Incarnation, PartitionEpoch)> {
    let led = degraded(image, node).filter(|(_, partition)| partition.isr().eq([node]));
    led.map(|(log, partition)| (log, partition.partition_epoch))
        .collect()
}

/// Returns the replicated partitions of `node` whose other replicas are all on inactive brokers.
fn degraded(image: &Image, node: NodeId) -> impl Iterator<Item = (Incarnation, &Partition)> {
    let is_down = move |other| other != node && !image.broker(other).is_some_and(Broker::is_active);
    let is_any_down = image.brokers().any(|(other, _)| is_down(other));
    let topics = image.topics().take_while(move |_| is_any_down);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    partitions.filter_map(move |partition| {
        let log = partition.replica(node)?.incarnation;
        let mut others = partition.replicas.iter().filter(|it| it.node != node);
        (partition.replicas.len() > 1 && others.all(|it| is_down(it.node)))
            .then_some((log, partition))
    })
}

/// Returns the logs that are known to be current, although their other replicas are down. Every
/// data directory has recorded them as the only in-sync replica, and their partitions have not
/// changed since, except by the fencing of this node.
pub(crate) async fn recent_logs(controller: &ControllerDriver, data: &DataDirs) -> Vec<i64> {
    let mut recorded: Vec<BTreeSet<(Incarnation, PartitionEpoch)>> = Vec::new();
    for directory in data.all().filter_map(|(_, opened)| opened.ok()) {
        recorded.push(
            directory
                .layout()
                .read_sole_leaders()
                .await
                .into_iter()
                .collect(),
        );
    }
    let image = controller.image();
    let recent = degraded(&image, data.first().node()).filter(|(log, partition)| {
        let fencings = i32::from(partition.leader.is_none());
        let entry = (*log, PartitionEpoch(partition.partition_epoch.0 - fencings));
        recorded.iter().all(|entries| entries.contains(&entry))
    });
    recent.map(|(log, _)| log.0.cast_signed()).collect()
}

/// Returns the logs that an older copy reports as lost, so that an election never counts them as
/// complete. Those that no other replica can replace are left to a comparison of all logs.
pub(crate) fn outdated_logs(image: &Image, node: NodeId, recent: &[i64]) -> Vec<i64> {
    let recent: BTreeSet<&i64> = recent.iter().collect();
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    let replaceable = partitions.filter(|partition| {
        let mut others = partition.replicas.iter().filter(|it| it.node != node);
        others.any(|it| it.state != ReplicaState::OutOfSync)
    });
    let logs = replaceable.filter_map(|it| Some(it.replica(node)?.incarnation.0.cast_signed()));
    logs.filter(|log| !recent.contains(log)).collect()
}

/// Raises the first directory's generation above that of the registered run, if the directory is an
/// older copy. Returns whether it is one.
///
/// This waits until the registered run is fenced. If that run stays active, the copy was started
/// while its original is still running, and the controller rejects it.
pub(crate) async fn supersede_later_run(
    controller: &ControllerDriver,
    data: &mut DataDirs,
    generations: Generations,
    session_timeout: Duration,
) -> Result<bool, storage::Error> {
    let deadline = runtime::now().after(session_timeout.saturating_mul(3).max(FENCING_WAIT_MIN));
    let own = VoterId::new(data.first().node(), data.first().directory_id().0);
    while runtime::now() < deadline {
        let later = {
            let image = controller.image();
            later_run(&image, own, generations).map(|it| (it.run.generation, it.is_fenced))
        };
        match later {
            None => return Ok(false),
            Some((generation, false)) if generation >= generations.current => {
                runtime::sleep(POLL_INTERVAL).await;
            }
            Some((generation, _)) => {
                tracing::warn!(
                    "the data directory is an older copy: its replicas catch up before they can lead"
                );
                data.skip_generations(generation).await?;
                break;
            }
        }
    }
    Ok(!mutants::is_on(Mutant::RestoredDiskTrusted))
}
