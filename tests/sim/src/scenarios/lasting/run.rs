//! Starts a cluster and its clients, injects the fault, and judges what the clients noticed.

use std::cell::RefCell;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use broker::shard::Shard;
use runtime::Mesh;
use runtime::sim::{Crash, DiskPlan, NodeHandle, Simulation};
use types::{ErrorCode, LeaderEpoch, Monotonic, NodeId, ShardId, TopicId};
use wire::messages::create_topics;

use super::client::{Client, Load, TOPIC, Trace};
use super::plan::{Fault, Plan};
use super::progress::{self, Bounds, CALM_PAUSE_MAX};
use crate::checkers::Violation;
use crate::harness::broker::{Broker, CLUSTER_PORT, PORT, draw_config, hosts};
use crate::harness::clients::admin::Admin;
use crate::harness::context::ClientContext;
use crate::history::Event;
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;
use crate::scenarios::node::script::{Directories, FIRST_DIRECTORY, slow_syncs};

/// The duration of the fault.
const FAULT_TIME: Duration = Duration::from_secs(16);

/// The longest pause that a client of the victim's partitions may see.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The time within which a node that cannot apply metadata must be fenced.
const FENCING_TIME_MAX: Duration = Duration::from_secs(8);

/// The time within which a slow disk must stop delaying clients.
const SLOW_DISK_TIME_MAX: Duration = Duration::from_secs(10);

/// The time after which the kernel ends a connection between nodes that are cut off.
const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest pause for the clients of a leader that is cut off only from its followers.
const DESERTED_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The longest pause of a client while all disks are slow, in syncs.
const SLOW_SYNCS_MAX: u32 = 4;

/// The time without progress after which a node with several directories fails new appends.
const STALL_MAX: Duration = Duration::from_secs(2);

/// The time for which an isolated leader may acknowledge records that are then lost.
const LOSS_TIME_MAX: Duration = Duration::from_secs(3);

/// The time within which a node with a hung shard must exit.
const EXIT_TIME_MAX: Duration = Duration::from_secs(30);

/// The timeout for all replicas to be in sync, at the start and after the fault.
const HEALING_TIMEOUT: Duration = Duration::from_secs(30);

/// The clients of one partition.
struct Clients {
    /// `None` for a partition that stays idle.
    load: Option<Load>,
    producer: Rc<RefCell<Trace>>,
    consumer: Rc<RefCell<Trace>>,
}

struct Run<'a> {
    simulation: &'a Simulation,
    plan: Plan,
    nodes: Vec<Broker<'a>>,
    context: Rc<ClientContext>,
    clients: Vec<Clients>,
    client_hosts: Vec<NodeHandle>,
    violations: Vec<Violation>,
    rng: Rng,
}

/// Executes a run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed);
    let plan = Plan::draw(&mut rng);
    let nodes = cluster(&simulation, &plan, &mut rng);
    // Clients do not bootstrap from a controller.
    let brokers = nodes.iter().take(plan.partitions.len() / 2);
    let brokers = brokers.map(|it| it.node.address(PORT)).collect();
    let mut run = Run {
        simulation: &simulation,
        plan,
        nodes,
        context: Rc::new(ClientContext::for_cluster(brokers)),
        clients: Vec::new(),
        client_hosts: Vec::new(),
        violations: Vec::new(),
        rng,
    };
    (run.context).record_event(Event::Action(format!("{:?}", run.plan)));
    if let Err(what) = run.execute() {
        run.violate("healing", &what);
    }
    let history = run.context.take_history();
    if verbosity == Verbosity::History {
        history.print();
    }
    let mut outcome = Outcome::from_history(&history, simulation.trace_hash(), simulation.now());
    outcome.violations.append(&mut run.violations);
    let count = |trace: &RefCell<Trace>| u64::try_from(trace.borrow().records.len()).unwrap_or(0);
    outcome.tally.acknowledged = run.clients.iter().map(|it| count(&it.producer)).sum();
    outcome.tally.read = run.clients.iter().map(|it| count(&it.consumer)).sum();
    for host in run.nodes.iter().map(|it| &it.node).chain(&run.client_hosts) {
        simulation.crash(host, Crash::Process);
    }
    outcome
}

/// Creates the nodes, with the default session timeout.
fn cluster<'a>(simulation: &'a Simulation, plan: &Plan, rng: &mut Rng) -> Vec<Broker<'a>> {
    let hosts = hosts(simulation, id(plan.nodes - 1));
    let voter = |&it: &usize| format!("{}@{}", id(it), hosts[it].address(CLUSTER_PORT));
    let voters = plan.voters.iter().map(voter).collect::<Vec<_>>().join(",");
    let member = |(index, host): (usize, &NodeHandle)| {
        let own = [
            format!("node.id={}", id(index)),
            format!("advertised={}", host.address(PORT)),
            format!("cluster.listen={}", host.address(CLUSTER_PORT)),
            format!("quorum.voters={voters}"),
            "min.insync.replicas=2".to_owned(),
        ];
        let config = draw_config(plan.directories, &own, rng);
        Broker::member(simulation, host.clone(), config)
    };
    hosts.iter().enumerate().map(member).collect()
}

fn id(index: usize) -> i32 {
    i32::try_from(index + 1).expect("there are few nodes")
}

impl Run<'_> {
    fn execute(&mut self) -> Result<(), String> {
        for node in &mut self.nodes {
            node.start(self.plan.shards);
        }
        self.heal()?;
        let topic = self.create_topic()?;
        self.heal()?;
        self.start_clients(topic);
        let quiet_ms = self.rng.between(1_000, 2_000);
        self.simulation.run_for(Duration::from_millis(quiet_ms));

        let (epochs, start) = (self.leader_epochs(), self.simulation.now());
        self.inject();
        self.simulation.run_for(DEAD_PEER_TIMEOUT);
        if let Fault::CutFromFollowers { .. } = self.plan.fault {
            let victim = &self.nodes[self.plan.victim].node;
            (self.cut_off()).for_each(|it| self.simulation.expire_link(victim, it));
        }
        (self.simulation).run_for(FENCING_TIME_MAX.saturating_sub(DEAD_PEER_TIMEOUT));
        self.check_fencing();
        let rest = FAULT_TIME.saturating_sub(FENCING_TIME_MAX);
        self.simulation.run_for(rest);
        let during = start..self.simulation.now();
        self.check_progress(&during);
        self.check_report();
        self.lift();
        self.heal()?;

        self.context.finish();
        self.simulation.run_for(Duration::from_secs(3));
        self.check_records(&during);
        if self.plan.fault.is_false_alarm() && self.leader_epochs() != epochs {
            self.violate("false alarm", "a leader has moved");
        }
        Ok(())
    }

    fn violate(&mut self, checker: &'static str, what: &str) {
        let (fault, node) = (self.plan.fault, id(self.plan.victim));
        let what = format!("{what} ({fault:?} on node {node})");
        self.violations.push(Violation { checker, what });
    }

    /// Returns shard 0 of a node other than the victim.
    fn witness(&self) -> Option<Rc<Shard>> {
        let witness = usize::from(self.plan.victim == 0);
        self.nodes[witness].shards()?.into_iter().next()
    }

    fn leader_epochs(&self) -> Vec<LeaderEpoch> {
        let witness = self.witness().expect("the witness has no fault");
        let image = witness.image();
        let topic = image.topic_named(TOPIC).into_iter();
        let partitions = topic.flat_map(|it| &it.partitions);
        partitions.map(|it| it.leader_epoch).collect()
    }

    /// Waits until every node knows that all brokers are active and all replicas are in sync.
    fn heal(&self) -> Result<(), String> {
        let is_healthy = |node: &Broker<'_>| {
            node.shards().is_some_and(|shards| {
                let image = shards[0].image();
                let mut partitions = image.topics().flat_map(|it| &it.partitions);
                image.brokers().filter(|(_, it)| it.is_active()).count() == self.nodes.len()
                    && partitions.all(|it| it.isr().count() == it.replicas.len())
            })
        };
        let deadline = self.simulation.now().after(HEALING_TIMEOUT);
        while self.simulation.now() < deadline {
            self.simulation.run_for(Duration::from_millis(100));
            if self.nodes.iter().all(is_healthy) {
                return Ok(());
            }
        }
        let failure = self.nodes.iter().find_map(Broker::failure);
        Err(failure.unwrap_or_else(|| "the cluster does not become healthy".to_owned()))
    }

    fn create_topic(&mut self) -> Result<TopicId, String> {
        let assign = |(nodes, partition_index): (&Vec<usize>, i32)| create_topics::Assignment {
            partition_index,
            broker_ids: nodes.iter().copied().map(id).collect(),
        };
        let request = create_topics::Request {
            topics: vec![create_topics::Topic {
                name: TOPIC.to_owned(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: self.plan.partitions.iter().zip(0..).map(assign).collect(),
                configs: vec![create_topics::Config {
                    name: "segment.ms".to_owned(),
                    value: Some(self.rng.pick(&["5000", "3600000"]).to_owned()),
                }],
            }],
            timeout_ms: 5_000,
            validate_only: false,
        };
        let mut admin = Admin::new(&self.context, self.rng.fork());
        (self.simulation).block_on(Box::pin(admin.call(&request)));
        self.simulation.run_for(Duration::from_millis(200));
        let topic = self
            .witness()
            .and_then(|it| Some(it.image().topic_named(TOPIC)?.id));
        topic.ok_or_else(|| "the topic cannot be created".to_owned())
    }

    fn start_clients(&mut self, topic: TopicId) {
        let is_outage = matches!(self.plan.fault, Fault::ControllerOutage { .. });
        let is_capped = matches!(self.plan.fault, Fault::AllDisksCapped(_));
        for (_, partition) in self.plan.partitions.clone().iter().zip(0..) {
            let load = Load {
                acks: self.rng.pick(&[-1, -1, 1]),
                record_size: if is_capped { 60_000 } else { 100 },
            };
            let clients = Clients {
                load: (!is_outage || partition % 2 == 0).then_some(load),
                producer: Rc::default(),
                consumer: Rc::default(),
            };
            if let Some(load) = clients.load {
                let run = move |client: Client| client.produce(load);
                self.spawn_client((topic, partition), &clients.producer, run);
            }
            self.spawn_client((topic, partition), &clients.consumer, Client::consume);
            self.clients.push(clients);
        }
    }

    fn spawn_client<F: Future<Output = ()> + 'static>(
        &mut self,
        (topic, partition): (TopicId, i32),
        trace: &Rc<RefCell<Trace>>,
        run: impl Fn(Client) -> F + 'static,
    ) {
        let (context, trace, rng) = (Rc::clone(&self.context), Rc::clone(trace), self.rng.fork());
        let main = move |_: Mesh<(), ()>| {
            run(Client {
                context: Rc::clone(&context),
                trace: Rc::clone(&trace),
                topic,
                partition,
                rng: rng.clone(),
            })
        };
        let name = format!("client {}", self.client_hosts.len());
        (self.client_hosts).push(self.simulation.spawn_node(&name, 1, main));
    }

    /// Returns the nodes that a cut separates from the victim.
    fn cut_off(&self) -> impl Iterator<Item = &NodeHandle> {
        let spares_voters = matches!(self.plan.fault, Fault::CutFromFollowers { .. });
        let others = (0..self.nodes.len()).filter(|&it| it != self.plan.victim);
        let cut_off = others.filter(move |it| !(spares_voters && self.plan.voters.contains(it)));
        cut_off.map(|it| &self.nodes[it].node)
    }

    fn inject(&self) {
        let victim = &self.nodes[self.plan.victim].node;
        let all = || self.nodes.iter().map(|it| &it.node);
        match self.plan.fault {
            Fault::HungDirectory(path) => victim.hang_directory(Path::new(path)),
            Fault::SlowDirectory(path, time) => victim.set_disk(slow_syncs(path, time)),
            Fault::HungShard(shard) => self.simulation.pause_shard(victim, ShardId(shard)),
            Fault::BlockedPort => self.simulation.block_port(victim, CLUSTER_PORT),
            Fault::Cut { out, back } | Fault::CutFromFollowers { out, back } => {
                for other in self.cut_off() {
                    if out {
                        self.simulation.cut_link(victim, other);
                    }
                    if back {
                        self.simulation.cut_link(other, victim);
                    }
                }
            }
            Fault::AllDisksSlow(time) => all().for_each(|it| it.set_disk(slow_syncs("/", time))),
            Fault::AllDisksCapped(rate) => {
                let capped = DiskPlan {
                    bandwidth: Some(rate),
                    ..DiskPlan::default()
                };
                all().for_each(|it| it.set_disk(capped.clone()));
            }
            Fault::ControllerOutage {
                is_disk_hung: false,
            } => self.simulation.pause(victim),
            Fault::ControllerOutage { is_disk_hung: true } => {
                victim.hang_directory(Path::new("/"));
                // The controller notices its disk only when it has something to write.
                let (context, rng) = (Rc::clone(&self.context), self.rng.clone());
                let mut admin = Admin::new(&context, rng);
                let create = Box::pin(admin.create_topic("later", 1, &[]));
                let create = runtime::timeout(Duration::from_millis(100), create);
                let _timed_out = self.simulation.block_on(create);
            }
        }
    }

    fn lift(&mut self) {
        let victim = self.nodes[self.plan.victim].node.clone();
        if matches!(self.plan.fault, Fault::HungShard(_)) && self.rng.percent(30) {
            (self.simulation).run_for(EXIT_TIME_MAX.saturating_sub(FAULT_TIME));
            if !self.nodes[self.plan.victim].wants_exit() {
                self.violate("progress", "the node does not exit");
            }
            self.nodes[self.plan.victim].crash(Crash::Process);
            self.nodes[self.plan.victim].start(self.plan.shards);
        }
        if self.nodes.iter().any(Broker::wants_exit) {
            self.violate("false alarm", "a node exits");
        }
        victim.resume_directory(Path::new(match self.plan.fault {
            Fault::HungDirectory(path) => path,
            _ => "/",
        }));
        self.simulation.resume(&victim);
        self.simulation.unblock_port(&victim, CLUSTER_PORT);
        for other in self.nodes.iter().map(|it| &it.node) {
            other.set_disk(DiskPlan::default());
            self.simulation.restore_link(&victim, other);
            self.simulation.restore_link(other, &victim);
        }
    }

    /// Returns what the clients of a partition may notice, or `None` if all disks are saturated.
    fn bounds(&self, nodes: &[usize]) -> Option<Bounds> {
        let (pause_max, calm_after) = match self.plan.fault {
            Fault::AllDisksCapped(_) => return None,
            Fault::AllDisksSlow(time) => (PAUSE_MAX.max(time * SLOW_SYNCS_MAX), FAULT_TIME),
            Fault::CutFromFollowers { .. } => (DESERTED_PAUSE_MAX, DESERTED_PAUSE_MAX),
            _ if !nodes.contains(&self.plan.victim) => (CALM_PAUSE_MAX, Duration::ZERO),
            Fault::SlowDirectory(..) => (PAUSE_MAX, SLOW_DISK_TIME_MAX),
            _ => (PAUSE_MAX, PAUSE_MAX),
        };
        Some(Bounds {
            pause_max,
            calm_after,
        })
    }

    fn check_progress(&mut self, during: &Range<Monotonic>) {
        let mut found = Vec::new();
        for (index, (clients, nodes)) in self.clients.iter().zip(&self.plan.partitions).enumerate()
        {
            let is_spared = self.plan.fault.is_false_alarm() || !nodes.contains(&self.plan.victim);
            for (name, trace) in [
                ("producer", &clients.producer),
                ("consumer", &clients.consumer),
            ] {
                let trace = trace.borrow();
                let bounds = self.bounds(nodes).filter(|_| clients.load.is_some());
                let paused = bounds.and_then(|it| progress::check(&trace.successes, during, it));
                let mut failures = trace.failures.iter();
                let failure =
                    failures.find(|(at, code)| during.contains(at) && !self.excuses(*code));
                let failed = failure
                    .filter(|_| is_spared)
                    .map(|(_, code)| format!("got error {code}"));
                let what = paused.or(failed);
                found.extend(what.map(|it| format!("the {name} of partition {index} {it}")));
            }
        }
        for what in found.iter().take(3) {
            self.violate("progress", what);
        }
    }

    /// Returns whether a client of a spared partition may get an error. With several directories, a
    /// request does not wait for one that has made no progress for seconds, even if all are like that.
    fn excuses(&self, code: i16) -> bool {
        matches!(self.plan.fault, Fault::AllDisksSlow(time) if time > STALL_MAX)
            && self.plan.directories == Directories::Two
            && code == ErrorCode::KafkaStorageError.code()
    }

    /// Checks that a victim that cannot apply metadata has lost its lease. Its present clients may
    /// have left anyway, but it would still be given new partitions.
    fn check_fencing(&mut self) {
        let applies_metadata = match self.plan.fault {
            Fault::HungDirectory(path) => !FIRST_DIRECTORY.starts_with(path),
            Fault::HungShard(_) | Fault::BlockedPort => false,
            _ => true,
        };
        let victim = NodeId(id(self.plan.victim));
        let is_fenced = self.witness().is_some_and(|shard| {
            let image = shard.image();
            image.broker(victim).is_some_and(|it| it.is_fenced)
        });
        if !applies_metadata && !is_fenced {
            self.violate("progress", "the node keeps its lease");
        }
    }

    /// Checks that the other nodes name the victim with the right cause, and no healthy node.
    fn check_report(&mut self) {
        let causes = self.plan.fault.causes();
        let faults = self
            .witness()
            .map(|it| it.node_faults())
            .unwrap_or_default();
        let is_right = match &faults[..] {
            [only] => only.node_id == id(self.plan.victim) && causes.contains(&&*only.cause),
            _ => false,
        };
        if !is_right && !causes.is_empty() {
            self.violate("report", &format!("the known faults are {faults:?}"));
        }
    }

    /// Checks that the consumers have every acknowledged record. With `acks=1`, those of the first
    /// moments of the fault are exempt, and those that a leader has when it hands over.
    fn check_records(&mut self, during: &Range<Monotonic>) {
        let loss_time = match self.plan.fault {
            Fault::SlowDirectory(..) => SLOW_DISK_TIME_MAX,
            Fault::CutFromFollowers { .. } => DESERTED_PAUSE_MAX,
            _ => LOSS_TIME_MAX,
        };
        let is_exempt = |at: Monotonic| at < during.start.after(loss_time);
        let lost = self
            .clients
            .iter()
            .enumerate()
            .find_map(|(index, clients)| {
                let acks = clients.load?.acks;
                let (written, read) = (clients.producer.borrow(), clients.consumer.borrow());
                let (offset, _) = written.records.iter().find(|(offset, (number, at))| {
                    let is_read = read.records.get(*offset).is_some_and(|it| it.0 == *number);
                    !is_read && (acks != 1 || !is_exempt(*at))
                })?;
                Some(format!("offset {offset} of partition {index} is lost"))
            });
        if let Some(what) = lost {
            self.violate("acknowledged", &what);
        }
    }
}
