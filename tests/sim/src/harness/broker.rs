//! One node under test: the real broker on a simulated machine.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use broker::controller::{ControllerDriver, LocalController};
use broker::node::{Loggers, Milestone, Plan, run};
use broker::partition::Partition;
use broker::rpc::ClusterSettings;
use broker::shard::{Shard, ShardMesh};
use config::NodeConfig;
use runtime::Signal;
use runtime::sim::{Crash, NodeHandle, Simulation};
use types::TopicPartition;
use wire::cluster::{RELAY_VERSION, VERSION_MAX};

use super::bucket::Access;
use super::parked;
use crate::checkers::Violation;
use crate::rng::Rng;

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

impl From<LifecycleError> for Violation {
    fn from(error: LifecycleError) -> Self {
        Self {
            checker: "progress",
            what: error.to_string(),
        }
    }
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

pub(crate) struct Broker {
    simulation: Rc<Simulation>,
    pub(crate) host: NodeHandle,
    /// The port on which the node's configuration lets it listen for other nodes.
    pub(crate) cluster_port: Cell<u16>,
    /// The object store of the next process.
    pub(crate) store: RefCell<Option<Access>>,
    /// The number of active faults that may make the process exit with an error.
    pub(super) excuses: Cell<u32>,
    /// The errors of the clock in this process and in the next one, in milliseconds.
    pub(super) clock_errors: Cell<[i64; 2]>,
    /// If set, each process draws whether it speaks only the protocol of release 0.6.0.
    pub(super) versions: RefCell<Option<Rng>>,
    config: RefCell<Option<Arc<NodeConfig>>>,
    /// The latest process, which may have ended.
    process: RefCell<Option<Process>>,
    is_started: Cell<bool>,
}

impl Broker {
    /// Creates a node on a host, without a configuration and without starting it.
    pub(super) fn new(simulation: &Rc<Simulation>, host: NodeHandle) -> Self {
        Self {
            simulation: Rc::clone(simulation),
            host,
            cluster_port: Cell::new(CLUSTER_PORT),
            store: RefCell::default(),
            excuses: Cell::new(0),
            clock_errors: Cell::default(),
            versions: RefCell::default(),
            config: RefCell::default(),
            process: RefCell::default(),
            is_started: Cell::new(false),
        }
    }

    /// Sets the configuration for the next start.
    pub(crate) fn configure(&self, config: NodeConfig) {
        self.config.replace(Some(Arc::new(config)));
    }

    pub(crate) fn config(&self) -> Arc<NodeConfig> {
        let config = self.config.borrow().clone();
        config.expect("the scenario has configured the node")
    }

    /// Starts a new process. Panics if one is running.
    pub(crate) fn start(&self, shards: u16) {
        let config = self.config();
        let cluster = (!config.quorum_voters.is_empty()).then(|| {
            let settings = ClusterSettings::with_secret(&config, "of these nodes");
            let mut settings = settings.expect("a node of a cluster has an address");
            if let Some(rng) = &mut *self.versions.borrow_mut() {
                settings.version_max = rng.pick(&[RELAY_VERSION - 1, VERSION_MAX]);
                tracing::info!(
                    "node {} speaks version {}",
                    config.node_id,
                    settings.version_max
                );
            }
            Arc::new(settings)
        });
        let [current, next] = self.clock_errors.get();
        self.clock_errors.set([next, 0]);
        self.host.step_wall_clock(next - current);
        let process = Process::new(&config, cluster);
        self.host.set_shards(shards);
        let main = process.main(self.store.borrow().clone());
        self.simulation.restart(&self.host, main);
        process.check_when_idle(&self.host);
        self.process.replace(Some(process));
        self.is_started.set(true);
    }

    /// Returns whether the node was started, and has been neither stopped nor crashed since. It may
    /// have exited on its own.
    pub(crate) fn is_started(&self) -> bool {
        self.is_started.get()
    }

    /// Accepts that the process exits on its own, and that the node then stays down.
    pub(crate) fn leave_down(&self) {
        self.is_started.set(false);
    }

    /// Returns the number of voters that the node's configuration lists.
    pub(super) fn voter_count(&self) -> usize {
        (self.config.borrow().as_ref()).map_or(0, |it| it.quorum_voters.len())
    }

    /// Returns whether a fault is active that may make the process exit with an error.
    pub(crate) fn may_fail(&self) -> bool {
        self.excuses.get() > 0
    }

    /// Returns the shards of the current process in order, or `None` unless it is running and
    /// ready.
    pub(crate) fn shards(&self) -> Option<Vec<Rc<Shard>>> {
        if !self.host.is_running() || !self.is_ready() {
            return None;
        }
        self.inspect(|it| it.shards.borrow().iter().map(Weak::upgrade).collect())
    }

    /// Returns the number of shards of the latest process.
    pub(super) fn shard_count(&self) -> usize {
        self.inspect(|it| it.shards.borrow().len())
    }

    /// Returns the controller under the same conditions as [`Self::shards`].
    pub(crate) fn controller(&self) -> Option<Rc<ControllerDriver>> {
        self.shards()?;
        self.inspect(|it| it.controller.borrow().upgrade())?
            .driver()
    }

    /// Crashes the process if it is running.
    pub(super) fn crash(&self, crash: Crash) {
        self.is_started.set(false);
        self.simulation.crash(&self.host, crash);
    }

    /// Returns whether the latest process has ever been ready.
    pub(crate) fn is_ready(&self) -> bool {
        self.inspect(|it| it.ready.load(Ordering::Relaxed))
    }

    /// Returns whether a real process would have exited because of a hung shard.
    pub(crate) fn wants_exit(&self) -> bool {
        self.inspect(|it| it.hung.load(Ordering::Relaxed))
    }

    /// Waits until the broker serves its partitions.
    pub(crate) fn wait_ready(&self) -> Result<(), LifecycleError> {
        let reached = self
            .simulation
            .run_until(START_TIMEOUT, || self.is_ready() || !self.host.is_running());
        match (reached, self.failure()) {
            (_, Some(failure)) => Err(LifecycleError::DoesNotStart(failure)),
            (Err(reason), None) => Err(LifecycleError::DoesNotStart(reason.to_string())),
            (Ok(()), None) => Ok(()),
        }
    }

    pub(crate) fn request_stop(&self) {
        self.is_started.set(false);
        self.host.signal(Signal::Terminate);
    }

    /// Waits until the broker has shut down cleanly.
    pub(crate) fn wait_stopped(&self) -> Result<(), LifecycleError> {
        let reached = self
            .simulation
            .run_until(STOP_TIMEOUT, || !self.host.is_running());
        match (reached, self.failure()) {
            (_, Some(failure)) => Err(LifecycleError::StopFailed(failure)),
            (Err(_), None) => Err(LifecycleError::DoesNotStop),
            (Ok(()), None) => Ok(()),
        }
    }

    /// Returns the error with which the latest process failed, if any.
    pub(crate) fn failure(&self) -> Option<String> {
        self.inspect(|process| {
            let failure = process.plan.failure.lock();
            let failure = failure.unwrap_or_else(PoisonError::into_inner);
            let failure = failure.as_ref()?;
            let mut text = failure.to_string();
            let mut cause = std::error::Error::source(failure);
            while let Some(error) = cause {
                text = format!("{text}: {error}");
                cause = error.source();
            }
            Some(text)
        })
    }

    /// Looks at the latest process, and returns the default if there has been none.
    fn inspect<T: Default>(&self, look: impl FnOnce(&Process) -> T) -> T {
        self.process.borrow().as_ref().map_or_default(look)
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
            loggers: Arc::new(Loggers::new(config.log_level, drop)),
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

/// Finds a partition from outside its node. `Shard::partition` would create one that the shard has
/// not reached yet, which needs the node's runtime.
pub(crate) fn created_partition(shard: &Shard, id: TopicPartition) -> Option<Rc<Partition>> {
    shard.partitions().into_iter().find(|it| it.id() == id)
}
