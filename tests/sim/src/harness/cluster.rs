//! The nodes of a simulated cluster, and the hosts of its clients.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;

use broker::shard::Shard;
use controller::Image;
use controller::image::ReplicaState;
use runtime::Mesh;
use runtime::sim::{Crash, NodeHandle, Simulation};
use types::NodeId;

use super::broker::{Broker, PORT};
use super::bucket::{Access, Bucket};
use super::context::ClientContext;
use super::damage::{StoredBatch, garble};
use super::losses;
use super::settings::{METADATA_LOG, METADATA_TAIL};
use crate::checkers::Checked;
use crate::file_system::choose_file_system;
use crate::history::{Event, History, Shutdown};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;

/// One or more nodes, whose IDs start at 1. Dropping it kills every process.
pub(crate) struct Cluster {
    pub(crate) simulation: Rc<Simulation>,
    pub(crate) context: Rc<ClientContext>,
    /// What the history calls a node of this cluster.
    pub(crate) node_name: &'static str,
    /// The numbers from which [`Self::start`] draws that of the shards.
    pub(crate) shard_counts: &'static [u16],
    /// Whether [`Self::widen`] has an effect. Such runs are slower, so only one in five does this.
    pub(crate) has_many_shards: bool,
    /// Whether a node has lost synced data. That may stay unnoticed until the data is read, so it
    /// happens once in a cluster's life.
    pub(super) has_lost_data: Cell<bool>,
    /// Whether a node has had a damaged start since the cluster was last seen healthy.
    pub(super) is_rebuilding: Cell<bool>,
    /// The batches that have gone bad under a running node.
    pub(super) damaged_batches: RefCell<Vec<StoredBatch>>,
    nodes: Vec<Broker>,
    clients: RefCell<Vec<NodeHandle>>,
    power_failures: Cell<u64>,
    rng: RefCell<Rng>,
}

impl Cluster {
    /// Creates nodes with empty disks, which the scenario then configures and starts. `context` gets
    /// their addresses. The cluster's own draws do not advance `rng`.
    pub(crate) fn new(
        simulation: &Rc<Simulation>,
        count: i32,
        rng: &Rng,
        context: impl FnOnce(Vec<SocketAddr>) -> Rc<ClientContext>,
    ) -> Self {
        let idle = |_: Mesh<(), ()>| std::future::ready(());
        let spawn = |id: i32| simulation.spawn_node(&format!("broker {id}"), 1, idle);
        let hosts: Vec<NodeHandle> = (1..=count).map(spawn).collect();
        for host in &hosts {
            choose_file_system(host, simulation.seed());
            simulation.join(host);
        }
        let cluster = Self {
            simulation: Rc::clone(simulation),
            context: context(hosts.iter().map(|it| it.address(PORT)).collect()),
            node_name: "node",
            shard_counts: &[1, 1, 2],
            has_many_shards: rng.clone().fork().fork().fork().fork().percent(20),
            has_lost_data: Cell::new(false),
            is_rebuilding: Cell::new(false),
            damaged_batches: RefCell::default(),
            nodes: (hosts.into_iter().map(|it| Broker::new(simulation, it))).collect(),
            clients: RefCell::default(),
            power_failures: Cell::new(0),
            rng: RefCell::new(rng.clone().fork().fork()),
        };
        let mut versions = rng.clone().fork().fork().fork().fork().fork();
        if versions.percent(25) {
            for node in &cluster.nodes {
                node.versions.replace(Some(versions.fork()));
            }
        }
        cluster
    }

    /// Makes all nodes speak the latest protocol version. Otherwise, one run in four mixes versions.
    pub(crate) fn use_latest_version(&self) {
        for node in &self.nodes {
            node.versions.take();
        }
    }

    /// Like [`Self::new`], for the only cluster of a run, whose clients know all nodes.
    pub(crate) fn with_seed(seed: u64, count: i32, rng: &Rng) -> Self {
        let context = |brokers| Rc::new(ClientContext::for_cluster(brokers));
        Self::new(&Rc::new(Simulation::new(seed)), count, rng, context)
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.nodes().map(|it| it.0).collect()
    }

    pub(crate) fn others(&self, node: NodeId) -> Vec<NodeId> {
        let ids = self.nodes().map(|it| it.0);
        ids.filter(|&it| it != node).collect()
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = (NodeId, &Broker)> {
        (1..).map(NodeId).zip(&self.nodes)
    }

    pub(crate) fn node(&self, node: NodeId) -> &Broker {
        &self.nodes[usize::try_from(node.0 - 1).expect("node IDs start at 1")]
    }

    pub(crate) fn host(&self, node: NodeId) -> &NodeHandle {
        &self.node(node).host
    }

    /// Returns the addresses of all nodes for clients.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|it| it.host.address(PORT)).collect()
    }

    /// Returns the settings that make a node a member of a cluster with these voters. Without
    /// voters it stands alone.
    pub(crate) fn membership(&self, node: NodeId, voters: &[NodeId]) -> Vec<String> {
        let address = |node| self.host(node).address(self.node(node).cluster_port.get());
        let mut settings = vec![
            format!("node.id={node}"),
            format!("advertised={}", self.host(node).address(PORT)),
        ];
        if !voters.is_empty() {
            let voters = voters.iter().map(|&it| format!("{it}@{}", address(it)));
            let voters = voters.collect::<Vec<_>>().join(",");
            settings.push(format!("quorum.voters={voters}"));
            settings.push(format!("cluster.listen={}", address(node)));
        }
        settings
    }

    /// Like [`Self::membership`], for a node that stands alone or else is one of the voters. It
    /// keeps two replicas, so that one of three nodes has none. A partition can then move to a new
    /// replica, and a quorum remains to elect one that is out of sync.
    pub(crate) fn membership_with_two_replicas(&self, node: NodeId) -> Vec<String> {
        if self.nodes.len() == 1 {
            return self.membership(node, &[]);
        }
        let mut settings = self.membership(node, &self.ids());
        settings.push("default.replication.factor=2".to_owned());
        settings.push("broker.session.timeout.ms=500".to_owned());
        settings
    }

    /// Sets the object store of a node's next process.
    pub(crate) fn set_store(&self, node: NodeId, bucket: &Rc<Bucket>) {
        let bucket = Rc::clone(bucket);
        self.node(node).store.replace(Some(Access { bucket, node }));
    }

    /// Returns the number of shards for one process, which is `usual` in most runs.
    pub(crate) fn widen(&self, usual: u16) -> u16 {
        if self.has_many_shards {
            self.fork_rng().pick(&[usual, 3, 4, 5, 7, 8, 12, 16])
        } else {
            usual
        }
    }

    /// Starts a node with a random number of shards, unless it is running.
    pub(crate) fn start(&self, node: NodeId) {
        if !self.host(node).is_running() {
            let shards = self.widen(self.fork_rng().pick(self.shard_counts));
            self.trace_node(node, &format!("starts with {shards} shards"));
            self.node(node).start(shards);
        }
    }

    pub(crate) fn start_all(&self) {
        for node in self.ids() {
            self.start(node);
        }
    }

    pub(crate) fn crash(&self, node: NodeId, crash: Crash) {
        self.trace_node(node, &format!("crashes: {crash:?}"));
        self.context.record_event(Event::Failed(match crash {
            Crash::Process => Shutdown::Kill,
            Crash::Power => Shutdown::PowerFailure,
        }));
        (self.power_failures).update(|count| count + u64::from(crash == Crash::Power));
        // Every other power failure garbles the blocks of the metadata that are being written.
        let garbles = crash == Crash::Power && self.power_failures.get() % 2 == 1;
        let host = self.host(node);
        let files = [METADATA_LOG, METADATA_TAIL].map(Path::new);
        let unsettled = files.map(|path| (path, host.unsettled_blocks(path)));
        self.node(node).crash(crash);
        for (path, blocks) in unsettled.into_iter().filter(|_| garbles) {
            for block in blocks {
                garble(host, path, block);
            }
        }
    }

    pub(crate) fn crash_all(&self, crash: Crash) {
        for node in self.ids() {
            self.crash(node, crash);
        }
    }

    /// Returns the number of times that a node has lost power.
    pub(crate) fn power_failures(&self) -> u64 {
        self.power_failures.get()
    }

    /// Runs a client on a host of its own.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) -> NodeHandle {
        let host = self.simulation.spawn_node("client", 1, once(task));
        self.clients.borrow_mut().push(host.clone());
        host
    }

    /// Runs a tool to its end on the host of a node that is down.
    pub(crate) fn run_tool<T: 'static>(
        &self,
        node: NodeId,
        tool: impl Future<Output = T> + 'static,
    ) -> T {
        let (host, output) = (self.host(node), Rc::new(Cell::new(None)));
        let slot = Rc::clone(&output);
        host.set_shards(1);
        let main = once(async move { slot.set(Some(tool.await)) });
        self.simulation.restart(host, main);
        self.simulation.join(host);
        output.take().expect("the tool has finished")
    }

    /// Runs `riverrun recover-quorum` on a node that is down.
    pub(crate) fn recover_quorum(&self, node: NodeId) -> Result<(), String> {
        self.trace_node(node, "runs recover-quorum");
        let config = self.node(node).config();
        let recover = async move { broker::node::recover_quorum(&config).await.map(drop) };
        let recovered = self.run_tool(node, Box::pin(recover));
        recovered.map_err(|error| format!("recover-quorum has failed: {error}"))
    }

    /// Returns the shards of the nodes that are ready.
    pub(crate) fn shards(&self) -> Vec<Rc<Shard>> {
        let shards = self.nodes.iter().filter_map(Broker::shards);
        shards.flatten().collect()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.nodes.iter().all(|it| it.shards().is_some())
    }

    /// Returns whether every node is ready and active and has this metadata, in which all replicas
    /// are in sync.
    pub(crate) fn is_healthy_with(&self, image: &Image) -> bool {
        let shards = self.shards();
        let active = image.brokers().filter(|(_, it)| it.is_active()).count();
        let partitions = image.topics().flat_map(|it| &it.partitions);
        let mut replicas = partitions.flat_map(|it| &it.replicas);
        self.is_ready()
            && active == self.nodes.len()
            && (shards.iter()).all(|it| it.image().revision() == image.revision())
            && replicas.all(|it| it.state == ReplicaState::InSync && it.reassignment.is_none())
            && (shards.iter().flat_map(|it| it.partitions())).all(|it| !it.is_held())
    }

    /// Like [`Self::is_healthy_with`], for whichever metadata the nodes have.
    pub(crate) fn is_healthy(&self) -> bool {
        let shards = self.shards();
        (shards.first()).is_some_and(|it| self.is_healthy_with(&it.image()))
    }

    /// Describes the errors with which nodes have exited, unless a fault or a shutdown explains
    /// them.
    pub(crate) fn failures(&self) -> Vec<String> {
        let nodes = (self.nodes()).filter(|(_, it)| it.is_started() && !it.may_fail());
        let describe = |(node, broker): (NodeId, &Broker)| {
            let failure = broker.failure()?;
            Some(format!("{} {node} has exited: {failure}", self.node_name))
        };
        nodes.filter_map(describe).collect()
    }

    pub(crate) fn trace(&self, what: &str) {
        self.context.trace(self.simulation.now(), what);
    }

    pub(super) fn trace_node(&self, node: NodeId, what: &str) {
        self.trace(&format!("{} {node} {what}", self.node_name));
    }

    pub(super) fn fork_rng(&self) -> Rng {
        self.rng.borrow_mut().fork()
    }

    /// Ends a run: applies the checkers to its history, and adds the violation that stopped it.
    pub(crate) fn outcome(&self, checked: Checked, verbosity: Verbosity) -> Outcome {
        losses::record(&self.shards(), &self.context);
        self.outcome_of(&self.context.take_history(), checked, verbosity)
    }

    /// Like [`Self::outcome`], for a history that the scenario has revised.
    pub(crate) fn outcome_of(
        &self,
        history: &History,
        checked: Checked,
        verbosity: Verbosity,
    ) -> Outcome {
        if verbosity == Verbosity::History {
            history.print();
        }
        let (hash, end) = (self.simulation.trace_hash(), self.simulation.now());
        let mut outcome = Outcome::from_history(history, hash, end);
        outcome.violations.extend(checked.err());
        outcome
    }
}

impl Drop for Cluster {
    /// A process that is still running would keep the whole simulation in memory.
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let nodes = self.nodes.iter().map(|it| &it.host);
        for host in nodes.chain(&self.clients.take()) {
            self.simulation.crash(host, Crash::Process);
        }
    }
}

/// Turns a task into the main function of a host that has one shard and starts once.
fn once<F: Future<Output = ()>>(task: F) -> impl Fn(Mesh<(), ()>) -> std::pin::Pin<Box<F>> {
    let task = Cell::new(Some(Box::pin(task)));
    move |_| task.take().expect("the host starts once")
}
