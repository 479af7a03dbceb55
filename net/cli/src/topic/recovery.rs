//! `riverrun topic recover`: elects leaders for partitions that have lost their ISR, and skips
//! records that no replica can read.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use client::admin::{Election, PartitionKey};
use client::blocking::{Admin, Cluster, Peer, Retries};
use client::{BrokerError, Error};
use serde_json::{Value, json};
use types::{ErrorCode, NodeId};
use wire::messages::delete_records::ONLY_LOST_RECORDS;
use wire::messages::verify_replica;

use crate::args::OutputFormat;
use crate::cluster::health::old_logs;
use crate::connect::{find_topic, partitions_of};
use crate::failure::{Failure, print_stderr};
use crate::output::{Report, line, print};

/// The time to retry elections. The controller needs the brokers' log end offsets, which a starting
/// broker takes a moment to report.
const LOG_ENDS_WAIT: Duration = Duration::from_secs(10);

/// The time to wait for the replicas to rewrite their segments. They continue if the command exits.
const REWRITE_WAIT: Duration = Duration::from_mins(1);

/// The time to retry a list of lost offsets, for which every replica must respond.
const LIST_WAIT: Duration = Duration::from_secs(5);

/// What a recovery does to the replicas that have a fault.
#[derive(Default)]
struct Plan {
    /// Each replica with the offset that accepts its list.
    replicas: Vec<(NodeId, PartitionKey, i64)>,
    /// The offsets that no replica can read, by partition.
    lost: BTreeMap<i32, Vec<Range<i64>>>,
    /// The brokers whose release cannot list them.
    unlisted: BTreeSet<NodeId>,
    /// The compacted partitions.
    may_revert_keys: BTreeSet<i32>,
}

impl Plan {
    /// Returns each partition with the first and the last offset of a range.
    fn ranges(&self) -> Vec<(i32, i64, i64)> {
        let mut all: Vec<(i32, i64, i64)> = Vec::new();
        for (&partition, ranges) in &self.lost {
            let mut ranges = ranges.clone();
            ranges.sort_by_key(|it| it.start);
            for range in ranges.into_iter().filter(|it| !it.is_empty()) {
                match all.last_mut() {
                    Some((of, _, last)) if *of == partition && range.start <= *last + 1 => {
                        *last = (range.end - 1).max(*last);
                    }
                    _ => all.push((partition, range.start, range.end - 1)),
                }
            }
        }
        all
    }

    fn text(&self, name: &str, verb: &str) -> String {
        let ranges = self.ranges().into_iter().map(|(partition, first, last)| {
            format!("{name} partition {partition}: {verb} offsets {first} to {last}, which no replica can read")
        });
        let notes = self.unlisted.iter().map(|node| {
            format!("note: broker {node} runs an earlier release, which cannot list what it drops")
        });
        let reverts = self.may_revert_keys.iter().map(|partition| {
            format!("{name} partition {partition} is compacted: deleted keys, older values and aborted records may return")
        });
        ranges
            .chain(reverts)
            .chain(notes)
            .map(|it| line(&it))
            .collect()
    }

    fn json(&self) -> Value {
        let ranges = self.ranges().into_iter().map(|(partition, first, last)| {
            json!({ "partition": partition, "first_offset": first, "last_offset": last })
        });
        ranges.collect()
    }

    fn unlisted_json(&self) -> Value {
        self.unlisted.iter().map(|it| it.0).collect()
    }
}

/// Reports what [`recover`] would do.
pub(super) fn preview(cluster: &mut Cluster, name: &str) -> Result<Report, Failure> {
    let keys = leaderless(cluster, name)?;
    warn_about_old_logs(cluster, &keys);
    let plan = plan(cluster, name)?;
    let mut text = String::new();
    for (_, partition) in &keys {
        writeln!(
            text,
            "{name} partition {partition}: would elect a leader that may lack acknowledged records"
        )?;
    }
    text.push_str(&plan.text(name, "would drop"));
    if text.is_empty() {
        writeln!(text, "no record of {name} would be dropped")?;
    }
    let partitions: Vec<i32> = keys.iter().map(|it| it.1).collect();
    let json = json!({
        "name": name,
        "leaderless": partitions,
        "lost": plan.json(),
        "may_revert_keys": plan.may_revert_keys,
        "unlisted_brokers": plan.unlisted_json(),
    });
    Ok(Report { text, json })
}

fn leaderless(cluster: &mut Cluster, name: &str) -> Result<Vec<PartitionKey>, Failure> {
    find_topic(cluster, name)?;
    let known = cluster.metadata().topics.get(name);
    let partitions = known.into_iter().flat_map(|topic| &topic.partitions);
    let leaderless = partitions.filter(|it| it.leader.is_none());
    Ok(leaderless.map(|it| (name.to_owned(), it.index)).collect())
}

/// Names the files from before a rebuild, which an election does not compare.
fn warn_about_old_logs(cluster: &mut Cluster, keys: &[PartitionKey]) {
    let metadata = cluster.metadata();
    let partitions = keys.iter().filter_map(|it| metadata.partition(&it.0, it.1));
    let mut nodes: BTreeSet<NodeId> = partitions.flat_map(|it| &it.replicas).copied().collect();
    nodes.retain(|it| metadata.brokers.contains_key(it));
    for node in nodes {
        if let Some(reason) = old_logs(cluster, node) {
            print_stderr(&format!(
                "warning: the election ignores the old files of broker {node}: {reason}"
            ));
        }
    }
}

/// Elects the replica with the longest log for each leaderless partition, which may lose committed
/// records. Then skips the records that are damaged or missing on all replicas.
pub(super) fn recover(
    cluster: &mut Cluster,
    name: &str,
    format: OutputFormat,
) -> Result<Report, Failure> {
    let keys = leaderless(cluster, name)?;
    warn_about_old_logs(cluster, &keys);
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
    let plan = plan(cluster, name).inspect_err(|_| announce(&text, format))?;
    if !plan.replicas.is_empty() {
        announce(
            &(std::mem::take(&mut text) + &plan.text(name, "dropping")),
            format,
        );
    }
    let readable = accept_loss(cluster, name, &plan)?;
    for partition in &readable {
        writeln!(text, "{name} partition {partition} can be read again")?;
    }
    let recovered = keys.iter().map(|(_, partition)| Value::from(*partition));
    let json = json!({
        "name": name,
        "recovered": recovered.collect::<Vec<_>>(),
        "readable": readable,
        "lost": plan.json(),
        "may_revert_keys": plan.may_revert_keys,
        "unlisted_brokers": plan.unlisted_json(),
    });
    Ok(Report { text, json })
}

/// Prints what the operator must learn even if the command fails afterwards.
fn announce(text: &str, format: OutputFormat) {
    if matches!(format, OutputFormat::Text) {
        // A closed pipe counts as success, so it must not end the command before its work.
        let _closed = print(text);
    } else {
        text.lines().for_each(print_stderr);
    }
}

/// Makes each faulty replica read its damage again, and ask the other replicas for it.
fn plan(cluster: &mut Cluster, name: &str) -> Result<Plan, Failure> {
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
    let mut plan = Plan::default();
    for (node, key) in faults.into_keys() {
        let Some(list) = list_lost(cluster, node, &key)? else {
            let partition = cluster.metadata().partition(name, key.1);
            if partition.is_some_and(|it| it.replicas.len() > 1) {
                return Err(format!(
                    "nothing was dropped: broker {node} does not list its lost records; if it runs release 0.6.0 or \
                     earlier, upgrade it, because it could drop records that another replica has"
                )
                .into());
            }
            plan.unlisted.insert(node);
            plan.replicas.push((node, key, ONLY_LOST_RECORDS));
            continue;
        };
        let lost = list.lost.iter().map(|it| it.first_offset..it.end_offset);
        plan.lost.entry(key.1).or_default().extend(lost);
        plan.may_revert_keys
            .extend(list.may_revert_keys.then_some(key.1));
        plan.replicas.push((node, key, list.list_id));
    }
    Ok(plan)
}

/// Returns the offsets that a replica would drop, or `None` if its release cannot tell.
fn list_lost(
    cluster: &mut Cluster,
    node: NodeId,
    key: &PartitionKey,
) -> Result<Option<verify_replica::Response>, Failure> {
    let (name, partition) = key;
    let mut request = verify_replica::Request {
        topic: name.clone(),
        partition_index: *partition,
        offset: 0,
        lists_lost: true,
    };
    let mut list = verify_replica::Response::default();
    let mut was_closed = false;
    let deadline = cluster.now().after(LIST_WAIT);
    while request.offset >= 0 {
        // A closed connection is a possible answer here, so this loop has its own retry.
        let list_page = |cluster: &mut Cluster| cluster.call(Peer::Node(node), &request);
        let mut response = match cluster.with_retries(Retries::Never, list_page) {
            Ok(response) if response.lists_lost => response,
            Err(error @ (Error::Unreachable { .. } | Error::TimedOut { .. })) => {
                return Err(error.into());
            }
            Err(error) if request.offset > 0 => return Err(error.into()),
            // A release without this API closes the connection every time. A later one that
            // happens to close it twice refuses the acceptance.
            Err(_) if !std::mem::replace(&mut was_closed, true) => continue,
            Ok(_) | Err(_) => return Ok(None),
        };
        if let Err(refusal) = BrokerError::check(response.error_code, response.error_message.take())
        {
            if !refusal.is_retriable() || cluster.now() >= deadline {
                return Err(format!("nothing was dropped: {name} partition {partition} cannot be checked on broker {node}: {refusal}; \
                     as a last resort, `riverrun topic reassign` removes a replica and its records").into());
            }
            cluster.pause();
            request.offset = 0;
        } else if request.offset == 0 {
            request.offset = response.next_offset;
            list = response;
        } else if response.list_id == list.list_id {
            request.offset = response.next_offset;
            list.lost.append(&mut response.lost);
        } else {
            return Err(outdated(node, key));
        }
    }
    Ok(Some(list))
}

fn outdated(node: NodeId, (name, partition): &PartitionKey) -> Failure {
    format!(
        "broker {node} has dropped nothing of {name} partition {partition}, because another `topic recover`, a \
         restart or a lost connection has interrupted its list: run the command again"
    )
    .into()
}

/// Makes each faulty replica drop what it has listed, and waits until it is readable. Returns the
/// affected partitions.
fn accept_loss(cluster: &mut Cluster, name: &str, plan: &Plan) -> Result<BTreeSet<i32>, Failure> {
    for (node, key, scope) in &plan.replicas {
        match Admin::new(cluster).accept_loss(*node, key, *scope) {
            Err(Error::Refused { refusal, .. })
                if refusal.known() == Some(ErrorCode::OffsetNotAvailable) =>
            {
                return Err(outdated(*node, key));
            }
            accepted => accepted?,
        }
    }
    let faulty: BTreeSet<PartitionKey> = plan.replicas.iter().map(|it| it.1.clone()).collect();
    let faulty = Vec::from_iter(faulty);
    let deadline = cluster.now().after(REWRITE_WAIT);
    while let Some(((node, key), reason)) = faults(cluster, &faulty).0.pop_first() {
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
