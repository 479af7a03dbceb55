//! One run of the model, from empty disks to the report.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use broker::shard::Shard;
use runtime::Queue;
use runtime::sim::{Crash, NetworkPlan};
use types::{NodeId, TopicId};

use super::clients::{self, Client};
use super::machines::{Machines, NodeCounts};
use super::options::Options;
use super::report::{Measured, MeasuredNode, Placed, Report};
use crate::harness::broker::{CLUSTER_PORT, PORT};
use crate::harness::cluster::Cluster;
use crate::rng::Rng;
use crate::work::{Failed, nodes};

/// The time between two checks for failures.
const STEP: Duration = Duration::from_millis(10);

/// The time limit for the start of the nodes, and for that of the clients.
const START_TIME_MAX: Duration = Duration::from_mins(2);

/// The time that the nodes get to finish the work of their start, such as allocating journals.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Fails if a node does not start or a client gets an error, which an overload can cause.
pub(crate) fn run(options: &Options) -> Result<Report, Failed> {
    let mut rng = Rng::new(options.seed);
    let shards = options.shards();
    let cluster = nodes::start(options.seed, &shards, &options.settings)?;
    let simulation = &cluster.simulation;
    simulation.set_network(NetworkPlan {
        window: options.link.window(),
        ..NetworkPlan::default()
    });
    wait_until(&cluster, Cluster::is_healthy)?;
    let addresses = cluster.addresses();
    let connecting = Box::pin(clients::connect(options.load, &addresses, rng.fork()));
    let connected = simulation.block_on(runtime::timeout(START_TIME_MAX, connecting));
    let (target, clients) = connected.map_err(|_| Failed::NotReady)??;
    if let Some(mib) = options.rebuild_mib {
        simulation.block_on(Box::pin(target.prepare_rebuild(mib)))?;
    }
    wait_until(&cluster, Cluster::is_healthy)?;
    simulation.run_for(SETTLE_TIME);

    // The limits apply only from here, so that a slow disk does not prolong the preparation.
    let hosts = addresses.iter().map(SocketAddr::ip);
    let machines = Rc::new(Machines::new(options, hosts, rng));
    simulation.set_hardware(machines.clone());
    let failure = spawn_all(&cluster, clients);
    let measure = |time| {
        let end = simulation.now().after(time);
        while simulation.now() < end {
            step(&cluster, STEP.min(end.since(simulation.now())))?;
            failure.take().map_or(Ok(()), Err)?;
        }
        Ok::<_, Failed>((target.tally.take(), machines.take_counts()))
    };
    measure(options.warm_up)?;
    if options.rebuild_mib.is_some() {
        simulation.block_on(Box::pin(target.start_rebuild()))?;
        measure(Duration::ZERO)?;
    }
    let (tally, counts) = measure(options.seconds)?;
    let rebuilt = options.rebuild_mib.map(|_| rebuilt_percent(&cluster));
    if tally.latencies.is_empty() {
        return Err(Failed::NothingMeasured);
    }
    let nodes = cluster.ids().into_iter().zip(counts);
    let nodes = nodes.map(|(node, counts)| inspect(&cluster, node, target.id, counts));
    let nodes = nodes.collect();
    let start_time = options.kill.then(|| restart(&cluster, shards[0]));
    let measured = Measured {
        tally,
        nodes,
        rebuilt,
        start_time: start_time.transpose()?,
    };
    Ok(Report::new(options, measured))
}

/// Starts the clients, and returns the place of their first error.
fn spawn_all(cluster: &Cluster, clients: Vec<Client>) -> Rc<Cell<Option<Failed>>> {
    let failure = Rc::new(Cell::new(None));
    cluster.simulation.block_on(async {
        for client in clients {
            let failure = Rc::clone(&failure);
            let running = async move {
                let error = client.await.err();
                failure.set(failure.take().or(error));
            };
            runtime::spawn(Queue::Latency, running).detach();
        }
    });
    failure
}

fn inspect(cluster: &Cluster, node: NodeId, topic: TopicId, counts: NodeCounts) -> MeasuredNode {
    let placed = |shard: &Rc<Shard>| {
        let mut placed = Placed::default();
        for partition in shard
            .partitions()
            .iter()
            .filter(|it| it.id().topic == topic)
        {
            let leader = shard
                .image()
                .partition(partition.id())
                .and_then(|it| it.leader);
            placed.replicas += 1;
            placed.leaders += u64::from(leader == Some(node));
        }
        placed
    };
    let shards = cluster.node(node).shards().expect("no node has failed");
    let connections = |port| cluster.simulation.connections(cluster.host(node), port);
    MeasuredNode {
        counts,
        placed: shards.iter().map(placed).collect(),
        client_connections: connections(PORT) as u64,
        node_connections: connections(CLUSTER_PORT) as u64,
    }
}

/// Returns how much of its partition the new replica has.
fn rebuilt_percent(cluster: &Cluster) -> u64 {
    let shards = cluster.shards();
    let topic = shards[0]
        .image()
        .topic_named(clients::REBUILT_TOPIC)
        .map(|it| it.id);
    let partitions = shards.iter().flat_map(|it| it.partitions());
    let replicas = partitions.filter(|it| Some(it.id().topic) == topic);
    let ends: Vec<i64> = replicas.map(|it| it.log().positions().end.get()).collect();
    match ends[..] {
        [one, other] => (100 * one.min(other) / one.max(other)).unsigned_abs(),
        _ => 0,
    }
}

/// Kills node 1, and returns the time until it is ready again.
fn restart(cluster: &Cluster, shards: u16) -> Result<Duration, Failed> {
    let killed = cluster.simulation.now();
    cluster.crash(NodeId(1), Crash::Process);
    nodes::start_process(cluster.node(NodeId(1)), shards);
    wait_until(cluster, Cluster::is_ready)?;
    Ok(cluster.simulation.now().since(killed))
}

fn wait_until(cluster: &Cluster, condition: fn(&Cluster) -> bool) -> Result<(), Failed> {
    let deadline = cluster.simulation.now().after(START_TIME_MAX);
    while !condition(cluster) {
        if cluster.simulation.now() >= deadline {
            return Err(Failed::NotReady);
        }
        step(cluster, STEP)?;
    }
    Ok(())
}

fn step(cluster: &Cluster, time: Duration) -> Result<(), Failed> {
    cluster.simulation.run_for(time);
    (cluster.failures().pop()).map_or(Ok(()), |it| Err(Failed::Node(it)))
}
