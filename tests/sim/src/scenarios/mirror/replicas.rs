//! What the shards of a cluster hold between two steps of the simulation.

use broker::partition::Role;

use super::ledger::Bounds;
use super::logs::Log;
use super::state::Site;
use crate::harness::cluster::Cluster;

/// Tells the clients about the newest metadata. Returns whether it has changed.
pub(super) fn publish(cluster: &Cluster, site: &Site) -> bool {
    let shards = cluster.shards();
    let Some(newest) = shards.iter().max_by_key(|it| it.image().revision()) else {
        return false;
    };
    let image = newest.image();
    if (shards.iter()).all(|it| it.image().revision() == image.revision()) {
        (site.known_to_all.borrow_mut()).extend(image.topics().map(|it| it.id));
    }
    let is_newer = image.revision() > site.image.borrow().revision();
    if is_newer {
        site.image.replace(image.clone());
    }
    is_newer
}

/// Returns the offsets of every replica, and whether it leads.
pub(super) fn replicas(cluster: &Cluster) -> Vec<(Log, Bounds, bool)> {
    let partitions = cluster.shards().into_iter().flat_map(|it| it.partitions());
    let replicas = partitions.map(|partition| {
        let (id, positions) = (partition.id(), partition.log().positions());
        let bounds = Bounds {
            start: partition.start_offset().get(),
            last_stable: positions.last_stable.get(),
            high_watermark: positions.high_watermark.get(),
            end: positions.end.get(),
        };
        let leads = partition.role() != Role::Follower;
        ((id.topic, id.partition.get()), bounds, leads)
    });
    replicas.collect()
}
