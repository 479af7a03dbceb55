//! The node under test: the real broker on a simulated machine, which a run starts, crashes and
//! stops.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use broker::controller::{ControllerDriver, LocalController};
use broker::node::{Milestone, Plan, run};
use broker::rpc::ClusterSettings;
use broker::shard::{Shard, ShardMesh};
use config::NodeConfig;
use runtime::sim::{Crash, NodeHandle, Simulation};
use runtime::{Mesh, Signal};
use types::ByteCount;

use super::bucket::Access;
use super::parked;
use crate::rng::Rng;
use crate::scenarios::node::script::Directories;

/// The port for clients.
pub(crate) const PORT: u16 = 9092;

/// The port for the other nodes of a cluster.
pub(crate) const CLUSTER_PORT: u16 = 9093;

/// The timeout for a clean shutdown.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// The timeout for becoming ready.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// A failure to start or to shut down.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LifecycleError {
    #[error("the broker does not start: {0}")]
    DoesNotStart(String),
    #[error("the broker does not stop")]
    DoesNotStop,
    #[error("the broker shut down with an error: {0}")]
    StopFailed(String),
}

/// One broker process, from start to exit.
struct Process {
    plan: Arc<Plan>,
    ready: Arc<AtomicBool>,
    hung: Arc<AtomicBool>,
    shards: Rc<RefCell<Vec<Weak<Shard>>>>,
    /// That of shard 0.
    controller: Rc<RefCell<Weak<LocalController>>>,
}

pub(crate) struct Broker<'a> {
    simulation: &'a Simulation,
    pub(crate) node: NodeHandle,
    config: Arc<NodeConfig>,
    /// `None` for a standalone node.
    cluster: Option<Arc<ClusterSettings>>,
    /// The object store of the next process.
    pub(crate) store: Option<Access>,
    process: Process,
}

impl<'a> Broker<'a> {
    /// Creates the node with an empty disk and starts it.
    pub(crate) fn spawn(
        simulation: &'a Simulation,
        directories: Directories,
        shards: u16,
        rng: &mut Rng,
    ) -> Self {
        let config = Arc::new(draw_config(directories, &[], rng));
        let process = Process::new(&config, None);
        let node = simulation.spawn_node("broker", shards, process.main(None));
        process.check_when_idle(&node);
        Self {
            simulation,
            node,
            config,
            cluster: None,
            store: None,
            process,
        }
    }

    /// Creates the nodes of a cluster with empty disks, without starting them.
    pub(crate) fn cluster(simulation: &'a Simulation, count: i32, rng: &mut Rng) -> Vec<Self> {
        let nodes = hosts(simulation, count);
        let voter = |(id, node): (i32, &NodeHandle)| format!("{id}@{}", node.address(CLUSTER_PORT));
        let voters: Vec<String> = (1..).zip(&nodes).map(voter).collect();
        let voters = voters.join(",");
        let members = (1..).zip(nodes).map(|(id, node)| {
            let own = [
                format!("node.id={id}"),
                format!("advertised={}", node.address(PORT)),
                format!("quorum.voters={voters}"),
                format!("default.replication.factor={count}"),
                format!("offsets.topic.replication.factor={count}"),
                format!("min.insync.replicas={}", count / 2 + 1),
                "broker.session.timeout.ms=500".to_owned(),
            ];
            Self::member(simulation, node, draw_config(Directories::One, &own, rng))
        });
        members.collect()
    }

    /// Creates a cluster node on a host, without starting it.
    pub(crate) fn member(simulation: &'a Simulation, node: NodeHandle, config: NodeConfig) -> Self {
        let (config, cluster) = with_cluster(config);
        Self {
            simulation,
            node,
            process: Process::new(&config, cluster.clone()),
            config,
            cluster,
            store: None,
        }
    }

    /// Replaces the configuration for the next start.
    pub(crate) fn configure(&mut self, config: NodeConfig) {
        (self.config, self.cluster) = with_cluster(config);
    }

    pub(crate) fn config(&self) -> Arc<NodeConfig> {
        Arc::clone(&self.config)
    }

    /// Starts a new process.
    pub(crate) fn start(&mut self, shards: u16) {
        self.process = Process::new(&self.config, self.cluster.clone());
        self.node.set_shards(shards);
        let main = self.process.main(self.store.clone());
        self.simulation.restart(&self.node, main);
        self.process.check_when_idle(&self.node);
    }

    /// Returns the shards of the current process in order, or `None` unless it is running and
    /// ready.
    pub(crate) fn shards(&self) -> Option<Vec<Rc<Shard>>> {
        if !self.node.is_running() || !self.is_ready() {
            return None;
        }
        self.process
            .shards
            .borrow()
            .iter()
            .map(Weak::upgrade)
            .collect()
    }

    /// Returns the controller under the same conditions as [`Self::shards`].
    pub(crate) fn controller(&self) -> Option<Rc<ControllerDriver>> {
        self.shards()?;
        self.process.controller.borrow().upgrade()?.driver()
    }

    /// Crashes the process if it is running.
    pub(crate) fn crash(&self, crash: Crash) {
        self.simulation.crash(&self.node, crash);
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.process.ready.load(Ordering::Relaxed)
    }

    /// Returns whether a real process would have exited because of a hung shard.
    pub(crate) fn wants_exit(&self) -> bool {
        self.process.hung.load(Ordering::Relaxed)
    }

    /// Waits until the broker serves its partitions.
    pub(crate) fn wait_ready(&self) -> Result<(), LifecycleError> {
        let reached = self
            .simulation
            .run_until(START_TIMEOUT, || self.is_ready() || !self.node.is_running());
        match (reached, self.failure()) {
            (_, Some(failure)) => Err(LifecycleError::DoesNotStart(failure)),
            (Err(reason), None) => Err(LifecycleError::DoesNotStart(reason.to_string())),
            (Ok(()), None) => Ok(()),
        }
    }

    pub(crate) fn request_stop(&self) {
        self.node.signal(Signal::Terminate);
    }

    /// Waits until the broker has shut down cleanly.
    pub(crate) fn wait_stopped(&self) -> Result<(), LifecycleError> {
        let reached = self
            .simulation
            .run_until(STOP_TIMEOUT, || !self.node.is_running());
        match (reached, self.failure()) {
            (_, Some(failure)) => Err(LifecycleError::StopFailed(failure)),
            (Err(_), None) => Err(LifecycleError::DoesNotStop),
            (Ok(()), None) => Ok(()),
        }
    }

    /// Returns the error with which the process failed, if any.
    pub(crate) fn failure(&self) -> Option<String> {
        let failure = self.process.plan.failure.lock();
        let failure = failure.unwrap_or_else(PoisonError::into_inner);
        let failure = failure.as_ref()?;
        let mut text = failure.to_string();
        let mut cause = std::error::Error::source(failure);
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        Some(text)
    }
}

impl Process {
    fn new(config: &Arc<NodeConfig>, cluster: Option<Arc<ClusterSettings>>) -> Self {
        let ready = Arc::new(AtomicBool::new(false));
        let is_ready = Arc::clone(&ready);
        let hung = Arc::new(AtomicBool::new(false));
        let is_hung = Arc::clone(&hung);
        let announce = move |milestone| {
            is_hung.fetch_or(
                matches!(milestone, Milestone::Hung { .. }),
                Ordering::Relaxed,
            );
            if milestone == Milestone::Ready {
                is_ready.store(true, Ordering::Relaxed);
            }
        };
        let plan = Plan {
            cluster,
            config: Arc::clone(config),
            listen: (config.listen.iter())
                .map(|it| ([0, 0, 0, 0], it.address.port()).into())
                .collect(),
            admin: None,
            announce: Box::new(announce),
            // The simulator does not use the console.
            console_files: &[],
            serve_console: Box::new(drop),
            heartbeat: None,
            failure: Mutex::default(),
            log_lines_lost: Arc::default(),
            audit_backlog: Arc::default(),
        };
        Self {
            plan: Arc::new(plan),
            ready,
            hung,
            shards: Rc::default(),
            controller: Rc::default(),
        }
    }

    /// Returns the function that runs each shard.
    fn main(
        &self,
        store: Option<Access>,
    ) -> impl Fn(ShardMesh) -> Pin<Box<dyn Future<Output = ()>>> + use<> {
        let (plan, started) = (Arc::clone(&self.plan), Rc::clone(&self.shards));
        let controller = Rc::clone(&self.controller);
        move |mesh| {
            let shard = Rc::new(Shard::new(mesh, Arc::clone(&plan.config)));
            if let Some(access) = &store {
                access.attach(&shard);
            }
            let local = Rc::default();
            if started.borrow().is_empty() {
                controller.replace(Rc::downgrade(&local));
            }
            started.borrow_mut().push(Rc::downgrade(&shard));
            run(shard, local, Arc::clone(&plan))
        }
    }

    fn check_when_idle(&self, node: &NodeHandle) {
        let shards = Rc::clone(&self.shards);
        node.on_idle(move || parked::check(&shards.borrow()));
    }
}

/// Creates the hosts of a cluster. They must exist first, because each node's configuration lists
/// all of their addresses.
pub(crate) fn hosts(simulation: &Simulation, count: i32) -> Vec<NodeHandle> {
    let idle = |_: Mesh<(), ()>| std::future::ready(());
    let spawn = |id: i32| simulation.spawn_node(&format!("broker {id}"), 1, idle);
    let hosts: Vec<NodeHandle> = (1..=count).map(spawn).collect();
    for host in &hosts {
        simulation.join(host);
    }
    hosts
}

fn with_cluster(config: NodeConfig) -> (Arc<NodeConfig>, Option<Arc<ClusterSettings>>) {
    let cluster = (!config.quorum_voters.is_empty()).then(|| {
        let settings = ClusterSettings::with_secret(&config, "of these nodes");
        Arc::new(settings.expect("a node of a cluster has an address"))
    });
    (Arc::new(config), cluster)
}

/// Draws a configuration with a small journal, little memory and few open files, so that rare
/// events happen often.
pub(crate) fn draw_config(directories: Directories, own: &[String], rng: &mut Rng) -> NodeConfig {
    let directories = directories.setting();
    let settings = [
        &*directories,
        "num.partitions=2",
        // Compact the offsets topic several times per run, and remove tombstones immediately.
        "log.roll.ms=300",
        "log.cleaner.backoff.ms=50",
        "log.cleaner.min.cleanable.ratio=0",
        "log.cleaner.delete.retention.ms=0",
        "transaction.state.log.num.partitions=2",
        "group.consumer.min.session.timeout.ms=600",
        "group.consumer.session.timeout.ms=600",
        "group.consumer.min.heartbeat.interval.ms=100",
        "group.consumer.heartbeat.interval.ms=100",
    ];
    let settings = settings.into_iter().chain(own.iter().map(String::as_str));
    let settings: Vec<&str> = settings.collect();
    let mut config = NodeConfig::parse("", &settings).expect("the settings are valid");
    config.journal_size_max = ByteCount::kib(rng.pick(&[1024, 2048, 8192]));
    config.tail_memory_max = ByteCount::kib(rng.pick(&[256, 1024, 8192]));
    config.segment_files_max = rng.pick(&[4, 16, 1024]);
    config.index_cache_max = ByteCount::kib(rng.pick(&[4, 64, 8192]));
    config.offsets_partitions = rng.pick(&[1, 2, 4]);
    config.group_session_min = Duration::from_millis(50);
    config.group_initial_delay = Duration::from_millis(rng.pick(&[0, 5, 20]));
    config.cluster_encrypts_records = Some(rng.pick(&[false, false, false, true]));
    config.disk_reserve = ByteCount::kib(256);
    // This draws from a copy, so that the seeds in `seeds.txt` keep their other choices.
    config.request_memory_max = ByteCount::kib(rng.clone().pick(&[256, 4096, 131_072]));
    config
}
