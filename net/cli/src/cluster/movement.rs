//! `riverrun cluster drain` and `rebalance`, which reassign partitions across the whole cluster.

use std::collections::BTreeSet;

use client::admin::{ConfigChange, Reassignment};
use client::blocking::{Admin, Cluster};
use controller::image::DRAINED;
use serde_json::json;
use types::NodeId;

use crate::failure::Failure;
use crate::moves::{brokers_up, execute, replicas_of, without_drained};
use crate::output::Report;
use crate::placement::{Placement, Replicas};

/// Moves every replica off a broker and marks the broker as drained. A second run starts only the
/// reassignments that are missing, and waits for all of them.
pub(super) fn drain(
    cluster: &mut Cluster,
    broker: NodeId,
    should_wait: bool,
) -> Result<Report, Failure> {
    // Plan first, so that a broker that cannot be emptied is not marked as drained.
    plan_without(cluster, broker)?;
    match set_drained(cluster, broker, Some("true")) {
        Ok(()) => {}
        // Kafka does not have this config, and an unregistered broker gets no new replicas anyway.
        Err(client::Error::Refused { refusal, .. }) if !refusal.is_retriable() => {}
        Err(error) => return Err(error.into()),
    }
    // Plan again, because the broker may have received replicas before it was marked.
    let (before, after) = plan_without(cluster, broker)?;
    let is_related = |it: &Reassignment| it.replicas.contains(&broker);
    let report = execute(cluster, &before, &after, should_wait, is_related)?;
    if should_wait {
        let replicas = replicas_of(cluster, None)?;
        if let Some(((topic, partition), _)) = replicas.iter().find(|it| it.1.contains(&broker)) {
            return Err(format!(
                "broker {broker} still has {topic} partition {partition}, because another request changed \
                 its replicas; run the command again"
            )
            .into());
        }
    }
    Ok(report)
}

fn is_registered(cluster: &mut Cluster, broker: NodeId) -> Result<bool, Failure> {
    let described = Admin::new(cluster).describe_cluster()?;
    Ok(described.brokers.iter().any(|it| it.node == broker))
}

/// Returns the current assignment and a new one that does not use `broker`.
fn plan_without(cluster: &mut Cluster, broker: NodeId) -> Result<(Replicas, Replicas), Failure> {
    let before = replicas_of(cluster, None)?;
    let brokers = brokers_up(cluster)?;
    if !is_registered(cluster, broker)? && !before.values().flatten().any(|node| *node == broker) {
        return Err(format!("the cluster has no broker {broker}").into());
    }
    let mut others: BTreeSet<NodeId> = before.values().flatten().copied().collect();
    others.extend(brokers.keys());
    others.remove(&broker);
    let mut brokers = without_drained(cluster, brokers)?;
    brokers.remove(&broker);
    let available = brokers.len();
    let mut placement = Placement::new(brokers, before.clone());
    for (key, nodes) in before.iter().filter(|(_, nodes)| nodes.contains(&broker)) {
        if !placement.assign(key, &others, nodes.len()) {
            let (topic, partition) = key;
            let count = nodes.len();
            return Err(format!(
                "nothing was moved: {topic} partition {partition} has {count} replicas, and without \
                 broker {broker} only {available} brokers are available"
            )
            .into());
        }
    }
    let after = placement.replicas().clone();
    Ok((before, after))
}

/// Allows new replicas on a drained broker again.
pub(super) fn undo_drain(cluster: &mut Cluster, broker: NodeId) -> Result<Report, Failure> {
    if !is_registered(cluster, broker)? {
        return Err(format!("the cluster has no broker {broker}").into());
    }
    set_drained(cluster, broker, None)?;
    let text = format!(
        "broker {broker} can receive new replicas again\n\
         to move replicas to it now: riverrun cluster rebalance\n"
    );
    let json = json!({ "broker": broker.0, "drained": false });
    Ok(Report { text, json })
}

fn set_drained(
    cluster: &mut Cluster,
    broker: NodeId,
    value: Option<&str>,
) -> Result<(), client::Error> {
    let change = ConfigChange {
        name: DRAINED.to_owned(),
        value: value.map(str::to_owned),
    };
    Admin::new(cluster).alter_broker_configs_at_controller(broker, &[change])
}

/// Spreads replicas and leaders evenly across the brokers that are up and not drained.
pub(super) fn rebalance(cluster: &mut Cluster, should_wait: bool) -> Result<Report, Failure> {
    let before = replicas_of(cluster, None)?;
    let brokers = brokers_up(cluster)?;
    let brokers = without_drained(cluster, brokers)?;
    let mut placement = Placement::new(brokers, before.clone());
    placement.balance();
    execute(cluster, &before, placement.replicas(), should_wait, |_| {
        true
    })
}
