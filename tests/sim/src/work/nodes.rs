//! The nodes that the scenarios run on.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker::node::{Plan, run_shard};
use broker::rpc::ClusterSettings;
use config::NodeConfig;
use runtime::Mesh;
use runtime::sim::{DiskPlan, NetworkPlan, NodeHandle, Simulation};

const PORT: u16 = 9092;
const CLUSTER_PORT: u16 = 9093;

/// The fixed latencies of a disk operation, a sync and the network.
const DISK_LATENCY: Duration = Duration::from_micros(100);
const SYNC_LATENCY: Duration = Duration::from_micros(200);
const NETWORK_LATENCY: Duration = Duration::from_micros(20);

/// The time that a cluster gets to elect a controller and to register its brokers.
const FORMATION_TIME: Duration = Duration::from_secs(5);

/// Starts nodes with empty disks, on machines with constant latencies. Several nodes form a
/// cluster. Returns the address of node 1.
pub(super) fn start(simulation: &Simulation, count: i32, shards: u16) -> SocketAddr {
    simulation.set_network(NetworkPlan {
        latency: (NETWORK_LATENCY, NETWORK_LATENCY),
        ..NetworkPlan::default()
    });
    // The hosts must exist first, because each node's configuration lists all of their addresses.
    let idle = |_: Mesh<(), ()>| std::future::ready(());
    let spawn = |id: i32| simulation.spawn_node(&format!("broker {id}"), 1, idle);
    let hosts: Vec<NodeHandle> = (1..=count).map(spawn).collect();
    let voter = |(id, host): (i32, &NodeHandle)| format!("{id}@{}", host.address(CLUSTER_PORT));
    let voters: Vec<String> = (1..).zip(&hosts).map(voter).collect();
    for (id, host) in (1..).zip(&hosts) {
        let mut settings = vec!["data.dir=/data".to_owned(), format!("node.id={id}")];
        if count > 1 {
            settings.push(format!("advertised={}", host.address(PORT)));
            settings.push(format!("quorum.voters={}", voters.join(",")));
        }
        let plan = Arc::new(plan(&settings));
        simulation.join(host);
        host.set_shards(shards);
        host.set_disk(DiskPlan {
            latency: (DISK_LATENCY, DISK_LATENCY),
            sync_latency: (SYNC_LATENCY, SYNC_LATENCY),
            slow_permille: 0,
            ..DiskPlan::default()
        });
        simulation.restart(host, move |mesh| run_shard(mesh, Arc::clone(&plan)));
    }
    if count > 1 {
        simulation.run_for(FORMATION_TIME);
    }
    hosts[0].address(PORT)
}

fn plan(settings: &[String]) -> Plan {
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let config = NodeConfig::parse("", &settings).expect("the settings are valid");
    let cluster = (!config.quorum_voters.is_empty()).then(|| {
        let settings = ClusterSettings::with_secret(&config, "of these nodes");
        Arc::new(settings.expect("a node of a cluster has an address"))
    });
    Plan {
        cluster,
        config: Arc::new(config),
        listen: vec![([0, 0, 0, 0], PORT).into()],
        admin: None,
        announce: Box::new(|_| ()),
        // The simulator does not use the console.
        console_files: &[],
        serve_console: Box::new(drop),
        heartbeat: None,
        failure: Mutex::default(),
        log_lines_lost: Arc::default(),
        audit_backlog: Arc::default(),
    }
}
