//! Reads every in-sync replica at the end of a run, and checks it against the ledger and its leader.

use std::collections::BTreeMap;
use std::time::Duration;

use super::caller::Caller;
use super::ledger::{Ledger, RecordNumber};
use super::producer::TIMEOUT;
use super::reader;
use super::topics::{COMPACTED, PURGED, Partition, RECREATED};
use crate::harness::caller::NAMES_VERSION_MAX;
use crate::harness::link::pause;

/// The time that a healthy cluster has to end a transaction after its timeout.
const ABORT_TIME_MAX: Duration = Duration::from_secs(8);

/// The content of one replica.
struct Replica {
    partition: Partition,
    node: i32,
    log_start: i64,
    end: i64,
    /// The visible records by offset.
    visible: BTreeMap<i64, RecordNumber>,
}

/// Checks the final state, after all producers have stopped.
pub(crate) async fn audit(mut caller: Caller) {
    // The timeout of the last transaction may still be running, and a commit may lack its markers.
    runtime::sleep(TIMEOUT + Duration::from_secs(1)).await;
    let mut replicas = Vec::new();
    for partition in caller.state.plan.partitions() {
        let described = loop {
            match caller.describe(partition).await {
                Some(described) if described.leader_id > 0 => break described,
                _ => pause(&mut caller.rng, 10, 100).await,
            }
        };
        let (mut nodes, mut end) = (described.isr_nodes, 0);
        nodes.sort_by_key(|&node| node != described.leader_id);
        for node in nodes {
            let Some(replica) = Box::pin(read_all(&mut caller, partition, node, end)).await else {
                return;
            };
            end = replica.end;
            replicas.push(replica);
        }
    }
    let sources = caller.state.ledger.borrow().sources();
    let mut positions = Vec::new();
    for source in sources {
        positions.push((source, caller.position(source).await));
    }
    let ledger = caller.state.ledger.borrow();
    let mut results = vec![ledger.check_commits()];
    for it in replicas.iter().filter(|it| it.partition.0 != RECREATED) {
        let log_start = if it.partition.0 == PURGED {
            it.log_start
        } else {
            0
        };
        let visible = it.visible.values().copied().collect();
        let checked = ledger.check_replica(it.partition, log_start, &visible);
        results.push(checked.map_err(|what| format!("on node {}, {what}", it.node)));
    }
    for all in replicas.chunk_by(|one, other| one.partition == other.partition) {
        results.extend(all[1..].iter().map(|it| compare(&ledger, &all[0], it)));
    }
    let check_position = |(source, position)| ledger.check_position(source, position);
    results.extend(positions.into_iter().map(check_position));
    for what in results.into_iter().filter_map(Result::err) {
        caller.violation(&what);
    }
    let (begun, committed) = (ledger.transactions.len(), ledger.acknowledged().count());
    caller.trace(format_args!(
        "{committed} of {begun} transactions were acknowledged as committed"
    ));
}

/// Checks that a follower shows the same records as its leader, in the offsets that both have.
fn compare(ledger: &Ledger, leader: &Replica, follower: &Replica) -> Result<(), String> {
    let (partition, node) = (leader.partition, follower.node);
    let common = leader.log_start.max(follower.log_start)..leader.end;
    let [expected, found] = [leader, follower].map(|replica| {
        let mut records: Vec<_> = replica.visible.clone().into_iter().collect();
        records.retain(|(offset, _)| common.contains(offset));
        if partition.0 == COMPACTED {
            // Replicas remove the earlier records of a key at different times.
            let by_key = records.iter().map(|&it| (ledger.records[it.1].key, it));
            records = by_key.collect::<BTreeMap<_, _>>().into_values().collect();
        }
        records
    });
    if found == expected {
        return Ok(());
    }
    Err(format!(
        "node {node} has {found:?} in {partition:?}, but its leader has {expected:?}"
    ))
}

/// Reads a replica up to its high watermark, which must be at least `end_min`. Reports a violation
/// if it does not get there, which means that a transaction is still open.
async fn read_all(
    caller: &mut Caller,
    partition: Partition,
    node: i32,
    end_min: i64,
) -> Option<Replica> {
    let mut replica = Replica {
        partition,
        node,
        log_start: 0,
        end: 0,
        visible: BTreeMap::new(),
    };
    let (mut deadline, mut last) = (runtime::now().after(ABORT_TIME_MAX), None);
    while runtime::now() < deadline {
        let wanted = [(partition, replica.end)];
        let Some((_, read)) = reader::read(caller, node, &wanted, NAMES_VERSION_MAX)
            .await
            .pop()
        else {
            pause(&mut caller.rng, 10, 100).await;
            continue;
        };
        // A former leader keeps a deletion that it could not replicate, so its log can start after
        // that of its successor. The start is found one offset at a time.
        let deleted = caller
            .state
            .ledger
            .borrow()
            .deletions
            .get(&partition)
            .copied();
        let is_out_of_range = read.offsets.high_watermark == i64::MAX;
        if is_out_of_range
            && read.next <= replica.end
            && replica.end < deleted.unwrap_or(0).min(end_min)
        {
            replica.end += 1;
            replica.log_start = replica.end;
            continue;
        }
        if read.next > replica.end {
            deadline = runtime::now().after(ABORT_TIME_MAX);
        }
        (replica.end, last) = (read.next, Some(read.offsets));
        replica.log_start = replica.log_start.max(read.offsets.log_start);
        replica.visible.extend(read.visible);
        if read.next >= read.offsets.high_watermark.max(end_min) {
            return Some(replica);
        }
    }
    caller.violation(&format!(
        "{partition:?} on node {node} is stuck at {} with {last:?}, and its leader had reached {end_min}",
        replica.end
    ));
    None
}
