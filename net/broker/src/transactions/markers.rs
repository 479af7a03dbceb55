//! Delivers a decision's markers to the leaders of its partitions, on any shard or node.

use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Either, Queue};
use transaction::{PartitionName, Partitions};
use types::{Marker, Monotonic, NodeId, ShardId, TopicPartition};
use wire::cluster::transactions::{LedPartition, WriteMarkers};

use super::peers::marker_to_wire;
use super::waits;
use crate::coordinators::{CallKind, Peers, Target};
use crate::mutants::{self, Mutant};
use crate::partition::{Acks, AppendedBatch, Partition};
use crate::shard::Shard;

const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The partitions that another node leads, or one shard of this node.
type Groups = BTreeMap<(NodeId, Option<ShardId>), (Vec<PartitionName>, Vec<Target>)>;

/// Retries until the marker is committed in every partition that still exists. Each partition is
/// passed to `report` once. Gives up once the metadata shows that `coordinator` has been replaced.
pub(super) async fn deliver(
    shard: &Rc<Shard>,
    peers: &Rc<Peers>,
    (coordinator, epoch): Target,
    marker: Marker,
    mut pending: Partitions,
    report: impl Fn(&[PartitionName]),
) {
    let mut backoff = BACKOFF_MIN;
    loop {
        let changed = shard.metadata_changed();
        // A leader that was elected after this coordinator's successor may have the producer's next
        // transaction, without knowing that this marker is older.
        if shard
            .image()
            .partition(coordinator)
            .is_none_or(|it| it.leader_epoch > epoch)
        {
            return;
        }
        let (groups, deleted) = group(shard, &pending);
        let mut finish = |done: Vec<PartitionName>| {
            for name in &done {
                pending.remove(name);
            }
            report(&done);
        };
        finish(deleted);
        let start = |(to, (names, targets))| {
            let sent = send(Rc::clone(shard), Rc::clone(peers), to, marker, targets);
            (names, runtime::spawn(Queue::Latency, sent))
        };
        let sends: Vec<(Vec<PartitionName>, _)> = groups.into_iter().map(start).collect();
        for (names, sent) in sends {
            let results = names.into_iter().zip(sent.await);
            finish(
                results
                    .filter_map(|(name, ok)| ok.then_some(name))
                    .collect(),
            );
        }
        if pending.is_empty() {
            return;
        }
        runtime::race(changed, runtime::sleep(backoff)).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// Groups partitions by their leader, and returns those that no longer exist. Partitions without a
/// leader are in neither result.
fn group(shard: &Shard, pending: &Partitions) -> (Groups, Vec<PartitionName>) {
    let image = shard.image();
    let (mut groups, mut deleted) = (Groups::new(), Vec::new());
    for name in pending {
        let topic = image.topic_named(name.topic.as_str());
        let Some((topic, entry)) = topic.and_then(|it| Some((it.id, it.partition(name.index)?)))
        else {
            deleted.push(name.clone());
            continue;
        };
        let Some(node) = entry.leader else {
            continue;
        };
        let id = TopicPartition {
            topic,
            partition: name.index,
        };
        let owner = (node == shard.node()).then(|| shard.router.owner(id));
        let (names, targets) = groups.entry((node, owner)).or_default();
        names.push(name.clone());
        targets.push((id, entry.leader_epoch));
    }
    (groups, deleted)
}

/// Returns whether the marker is committed in each target. Missing results count as failures.
async fn send(
    shard: Rc<Shard>,
    peers: Rc<Peers>,
    (node, owner): (NodeId, Option<ShardId>),
    marker: Marker,
    targets: Vec<Target>,
) -> Vec<bool> {
    if let Some(owner) = owner {
        return write_on(&shard, owner, marker, targets).await;
    }
    let led = |&(id, epoch): &Target| LedPartition {
        topic_id: id.topic,
        partition: id.partition.get(),
        leader_epoch: epoch.get(),
    };
    let call = WriteMarkers {
        marker: marker_to_wire(marker),
        partitions: targets.iter().map(led).collect(),
    };
    let to = (node, CallKind::Markers);
    let written = peers.call(&shard, to, &targets, &call).await;
    let errors = written.map_or_default(|it| it.errors);
    errors.into_iter().map(|code| code == 0).collect()
}

/// Writes a marker to partitions that one shard of this node owns.
pub(super) async fn write_on(
    shard: &Rc<Shard>,
    owner: ShardId,
    marker: Marker,
    targets: Vec<Target>,
) -> Vec<bool> {
    if owner == shard.id() {
        return write_here(Rc::clone(shard), marker, targets).await;
    }
    let work = move |shard| write_here(shard, marker, targets);
    let pending = shard.run_on(owner, Queue::Latency, work).await;
    pending.await.unwrap_or_default()
}

async fn write_here(shard: Rc<Shard>, marker: Marker, targets: Vec<Target>) -> Vec<bool> {
    shard.ready().await;
    // A partition with a hung disk or too few replicas must not hold up retries for the others.
    let deadline = waits::deadline();
    // All markers are appended before the first wait, so that one sync covers them.
    let mut appends = Vec::with_capacity(targets.len());
    for target in targets {
        let mut append = Box::pin(append(Rc::clone(&shard), target, marker, deadline));
        appends.push(match runtime::race(&mut append, ready(())).await {
            Either::Left(appended) => Either::Left(appended),
            Either::Right(()) if mutants::is_on(Mutant::MarkerWaitsWithoutLimit) => {
                Either::Left(append.await)
            }
            Either::Right(()) => Either::Right(runtime::spawn(Queue::Latency, append)),
        });
        runtime::yield_if_due().await;
    }
    let mut results = Vec::with_capacity(appends.len());
    for append in appends {
        let appended = match append {
            Either::Left(appended) => appended,
            Either::Right(waiting) => waiting.await,
        };
        results.push(match appended {
            Some((partition, batch)) => {
                let acks = Acks::InSyncBy(deadline);
                partition.acknowledged(batch, acks).await.is_ok()
            }
            None => false,
        });
    }
    results
}

async fn append(
    shard: Rc<Shard>,
    (id, epoch): Target,
    marker: Marker,
    deadline: Monotonic,
) -> Option<(Rc<Partition>, AppendedBatch)> {
    let partition = shard.partition(id)?;
    let write = partition.write_marker(epoch, &marker);
    let written = if mutants::is_on(Mutant::MarkerWaitsWithoutLimit) {
        write.await
    } else {
        waits::in_time(&shard, &partition, deadline, write).await
    };
    Some((partition, written.ok()?))
}
