//! Metrics of the controller and of the brokers in its metadata.

use crate::metrics::{Exposition, NodeReport, families};

families! {
    CONTROLLER_METRICS;

    /// 1 if this node is the active controller, otherwise 0. A healthy cluster has exactly one.
    CONTROLLER = "riverrun_controller_active", Gauge, [], "does not sum to 1 over all nodes";
    /// Brokers in the cluster by state (`up` or `down`), according to this node's metadata.
    BROKERS = "riverrun_brokers", Gauge, ["state"], "is above 0 for `down`";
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
    page.family(&LEADERLESS)
        .add(&[], cluster.partitions_without_leader);
}
