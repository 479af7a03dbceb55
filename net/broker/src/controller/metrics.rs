//! Metrics of the controller and of the brokers in its metadata.

use crate::metrics::{Exposition, NodeReport, families};

families! {
    CONTROLLER_METRICS;

    /// 1 if this node is the active controller, otherwise 0. A healthy cluster has exactly one.
    CONTROLLER = "riverrun_controller_active", Gauge, [], "does not sum to 1 over all nodes";
    /// Brokers in the cluster by state (`up` or `down`), according to this node's metadata.
    BROKERS = "riverrun_brokers", Gauge, ["state"], "is above 0 for `down`";
    /// 1 for each node that has a [fault](operating.md#a-node-with-a-fault), as far as this node
    /// knows.
    NODE_FAULT = "riverrun_node_fault", Gauge, ["node", "cause"], "is 1";
    /// 1 for each pair of nodes with a `broken_link` or a `slow_follower`. `node` has the fault.
    PEER_FAULT = "riverrun_peer_fault", Gauge, ["node", "peer", "cause"], "is 1";
    /// Partitions in the cluster that have no leader, according to this node's metadata.
    LEADERLESS = "riverrun_partitions_without_leader", Gauge, [], "is above 0";
}

pub(crate) fn write_controller_metrics(page: &mut Exposition, node: &NodeReport) {
    let cluster = node.cluster;
    page.family(&CONTROLLER)
        .add(&[], u8::from(cluster.is_active_controller));
    let mut brokers = page.family(&BROKERS);
    brokers.add(&["up"], cluster.brokers_up);
    brokers.add(&["down"], cluster.brokers_down);
    let mut faults = page.family(&NODE_FAULT);
    for fault in &node.faults {
        faults.add(&[&fault.node_id.to_string(), &fault.cause], 1);
    }
    let mut pairs = page.family(&PEER_FAULT);
    for fault in &node.faults {
        for peer in &fault.peers {
            pairs.add(
                &[&fault.node_id.to_string(), &peer.to_string(), &fault.cause],
                1,
            );
        }
    }
    page.family(&LEADERLESS)
        .add(&[], cluster.partitions_without_leader);
}
