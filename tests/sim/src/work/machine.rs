//! The simulated machine.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker::config::NodeConfig;
use broker::node::{Plan, run_shard};
use runtime::sim::{DiskPlan, NetworkPlan, Simulation};

const PORT: u16 = 9092;

/// The fixed latencies of a disk operation, a sync and the network.
const DISK: Duration = Duration::from_micros(100);
const SYNC: Duration = Duration::from_micros(200);
const NETWORK: Duration = Duration::from_micros(20);

/// Starts a node with one shard and an empty disk, on a machine with constant latencies. Returns
/// its address.
pub(super) fn start(simulation: &Simulation) -> SocketAddr {
    simulation.set_network(NetworkPlan {
        latency: (NETWORK, NETWORK),
        ..NetworkPlan::default()
    });
    let config = NodeConfig::parse("", &["data.dir=/data"]).expect("this key takes this value");
    let plan = Arc::new(Plan {
        cluster: None,
        config: Arc::new(config),
        listen: vec![([0, 0, 0, 0], PORT).into()],
        admin: None,
        announce: Box::new(|_| ()),
        // The simulator does not use the console.
        serve_console: Box::new(drop),
        heartbeat: None,
        failure: Mutex::default(),
        log_lines_lost: Arc::default(),
    });
    let main = move |mesh| run_shard(mesh, Arc::clone(&plan));
    let node = simulation.spawn_node("broker", 1, main);
    node.set_disk(DiskPlan {
        latency: (DISK, DISK),
        sync_latency: (SYNC, SYNC),
        slow_permille: 0,
        ..DiskPlan::default()
    });
    node.address(PORT)
}
