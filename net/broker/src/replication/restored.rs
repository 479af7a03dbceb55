//! The start of a node whose data directories may be older copies.
//!
//! The controller decides what such a node is trusted with (`Registration::may_be_restored`). This file gives it the
//! evidence, and lets the node register although a later run has.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use controller::Image;
use controller::image::{Broker, DirectoryId, Partition};
use storage::{DataDirs, Layout};
use types::{Incarnation, NodeId, PartitionEpoch};

use crate::causes::with_causes;
use crate::controller::ControllerDriver;
use crate::mutants::{self, Mutant};
use crate::shard::Shard;

/// While a broker is down, the partitions are looked through at most this often.
const RECORD_INTERVAL: Duration = Duration::from_millis(50);

const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Returns, for each data directory in service, the ID of the run that shut it down cleanly; zeros if none did.
pub(crate) async fn stopped_runs(data: &DataDirs) -> Vec<[u8; 16]> {
    let mut runs = Vec::new();
    if !mutants::is_on(Mutant::RestoredDiskTrusted) {
        for directory in data.all().filter_map(|(_, opened)| opened.ok()) {
            runs.push(directory.stopped_run().await.unwrap_or_default());
        }
    }
    runs
}

/// Keeps recording in every data directory which partitions have no other in-sync replica than this node's.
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
            // With many partitions, looking through them must not take much of the shard's time.
            let pause = RECORD_INTERVAL.max(runtime::now().since(began).saturating_mul(100));
            // An outdated entry is harmless, because it names its partition epoch.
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

/// Returns the replicas of a node whose partitions have other replicas, all on brokers that are down.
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

/// Returns the logs that cannot be compared with others now, and need not be: every data directory has recorded
/// them as the only in-sync replica, and nothing but the fencing of this node has changed their partitions since.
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

/// Raises the generation of the first directory above that of the registered run, if it is an older copy.
///
/// That waits until the registered run is fenced. If it stays active, the copy was started beside its original, and
/// the controller refuses it.
pub(crate) async fn succeed_later_run(
    controller: &ControllerDriver,
    data: &mut DataDirs,
    session_timeout: Duration,
) -> Result<(), storage::Error> {
    let deadline = runtime::now().after(session_timeout.saturating_mul(3));
    let (node, own) = (data.first().node(), data.first().generation());
    let directory = DirectoryId(data.first().directory_id().0);
    while runtime::now() < deadline {
        let later = {
            let image = controller.image();
            let present = image.broker(node);
            let present = present.filter(|it| it.directories.first() == Some(&directory));
            let later = present.filter(|it| it.run.generation >= own);
            later.map(|it| (it.run.generation, it.is_fenced))
        };
        match later {
            None => break,
            Some((generation, true)) => {
                tracing::warn!(
                    "the data directory is an older copy: its replicas catch up before they can lead"
                );
                return data.skip_generations(generation).await;
            }
            Some((_, false)) => runtime::sleep(LOOK_INTERVAL).await,
        }
    }
    Ok(())
}
