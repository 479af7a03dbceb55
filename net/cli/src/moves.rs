//! Starts, cancels and waits for partition reassignments.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use client::admin::{Election, PartitionKey, Reassignment, Targets};
use client::blocking::{Admin, Cluster};
use controller::image::DRAINED;
use serde_json::{Value, json};
use types::limits::REQUEST_PARTITIONS_MAX;
use types::{CollectMap, ErrorCode, NodeId};

use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::output::{Report, counted};
use crate::placement::Replicas;
use crate::progress::{Progress, Unit};

/// The maximum number of attempts to read a consistent assignment while reassignments start and
/// complete.
const READS_MAX: usize = 10;

/// Returns the unfenced brokers and their racks.
pub(crate) fn brokers_up(
    cluster: &mut Cluster,
) -> Result<BTreeMap<NodeId, Option<String>>, Failure> {
    let described = Admin::new(cluster).describe_cluster()?;
    let up = described.brokers.into_iter().filter(|it| !it.is_fenced);
    Ok(up.map(|broker| (broker.node, broker.rack)).collect_map())
}

/// Returns whether a broker is drained, which excludes it from new assignments.
pub(crate) fn is_drained(cluster: &mut Cluster, node: NodeId) -> Result<bool, client::Error> {
    let value = Admin::new(cluster).broker_config(node, DRAINED)?;
    Ok(value.is_some_and(|value| value == "true"))
}

pub(crate) fn without_drained(
    cluster: &mut Cluster,
    mut brokers: BTreeMap<NodeId, Option<String>>,
) -> Result<BTreeMap<NodeId, Option<String>>, Failure> {
    let nodes: Vec<NodeId> = brokers.keys().copied().collect();
    for node in nodes {
        if is_drained(cluster, node)? {
            brokers.remove(&node);
        }
    }
    Ok(brokers)
}

/// Returns the replicas of every partition of the named topics, or of all topics for `None`. For a
/// partition that is being reassigned, these are the target replicas.
pub(crate) fn replicas_of(
    cluster: &mut Cluster,
    names: Option<&[&str]>,
) -> Result<Replicas, Failure> {
    let mut targets = Replicas::new();
    let mut earlier = current_replicas(cluster, names)?;
    for _ in 0..READS_MAX {
        let moves = Admin::new(cluster).reassignments()?;
        let later = current_replicas(cluster, names)?;
        if add_targets(&mut targets, &earlier, &moves, &later) {
            return Ok(targets);
        }
        earlier = later;
    }
    Err("nothing was moved: the replicas of partitions keep changing; try again".into())
}

/// Adds the targets that are certain, and returns whether every partition has one.
///
/// During a reassignment, Metadata lists both the old and the new replicas. Its list is therefore a
/// target only if it was the same before and after a moment at which no reassignment was in
/// progress.
fn add_targets(
    targets: &mut Replicas,
    earlier: &Replicas,
    moves: &[Reassignment],
    later: &Replicas,
) -> bool {
    let unchanged = later
        .iter()
        .filter(|(key, nodes)| earlier.get(*key) == Some(nodes));
    targets.extend(unchanged.map(|(key, nodes)| (key.clone(), nodes.clone())));
    targets.extend(moves.iter().map(|it| (it.partition.clone(), it.target())));
    targets.retain(|key, _| later.contains_key(key));
    // Ignore partitions that were created between the two reads.
    let mut known = later.keys().filter(|key| earlier.contains_key(*key));
    known.all(|key| targets.contains_key(key))
}

/// Returns the replicas of each partition as Metadata lists them.
pub(crate) fn current_replicas(
    cluster: &mut Cluster,
    names: Option<&[&str]>,
) -> Result<Replicas, Failure> {
    cluster.refresh(names, false)?;
    let topics = cluster.metadata().topics.iter();
    let mut replicas = Replicas::new();
    for (name, topic) in
        topics.filter(|(name, _)| names.is_none_or(|it| it.contains(&name.as_str())))
    {
        for partition in &topic.partitions {
            let key = (name.clone(), partition.index);
            replicas.insert(key, partition.replicas.clone());
        }
    }
    Ok(replicas)
}

/// Starts the reassignments that turn `before` into `after`. If `should_wait` is set, waits for
/// them and for earlier reassignments that match `is_related`.
pub(crate) fn execute(
    cluster: &mut Cluster,
    before: &Replicas,
    after: &Replicas,
    should_wait: bool,
    is_related: impl Fn(&Reassignment) -> bool,
) -> Result<Report, Failure> {
    let is_changed = |(key, nodes): &(&PartitionKey, &Vec<NodeId>)| before.get(key) != Some(nodes);
    let changed: Vec<(&PartitionKey, &Vec<NodeId>)> = after.iter().filter(is_changed).collect();
    let targets: Targets = changed
        .iter()
        .map(|(key, nodes)| ((*key).clone(), Some((*nodes).clone())))
        .collect_map();
    if !targets.is_empty() {
        submit(cluster, &targets)?;
    }
    let mut elected = 0;
    let is_ours = |it: &Reassignment| targets.contains_key(&it.partition) || is_related(it);
    let moves = Admin::new(cluster).reassignments()?;
    let moving = moves.iter().filter(|it| is_ours(it)).count();
    if should_wait {
        wait_for(cluster, moving, is_ours)?;
        elected = elect_preferred(cluster, after)?;
    }
    let done = if should_wait { "moved" } else { "moving" };
    let mut text = match changed.len() {
        0 if moving == 1 => format!("{done} 1 partition from an earlier request\n"),
        0 if moving > 1 => format!("{done} {moving} partitions from earlier requests\n"),
        0 if elected > 0 => String::new(),
        0 => "no partitions need to move\n".to_owned(),
        count => format!("{done} {}\n", counted(count, "partition")),
    };
    let mut moves = Vec::new();
    for (key, nodes) in changed {
        let (topic, partition) = key;
        let old = before.get(key).map_or(&[][..], Vec::as_slice);
        writeln!(
            text,
            "  {topic} partition {partition}: {} -> {}",
            format_nodes(old),
            format_nodes(nodes)
        )?;
        moves.push(json!({
            "topic": topic,
            "partition": partition,
            "from": node_ids(old),
            "to": node_ids(nodes),
        }));
    }
    match elected {
        0 => {}
        1 => text.push_str("changed the leader of 1 partition\n"),
        count => writeln!(text, "changed the leaders of {count} partitions")?,
    }
    let json = json!({ "done": should_wait, "moves": moves, "leaders_moved": elected });
    Ok(Report { text, json })
}

/// Cancels the ongoing reassignments of these partitions.
pub(crate) fn cancel(cluster: &mut Cluster, keys: &Replicas) -> Result<Report, Failure> {
    let moves = Admin::new(cluster).reassignments()?;
    let moving = moves.into_iter().map(|it| it.partition);
    let targets: Targets = moving
        .filter(|key| keys.contains_key(key))
        .map(|key| (key, None))
        .collect_map();
    if !targets.is_empty() {
        submit(cluster, &targets)?;
    }
    let text = match targets.len() {
        0 => "no reassignments in progress\n".to_owned(),
        1 => "cancelled the reassignment of 1 partition\n".to_owned(),
        count => format!("cancelled the reassignment of {count} partitions\n"),
    };
    let cancelled = targets.keys();
    let cancelled: Vec<Value> = cancelled
        .map(|(topic, partition)| json!({ "topic": topic, "partition": partition }))
        .collect();
    let json = json!({ "cancelled": cancelled });
    Ok(Report { text, json })
}

fn submit(cluster: &mut Cluster, targets: &Targets) -> Result<(), Failure> {
    let results = Admin::new(cluster).reassign(targets)?;
    // Ignore topics that were deleted in the meantime.
    let mut refused = results
        .iter()
        .filter_map(|(key, result)| Some((key, result.as_ref().err()?)))
        .filter(|(_, refusal)| refusal.known() != Some(ErrorCode::UnknownTopicOrPartition));
    let Some(((topic, partition), refusal)) = refused.next() else {
        return Ok(());
    };
    let more = match refused.count() {
        0 => String::new(),
        count => format!(" (and {count} more)"),
    };
    Err(format!("{topic} partition {partition}: {refusal}{more}").into())
}

/// Waits until the `count` reassignments that match `is_selected` have finished.
fn wait_for(
    cluster: &mut Cluster,
    count: usize,
    is_selected: impl Fn(&Reassignment) -> bool,
) -> Result<(), Failure> {
    if count == 0 {
        return Ok(());
    }
    let interrupt = Interrupt::listen()?;
    let total = u64::try_from(count)?;
    let mut progress = Progress::start(Unit::Partitions, Some(total), cluster.now());
    let mut done = 0;
    loop {
        let moves = Admin::new(cluster).reassignments()?;
        let moving = moves.iter().filter(|it| is_selected(it));
        let finished = total.saturating_sub(u64::try_from(moving.count())?);
        progress.advance(cluster.now(), finished.saturating_sub(done));
        done = finished.max(done);
        if finished == total {
            return Ok(());
        }
        if interrupt.is_requested() {
            let left = total - finished;
            let message = format!(
                "interrupted; the reassignment of {left} partitions continues in the background"
            );
            return Err(interrupt.ended(message).into());
        }
        cluster.pause();
    }
}

/// Runs preferred leader elections where needed, and returns the number of leaders that changed.
fn elect_preferred(cluster: &mut Cluster, replicas: &Replicas) -> Result<usize, Failure> {
    let names: BTreeSet<&str> = replicas.keys().map(|(topic, _)| topic.as_str()).collect();
    cluster.refresh(Some(&Vec::from_iter(names)), false)?;
    let metadata = cluster.metadata();
    let is_led_by_another = |(key, nodes): &(&PartitionKey, &Vec<NodeId>)| {
        metadata.leader(&key.0, key.1) != nodes.first().copied()
    };
    let led = replicas.iter().filter(is_led_by_another);
    let keys: Vec<PartitionKey> = led.map(|(key, _)| key.clone()).collect();
    let mut elected = 0;
    for keys in keys.chunks(REQUEST_PARTITIONS_MAX) {
        let results = Admin::new(cluster).elect_leaders(Election::Preferred, Some(keys))?;
        // The election fails if the preferred replica is not in the ISR yet. The reassignment has
        // still succeeded.
        elected += results.values().filter(|result| result.is_ok()).count();
    }
    Ok(elected)
}

pub(crate) fn format_nodes(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    names.join(",")
}

pub(crate) fn node_ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    fn nodes(ids: &[i32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn replicas(ids: &[i32]) -> Replicas {
        [(("t".to_owned(), 0), nodes(ids))].into()
    }

    #[test]
    fn a_partition_being_reassigned_reports_its_target_replicas() {
        let moves = [Reassignment {
            partition: ("t".to_owned(), 0),
            replicas: nodes(&[4, 2, 1]),
            adding: nodes(&[4]),
            removing: nodes(&[1]),
        }];
        let (mut targets, both) = (Replicas::new(), replicas(&[4, 2, 1]));
        assert!(add_targets(&mut targets, &both, &moves, &both));
        assert_eq!(targets, replicas(&[4, 2]));
    }

    #[test]
    fn a_move_that_starts_or_ends_between_the_reads_needs_another_read() {
        let (both, after) = (replicas(&[4, 2, 1]), replicas(&[4, 2]));
        let mut targets = Replicas::new();
        assert!(!add_targets(&mut targets, &replicas(&[1, 2]), &[], &both));
        assert!(!add_targets(&mut targets, &both, &[], &after));
        assert!(add_targets(&mut targets, &after, &[], &after));
        assert_eq!(targets, after);
    }
}
