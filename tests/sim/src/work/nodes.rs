//! Nodes with the default settings, without faults or checks.

use std::time::Duration;

use config::NodeConfig;
use runtime::sim::{DiskPlan, FileSystem, NetworkPlan};

use super::pipeline::Failed;
use crate::harness::broker::Broker;
use crate::harness::cluster::Cluster;
use crate::rng::Rng;

/// The fixed latencies of a disk operation, a sync and the network.
const DISK_LATENCY: Duration = Duration::from_micros(100);
const SYNC_LATENCY: Duration = Duration::from_micros(200);
const NETWORK_LATENCY: Duration = Duration::from_micros(20);

/// Starts a node for each number of `shards`, with an empty disk and constant latencies. Several
/// nodes form a cluster. Fails if `settings` are invalid.
pub(crate) fn start(seed: u64, shards: &[u16], settings: &[String]) -> Result<Cluster, Failed> {
    let count = i32::try_from(shards.len()).expect("there are few nodes");
    let cluster = Cluster::with_seed(seed, count, &Rng::new(seed));
    cluster.use_latest_version();
    for (_, node) in cluster.nodes() {
        node.host.set_file_system(FileSystem::default());
    }
    cluster.simulation.set_network(NetworkPlan {
        latency: (NETWORK_LATENCY, NETWORK_LATENCY),
        ..NetworkPlan::default()
    });
    let mut voters = cluster.ids();
    voters.truncate(match count {
        1 => 0,
        2 => 1,
        _ => 3,
    });
    for ((id, node), &shards) in cluster.nodes().zip(shards) {
        let mut all = cluster.membership(id, &voters);
        all.push("data.dir=/data".to_owned());
        if count == 2 {
            // With the default, the coordinators would wait for a third node.
            all.push("offsets.topic.replication.factor=2".to_owned());
        }
        all.extend_from_slice(settings);
        let mut config = NodeConfig::parse("", &all)?;
        config.fit_memory(
            shards,
            Some(types::ByteCount::mib(4_096 * u64::from(shards))),
        );
        node.configure(config);
        node.host.set_disk(DiskPlan {
            latency: (DISK_LATENCY, DISK_LATENCY),
            sync_latency: (SYNC_LATENCY, SYNC_LATENCY),
            slow_permille: 0,
            ..DiskPlan::default()
        });
        start_process(node, shards);
    }
    Ok(cluster)
}

pub(crate) fn start_process(node: &Broker, shards: u16) {
    node.start(shards);
    // The check for lost wake-ups would cost more than the requests.
    node.host.on_idle(|| ());
}
