//! `riverrun topic recover`: elects leaders for partitions that have lost their ISR, and skips
//! records that no replica can read.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use client::admin::{Election, PartitionKey};
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::{ErrorCode, NodeId};

use crate::connect::{find_topic, partitions_of};
use crate::failure::Failure;
use crate::output::Report;

/// The time to retry elections. The controller needs the brokers' log end offsets, which a starting
/// broker takes a moment to report.
const LOG_ENDS_WAIT: Duration = Duration::from_secs(10);

/// The time to wait for the replicas to rewrite their segments. They continue if the command exits.
const REWRITE_WAIT: Duration = Duration::from_mins(1);

/// Elects the replica with the longest log for each leaderless partition, which may lose committed
/// records. Then skips the records that are damaged or missing on all replicas.
pub(super) fn recover(cluster: &mut Cluster, name: &str) -> Result<Report, Failure> {
    find_topic(cluster, name)?;
    let known = cluster.metadata().topics.get(name);
    let partitions = known.into_iter().flat_map(|topic| &topic.partitions);
    let leaderless = partitions.filter(|it| it.leader.is_none());
    let keys: Vec<PartitionKey> = leaderless.map(|it| (name.to_owned(), it.index)).collect();
    let mut left = keys.clone();
    let deadline = cluster.now().after(LOG_ENDS_WAIT);
    while !left.is_empty() {
        let results = Admin::new(cluster).elect_leaders(Election::Unclean, Some(&left))?;
        let refused = results.into_iter().filter_map(|(key, result)| {
            let refusal = result.err()?;
            // A leader was elected in the meantime.
            (refusal.known() != Some(ErrorCode::ElectionNotNeeded)).then_some((key, refusal))
        });
        let refused: Vec<_> = refused.collect();
        if let Some(((_, partition), refusal)) = refused.first()
            && cluster.now() >= deadline
        {
            return Err(format!("{name} partition {partition}: {refusal}").into());
        }
        left = refused.into_iter().map(|(key, _)| key).collect();
        if !left.is_empty() {
            cluster.pause();
        }
    }
    let mut text = String::new();
    if keys.is_empty() {
        writeln!(text, "every partition of {name} has a leader")?;
    }
    for (_, partition) in &keys {
        writeln!(text, "{name} partition {partition} has a leader again")?;
    }
    let readable = accept_loss(cluster, name)?;
    for partition in &readable {
        writeln!(text, "{name} partition {partition} can be read again")?;
    }
    let recovered = keys.iter().map(|(_, partition)| Value::from(*partition));
    let json =
        json!({ "name": name, "recovered": recovered.collect::<Vec<_>>(), "readable": readable });
    Ok(Report { text, json })
}

/// Makes each faulty replica skip the records that no other replica has, and waits until it is
/// readable. Returns the affected partitions.
fn accept_loss(cluster: &mut Cluster, name: &str) -> Result<BTreeSet<i32>, Failure> {
    let keys = partitions_of(cluster, name);
    let (faults, responding) = faults(cluster, &keys);
    for (_, key) in faults.keys() {
        let partition = cluster.metadata().partition(name, key.1);
        let mut replicas = partition.into_iter().flat_map(|it| &it.replicas);
        if let Some(node) = replicas.find(|node| !responding.contains(node)) {
            return Err(format!(
                "{name} partition {} has records that cannot be read, and broker {node} may have them: start it, or \
                 remove its replica with `riverrun topic reassign`",
                key.1
            )
            .into());
        }
    }
    for (node, key) in faults.keys() {
        Admin::new(cluster).accept_loss(*node, key)?;
    }
    let faulty: BTreeSet<PartitionKey> = faults.into_keys().map(|(_, key)| key).collect();
    let faulty = Vec::from_iter(faulty);
    let deadline = cluster.now().after(REWRITE_WAIT);
    while let Some(((node, key), reason)) = self::faults(cluster, &faulty).0.pop_first() {
        if cluster.now() >= deadline {
            let partition = key.1;
            let text = format!(
                "{name} partition {partition} is not readable yet on broker {node}: {reason}"
            );
            return Err(text.into());
        }
        cluster.pause();
    }
    Ok(faulty.into_iter().map(|(_, partition)| partition).collect())
}

/// Returns the fault of each faulty replica, and the brokers that responded.
fn faults(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
) -> (BTreeMap<(NodeId, PartitionKey), String>, Vec<NodeId>) {
    let (mut faults, mut responding) = (BTreeMap::new(), Vec::new());
    let brokers: Vec<NodeId> = cluster.metadata().brokers.keys().copied().collect();
    for node in brokers {
        if let Ok(found) = Admin::new(cluster).replica_faults(node, keys) {
            faults.extend(found.into_iter().map(|(key, reason)| ((node, key), reason)));
            responding.push(node);
        }
    }
    (faults, responding)
}
