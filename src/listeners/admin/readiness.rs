//! Decides whether a node of a cluster is ready: clients may use it, and the next node may be restarted.

use std::time::Duration;

use controller::Image;
use controller::image::{Broker, Partition, Reassignment, ReplicaState};
use types::NodeId;

/// Returns why a node that has started is not ready; `None` if it is.
///
/// `staleness` is the time since the node last had everything that the controller had committed.
pub(super) fn obstacle(
    image: &Image,
    node: NodeId,
    staleness: Duration,
    session_timeout: Duration,
) -> Option<String> {
    if staleness > session_timeout {
        let seconds = staleness.as_secs();
        return Some(format!("no metadata from the controller for {seconds} s"));
    }
    if !image.broker(node).is_some_and(Broker::is_active) {
        return Some("the controller has fenced this broker".to_owned());
    }
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    let lagging = partitions.filter(|it| is_missed(it, node)).count();
    (lagging > 0).then(|| format!("replicas that are not in sync: {lagging}"))
}

/// Returns whether a partition has less redundancy than usual because of this node. No replica can catch up without a
/// leader, and one that a reassignment adds was never counted on.
fn is_missed(partition: &Partition, node: NodeId) -> bool {
    let replica = partition.replica(node);
    partition.leader.is_some()
        && replica.is_some_and(|it| {
            it.state != ReplicaState::InSync && it.reassignment != Some(Reassignment::Adding)
        })
}
