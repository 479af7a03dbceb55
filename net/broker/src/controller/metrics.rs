//! Metrics of the controller and of the brokers in its metadata.

use crate::metrics::{Exposition, NodeReport, families};

families! {
    CONTROLLER_METRICS;

    /// 1 if the active controller is on this node. In a cluster, one node has 1.
    CONTROLLER = "riverrun_controller_active", Gauge, [], "has a sum other than 1";
    /// Brokers in this node's metadata, by state: `up` or `down`.
    BROKERS = "riverrun_brokers", Gauge, ["state"], "has a broker that is down";
    /// Partitions without a leader, according to this node's metadata.
    LEADERLESS = "riverrun_partitions_without_leader", Gauge, [], "is above 0";
}

pub(crate) fn write_controller_metrics(page: &mut Exposition, node: &NodeReport) {
    let cluster = node.cluster;
    page.family(&CONTROLLER)
        .add(&[], u8::from(cluster.controls));
    let mut brokers = page.family(&BROKERS);
    brokers.add(&["up"], cluster.brokers_up);
    brokers.add(&["down"], cluster.brokers_down);
    page.family(&LEADERLESS)
        .add(&[], cluster.partitions_without_leader);
}
