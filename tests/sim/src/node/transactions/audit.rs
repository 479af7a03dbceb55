//! Reads the copies with `read_committed`: from any replica during the run, and from all at its end.

use std::collections::BTreeMap;
use std::time::Duration;

use super::caller::{Caller, Target};
use super::copier::TIMEOUT_MS;
use super::ledger::{COMPACTED, Copied, PARTITIONS, Partition};
use crate::history::Event;
use crate::node::link::pause;

/// The time that a healthy cluster has to end a transaction after its timeout.
const ABORT_TIME_MAX: Duration = Duration::from_secs(8);

/// Reads random replicas until the run finishes. Each read is checked against the ledger.
pub(super) async fn follow(mut caller: Caller) {
    let mut positions = BTreeMap::new();
    while !caller.context.is_finishing() {
        pause(&mut caller.rng, 10, 100).await;
        let partition = caller.rng.pick(&PARTITIONS);
        let Some(described) = caller.describe(partition).await else {
            continue;
        };
        let target = Target::Node(caller.rng.pick(&described.replica_nodes));
        let position = positions.entry(partition).or_insert(0);
        if caller.rng.percent(10) {
            *position = 0;
        }
        if let Some(read) = caller.read(target, partition, *position).await {
            *position = read.next;
        }
    }
}

/// Checks the final state, after all copiers have stopped. Also compares every in-sync replica
/// with its leader.
pub(super) async fn audit(mut caller: Caller, copiers: u32) {
    // The timeout of the last transaction may still be running, and a commit may lack its markers.
    runtime::sleep(Duration::from_millis(TIMEOUT_MS.into()) + Duration::from_secs(1)).await;
    let mut contents = [const { Vec::new() }; 3];
    for (partition, content) in PARTITIONS.into_iter().zip(&mut contents) {
        let Some((copies, end)) =
            read_all(&mut caller, Target::Leader(partition), partition, 0).await
        else {
            return;
        };
        let described = caller.describe(partition).await;
        for node in described.map(|it| it.isr_nodes).unwrap_or_default() {
            let Some((theirs, _)) = read_all(&mut caller, Target::Node(node), partition, end).await
            else {
                return;
            };
            if comparable(partition, &theirs) != comparable(partition, &copies) {
                caller.violation(&format!(
                    "node {node} has {theirs:?} in {partition:?}, not {copies:?}"
                ));
            }
        }
        *content = copies;
    }
    let mut positions = Vec::new();
    for copier in 0..copiers {
        positions.push(caller.position(copier).await);
    }
    let ledger = caller.ledger.borrow();
    if let Err(what) = ledger.check(&contents, &positions) {
        caller.violation(&what);
    }
    let (begun, committed) = (ledger.begun(), ledger.acknowledged().count());
    let summary = format!("{committed} of {begun} transactions were acknowledged as committed");
    caller.context.record_event(Event::Action(summary));
}

/// Drops the records that replicas may have compacted at different times.
fn comparable(partition: Partition, copies: &[Copied]) -> Vec<Copied> {
    if partition.0 != COMPACTED {
        return copies.to_vec();
    }
    let latest: BTreeMap<u32, Copied> = copies.iter().map(|&it| (it.key(), it)).collect();
    latest.into_values().collect()
}

/// Reads a replica up to its high watermark, which must be at least `end_min`. Reports a violation
/// if it does not get there, which means that a transaction is still open.
async fn read_all(
    caller: &mut Caller,
    target: Target,
    partition: Partition,
    end_min: i64,
) -> Option<(Vec<Copied>, i64)> {
    let (mut copies, mut next, mut last) = (Vec::new(), 0, None);
    let mut deadline = runtime::now().after(ABORT_TIME_MAX);
    while runtime::now() < deadline {
        let Some(read) = caller.read(target, partition, next).await else {
            pause(&mut caller.rng, 10, 100).await;
            continue;
        };
        if read.next > next {
            deadline = runtime::now().after(ABORT_TIME_MAX);
        }
        (next, last) = (read.next, Some((read.last_stable, read.high_watermark)));
        copies.extend(read.copies);
        if next >= read.high_watermark.max(end_min) {
            return Some((copies, next));
        }
    }
    let on_leader = caller
        .read(Target::Leader(partition), partition, next)
        .await;
    let on_leader = on_leader.map(|it| (it.last_stable, it.high_watermark));
    let leader = caller.describe(partition).await.map(|it| it.leader_id);
    caller.violation(&format!(
        "{partition:?} on {target:?} is stuck at {next}, with last stable offset and high watermark {last:?}; \
         leader {leader:?} had reached {end_min} and now has {on_leader:?}"
    ));
    None
}
