//! A cluster run: three or five real brokers under injected faults, and clients of one partition.
//!
//! ```text
//!   leader tracker ── polls all brokers for the leader ──► the address that clients connect to
//!   producers, consumers ──► the leader ──► its followers
//! ```
//!
//! At the end all faults are lifted, and the partition is audited under two successive leaders.
//! Last, a follower of the now idle partition loses a response, and must still catch up.
//!
//! One seed in eight is a run of [`lasting`] instead.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, DiskPlan, NetworkPlan, NodeHandle, Simulation};
use runtime::{Mesh, Queue, TaskGroup};
use types::{ByteCount, ShardId, TopicId};

use super::clients::{self as cluster_clients, TOPIC, View};
use crate::harness::broker::{Broker, CLUSTER_PORT, LifecycleError, PORT};
use crate::harness::clients::admin::Admin;
use crate::harness::clients::audit::audit;
use crate::harness::clients::committer;
use crate::harness::clients::consumer::Consumer;
use crate::harness::clients::group::Group;
use crate::harness::clients::producer::Producer;
use crate::harness::clients::topic::Topic;
use crate::harness::context::ClientContext;
use crate::harness::damage::{self as disk_damage, DiskDamage};
use crate::history::{Durability, Event, Fault};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;
use crate::scenarios::lasting;
use crate::scenarios::node::script::InjectedFault;
use crate::scenarios::transactions::Workload;

/// The timeout for forming the cluster.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// The timeout for all replicas to rejoin the ISR once every node is running.
const HEALING_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for clients to finish their pending work, and for each audit.
const FINISH_TIMEOUT: Duration = Duration::from_mins(2);

/// The reason why a run could not be completed.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error("node {0}: {1}")]
    LifecycleError(usize, LifecycleError),
    #[error("the cluster did not heal: {0} brokers are active and {1} replicas are in sync")]
    DoesNotHeal(usize, usize),
    #[error("clients do not finish in a healthy cluster")]
    ClientsDoNotFinish,
    #[error("the audit does not finish in a healthy cluster")]
    AuditDoesNotFinish,
    #[error("the topic cannot be created")]
    NoTopic,
    #[error("the partition cannot be reassigned in a healthy cluster")]
    ReassignmentFailed,
    #[error("node {0} does not learn its idle leader's offsets after it has lost a response")]
    StaleFollower(usize),
}

/// A fault that the driver injects.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A node is killed or loses power.
    Crash { node: usize, crash: Crash },
    /// All nodes lose power.
    Blackout,
    /// One node loses power, and all others are killed before it has caught up.
    CrashDuringCatchUp { node: usize },
    /// A node is killed, and its disk is damaged before it restarts.
    DamageDisk { node: usize, damage: DiskDamage },
    /// A node shuts down cleanly.
    Stop { node: usize },
    /// A node's connections are reset.
    Reset { node: usize },
    /// A node's disk is slow or full, or the network resets connections, for a while.
    Degrade { node: usize },
    /// A node is partitioned from some of the others. Clients can still reach every node.
    Partition { node: usize, direction: Direction },
    /// A node freezes, and later resumes as if no time had passed.
    Pause { node: usize },
    /// A part of a node stops for a while, and the rest keeps running.
    Hang { node: usize, part: Part },
    /// A node's wall clock jumps.
    Jump { node: usize, by_ms: i64 },
}

#[derive(Clone, Copy, Debug)]
enum Part {
    Disk,
    Shard(ShardId),
    ClusterPort,
}

/// The direction of the traffic that a network partition blocks.
#[derive(Clone, Copy, Debug)]
enum Direction {
    Out,
    In,
    Both,
}

struct Driver<'a> {
    simulation: &'a Simulation,
    nodes: Vec<Broker<'a>>,
    context: Rc<ClientContext>,
    view: Rc<View>,
    rng: Rng,
    /// Whether the topic has `durability=os`. Only one node at a time loses power in that case, so
    /// acknowledged records must still survive.
    is_durability_os: bool,
    /// The host of the client that tracks the leader.
    tracker: Option<NodeHandle>,
    /// The host of the client that reassigns the partition, in runs that have one.
    reassigner: Option<NodeHandle>,
    topic: TopicId,
    /// Whether a disk may still lose synced data. This requires two replicas of every record, and
    /// happens once per run.
    may_damage: bool,
    transactions: Option<Workload>,
}

/// Executes a cluster run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    if seed % 8 == 2 {
        return lasting::run(seed, verbosity);
    }
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed);
    let count = rng.pick(&[3, 3, 3, 5]);
    let nodes = Broker::cluster(&simulation, count, &mut rng);
    let brokers = nodes.iter().map(|it| it.node.address(PORT)).collect();
    let context = Rc::new(ClientContext::for_cluster(brokers));
    let is_durability_os = rng.percent(25);
    let mut driver = Driver {
        simulation: &simulation,
        nodes,
        context: Rc::clone(&context),
        view: Rc::default(),
        rng,
        is_durability_os,
        tracker: None,
        reassigner: None,
        topic: TopicId::ZERO,
        may_damage: !is_durability_os,
        transactions: Workload::draw(&context, seed, 2),
    };
    if let Err(error) = driver.run() {
        context.unexpected(error.to_string());
    }
    let history = context.take_history();
    if verbosity == Verbosity::History {
        history.print();
    }
    let outcome = Outcome::from_history(&history, simulation.trace_hash(), simulation.now());
    driver.end();
    outcome
}

impl Driver<'_> {
    fn run(&mut self) -> Result<(), RunError> {
        self.context.record_event(Event::ClusterBegan);
        self.start_tracker();
        for node in 0..self.nodes.len() {
            self.start(node);
        }
        let view = Rc::clone(&self.view);
        let have_all_joined = || view.brokers.get() == self.nodes.len();
        let reached = self.simulation.run_until(START_TIMEOUT, have_all_joined);
        reached.map_err(|_| self.unhealthy())?;
        self.start_clients()?;
        if !self.is_durability_os && self.rng.percent(35) {
            self.start_reassigner();
        }
        for _ in 0..self.rng.between(2, 8) {
            let quiet_us = self.rng.between(1_000, 800_000);
            self.simulation.run_for(Duration::from_micros(quiet_us));
            let step = self.draw();
            self.context
                .record_event(Event::Action(format!("{step:?}")));
            self.take(step)?;
        }
        self.conclude()
    }

    fn start_tracker(&mut self) {
        let (context, view) = (Rc::clone(&self.context), Rc::clone(&self.view));
        let rng = self.rng.fork();
        let main = move |_: Mesh<(), ()>| {
            let (context, view) = (Rc::clone(&context), Rc::clone(&view));
            cluster_clients::track_leader(context, view, rng.clone())
        };
        self.tracker = Some(self.simulation.spawn_node("guide", 1, main));
    }

    fn start_reassigner(&mut self) {
        self.may_damage = self.rng.percent(50);
        let fewest = if self.may_damage { 2 } else { 1 };
        let (context, rng) = (Rc::clone(&self.context), self.rng.fork());
        let main = move |_: Mesh<(), ()>| {
            cluster_clients::reassign_forever(Rc::clone(&context), fewest, rng.clone())
        };
        self.reassigner = Some(self.simulation.spawn_node("mover", 1, main));
    }

    /// Stops the reassignments and restores a replica on every broker.
    fn stop_reassigning(&mut self) -> Result<(), RunError> {
        let Some(reassigner) = self.reassigner.take() else {
            return Ok(());
        };
        self.simulation.crash(&reassigner, Crash::Process);
        // Its last request may still be in flight.
        self.simulation.run_for(Duration::from_secs(2));
        let restore = cluster_clients::restore_replicas(Admin::new(&self.context, self.rng.fork()));
        let restored = runtime::timeout(HEALING_TIMEOUT, Box::pin(restore));
        self.simulation
            .block_on(restored)
            .map_err(|_| RunError::ReassignmentFailed)
    }

    /// Kills every process, because one that is still running would keep the whole simulation in
    /// memory.
    fn end(&self) {
        for node in self
            .nodes
            .iter()
            .map(|it| &it.node)
            .chain(&self.tracker)
            .chain(&self.reassigner)
        {
            self.simulation.crash(node, Crash::Process);
        }
    }

    fn start_clients(&mut self) -> Result<(), RunError> {
        let mut admin = Admin::new(&self.context, self.rng.fork());
        let durability = if self.is_durability_os { "os" } else { "group" };
        let configs = [("segment.bytes", "1048576"), ("durability", durability)];
        let created = admin.create_topic(TOPIC, 1, &configs);
        let id = self.simulation.block_on(created).ok_or(RunError::NoTopic)?;
        self.topic = id;
        let durability = Durability::Group;
        self.context.record_event(Event::TopicCreated {
            topic: id,
            partitions: 1,
            durability,
        });
        let topic = Rc::new(Topic::new(TOPIC, id, 1, durability));
        for number in 0..self.rng.between(1, 3) {
            let (context, topic) = (Rc::clone(&self.context), Rc::clone(&topic));
            let rng = self.rng.fork();
            context.begin();
            let main = move |_: Mesh<(), ()>| {
                let producer = Producer::new(&context, &topic, rng.clone());
                let context = Rc::clone(&context);
                async move {
                    producer.run().await;
                    context.end();
                }
            };
            self.simulation
                .spawn_node(&format!("producer {number}"), 1, main);
        }
        let topic_of_group = Rc::clone(&topic);
        let (context, rng) = (Rc::clone(&self.context), self.rng.fork());
        context.begin();
        let main = move |_: Mesh<(), ()>| {
            let consumer = Consumer::new(&context, &topic, rng.clone());
            let context = Rc::clone(&context);
            async move {
                consumer.run().await;
                context.end();
            }
        };
        self.simulation.spawn_node("consumer", 1, main);
        self.start_group(&topic_of_group);
        if let Some(transactions) = &self.transactions {
            transactions.start(self.simulation);
        }
        Ok(())
    }

    /// Starts a group with three committers and one client that reads the committed offsets. With
    /// several committers, the others continue while one waits for a partitioned coordinator.
    fn start_group(&mut self, topic: &Rc<Topic>) {
        let rng = &mut self.rng;
        let group = (self.context).open_group(|number| Group::new(number, topic, rng));
        let committer_rngs = [(); 3].map(|()| self.rng.fork());
        let reader_rng = self.rng.fork();
        let context = Rc::clone(&self.context);
        context.begin();
        let main = move |_: Mesh<(), ()>| {
            let (context, group) = (Rc::clone(&context), Rc::clone(&group));
            let users = TaskGroup::new();
            for rng in committer_rngs.clone() {
                let committing = committer::run(Rc::clone(&context), Rc::clone(&group), rng);
                users.spawn(Queue::Latency, committing);
            }
            let reading = committer::read_offsets(Rc::clone(&context), group, reader_rng.clone());
            users.spawn(Queue::Latency, reading);
            async move {
                users.join_all().await;
                context.end();
            }
        };
        self.simulation.spawn_node("group", 1, main);
    }

    fn draw(&mut self) -> Step {
        let node = match self.view.leader.get() {
            // Favor the leader, whose faults are the most revealing.
            Some(leader) if self.rng.percent(50) => leader,
            _ => self.rng.index(self.nodes.len()),
        };
        match self.rng.between(1, 21) {
            20..=21 => {
                let shard = Part::Shard(ShardId(self.rng.pick(&[0, 1])));
                let part = self.rng.pick(&[Part::Disk, shard, Part::ClusterPort]);
                Step::Hang { node, part }
            }
            17..=19 if std::mem::take(&mut self.may_damage) => Step::DamageDisk {
                node,
                damage: self
                    .rng
                    .pick(&[DiskDamage::Replaced, DiskDamage::Corrupted]),
            },
            11..=13 => Step::Partition {
                node,
                direction: self
                    .rng
                    .pick(&[Direction::Out, Direction::In, Direction::Both]),
            },
            14..=15 => Step::Pause { node },
            16 => Step::Jump {
                node,
                by_ms: self.rng.pick(&[-60_000, -1_000, 1_000, 60_000]),
            },
            4..=6 if self.is_durability_os => Step::CrashDuringCatchUp { node },
            1..=3 => Step::Crash {
                node,
                crash: Crash::Process,
            },
            4..=5 => Step::Crash {
                node,
                crash: Crash::Power,
            },
            6 => Step::Blackout,
            7 => Step::Stop { node },
            8 => Step::Reset { node },
            _ => Step::Degrade { node },
        }
    }

    fn take(&mut self, step: Step) -> Result<(), RunError> {
        match step {
            Step::Crash { node, crash } => {
                self.context.record_event(Event::Failed(match crash {
                    Crash::Process => Fault::Kill,
                    Crash::Power => Fault::PowerFailure,
                }));
                self.nodes[node].crash(crash);
                self.wait(1_500);
                self.start(node);
            }
            Step::Blackout => {
                self.context
                    .record_event(Event::Failed(Fault::PowerFailure));
                for node in &self.nodes {
                    node.crash(Crash::Power);
                }
                for node in 0..self.nodes.len() {
                    self.wait(100);
                    self.start(node);
                }
            }
            Step::CrashDuringCatchUp { node } => {
                self.heal()?;
                self.context.record_event(Event::Failed(Fault::Kill));
                self.nodes[node].crash(Crash::Power);
                self.start(node);
                self.wait(30);
                let others = (0..self.nodes.len()).filter(|&it| it != node);
                let others: Vec<usize> = others.collect();
                for &other in &others {
                    self.nodes[other].crash(Crash::Process);
                }
                for other in others {
                    self.wait(800);
                    self.start(other);
                }
                self.heal()?;
            }
            Step::DamageDisk { node, damage } => self.damage_disk(node, damage)?,
            Step::Stop { node } => {
                self.nodes[node].request_stop();
                let stopped = self.nodes[node].wait_stopped();
                stopped.map_err(|error| RunError::LifecycleError(node, error))?;
                self.wait(500);
                self.start(node);
            }
            Step::Reset { node } => {
                self.simulation.reset_connections(&self.nodes[node].node);
            }
            Step::Degrade { node } => self.degrade(node),
            Step::Partition { node, direction } => self.partition(node, direction),
            Step::Pause { node } => {
                let node = self.nodes[node].node.clone();
                self.simulation.pause(&node);
                self.wait(2_000);
                self.simulation.resume(&node);
            }
            Step::Hang { node, part } => self.hang(node, part),
            Step::Jump { node, by_ms } => self.nodes[node].node.step_wall_clock(by_ms),
        }
        Ok(())
    }

    fn damage_disk(&mut self, node: usize, damage: DiskDamage) -> Result<(), RunError> {
        // A new cluster has a single voter until its first node is ready.
        let ready = self.nodes[node].wait_ready();
        ready.map_err(|error| RunError::LifecycleError(node, error))?;
        self.context.record_event(Event::Failed(Fault::Kill));
        self.context.has_damage.set(damage == DiskDamage::Corrupted);
        self.nodes[node].crash(Crash::Process);
        let (topic, rng) = (self.topic, self.rng.fork());
        let main = move |_: Mesh<(), ()>| {
            let damaged = disk_damage::apply(damage, topic, rng.clone());
            async { damaged.await.expect("the disk works") }
        };
        let host = &self.nodes[node].node;
        host.set_shards(1);
        self.simulation.restart(host, main);
        self.simulation.join(host);
        self.wait(500);
        self.start(node);
        Ok(())
    }

    fn hang(&mut self, node: usize, part: Part) {
        let (node, disk) = (self.nodes[node].node.clone(), Path::new("/"));
        match part {
            Part::Disk => node.hang_directory(disk),
            Part::Shard(shard) => self.simulation.pause_shard(&node, shard),
            Part::ClusterPort => self.simulation.block_port(&node, CLUSTER_PORT),
        }
        self.wait(5_000);
        node.resume_directory(disk);
        self.simulation.resume(&node);
        self.simulation.unblock_port(&node, CLUSTER_PORT);
    }

    /// Injects a disk fault on one node, or a network fault on all nodes, for a while.
    fn degrade(&mut self, node: usize) {
        let fault = match self.rng.between(1, 3) {
            1 => InjectedFault::SlowDisk,
            2 => InjectedFault::Resets,
            _ => InjectedFault::FullDisk {
                capacity: ByteCount::kib(self.rng.between(100, 10_000)),
            },
        };
        self.simulation.set_network(fault.network());
        self.nodes[node].node.set_disk(fault.disk());
        self.wait(1_000);
        self.simulation.set_network(NetworkPlan::default());
        self.nodes[node].node.set_disk(DiskPlan::default());
        if matches!(fault, InjectedFault::FullDisk { .. }) && !self.nodes[node].is_ready() {
            // Startup fails if recovery runs out of disk space, so restart the node as an operator
            // would.
            self.context.record_event(Event::Failed(Fault::Kill));
            self.nodes[node].crash(Crash::Process);
            self.start(node);
        }
    }

    /// Partitions a node from at least one of the others for a while.
    fn partition(&mut self, node: usize, direction: Direction) {
        let others = (0..self.nodes.len()).filter(|&it| it != node);
        let mut others: Vec<usize> = others.collect();
        if self.rng.percent(40) {
            let far = self.rng.index(others.len());
            others = vec![others[far]];
        }
        let node = &self.nodes[node].node;
        let mut pairs = Vec::new();
        for other in others.into_iter().map(|other| &self.nodes[other].node) {
            if !matches!(direction, Direction::In) {
                pairs.push((node.clone(), other.clone()));
            }
            if !matches!(direction, Direction::Out) {
                pairs.push((other.clone(), node.clone()));
            }
        }
        for (from, to) in &pairs {
            self.simulation.cut_link(from, to);
        }
        self.wait(3_000);
        for (from, to) in &pairs {
            self.simulation.restore_link(from, to);
        }
    }

    fn wait(&mut self, most_ms: u64) {
        let time_us = self.rng.between(0, most_ms * 1_000);
        self.simulation.run_for(Duration::from_micros(time_us));
    }

    fn start(&mut self, node: usize) {
        let shards = self.rng.pick(&[1, 1, 2]);
        self.nodes[node].start(shards);
    }

    fn unhealthy(&self) -> RunError {
        let failures = self.nodes.iter().map(Broker::failure).enumerate();
        for (node, failure) in failures {
            if let Some(failure) = failure {
                return RunError::LifecycleError(node, LifecycleError::DoesNotStart(failure));
            }
        }
        RunError::DoesNotHeal(self.view.brokers.get(), self.view.in_sync.get())
    }

    fn heal(&self) -> Result<(), RunError> {
        let view = &self.view;
        let count = self.nodes.len();
        let is_healthy = || {
            if !self.nodes.iter().all(Broker::is_ready) {
                // An ISR that was observed before the last restart is stale.
                view.in_sync.set(0);
            }
            view.brokers.get() == count && view.in_sync.get() == count
        };
        let healed = self.simulation.run_until(HEALING_TIMEOUT, is_healthy);
        healed.map_err(|_| self.unhealthy())
    }

    /// Lets the clients finish in a healthy cluster, then audits the partition under two successive
    /// leaders.
    fn conclude(&mut self) -> Result<(), RunError> {
        self.stop_reassigning()?;
        self.heal()?;
        self.context.finish();
        let is_idle = || self.context.is_idle();
        let finished = self.simulation.run_until(FINISH_TIMEOUT, is_idle);
        finished.map_err(|_| RunError::ClientsDoNotFinish)?;
        self.heal()?;
        self.audit()?;
        if let Some(transactions) = self.transactions.clone() {
            let audit = runtime::timeout(FINISH_TIMEOUT, async move { transactions.audit().await });
            let audited = self.simulation.block_on(Box::pin(audit));
            audited.map_err(|_| RunError::AuditDoesNotFinish)?;
        }
        if let Some(leader) = self.view.leader.get() {
            self.context.record_event(Event::Failed(Fault::Kill));
            self.nodes[leader].crash(Crash::Process);
            let view = Rc::clone(&self.view);
            let is_over = || view.leader.get().is_some_and(|it| it != leader);
            let elected = self.simulation.run_until(HEALING_TIMEOUT, is_over);
            elected.map_err(|_| self.unhealthy())?;
            self.audit()?;
            self.lose_last_response(leader)?;
        }
        Ok(())
    }

    /// Drops the response that tells a follower of a new log start offset. Under load, the next
    /// response would hide the loss, so random faults rarely test this.
    fn lose_last_response(&mut self, killed: usize) -> Result<(), RunError> {
        let Some(leader) = self.view.leader.get() else {
            return Ok(());
        };
        let followers = (0..self.nodes.len()).filter(|&it| it != leader && it != killed);
        let follower = self.rng.pick(&followers.collect::<Vec<_>>());
        let (from, to) = (&self.nodes[leader].node, &self.nodes[follower].node);
        let mut admin = Admin::new(&self.context, self.rng.fork());
        self.simulation.cut_link(from, to);
        let delete = cluster_clients::delete_all(&mut admin, Duration::from_millis(50));
        self.simulation.block_on(Box::pin(delete));
        self.simulation.reset_connections(to);
        self.simulation.restore_link(from, to);
        let deleted = runtime::timeout(HEALING_TIMEOUT, async {
            while !cluster_clients::delete_all(&mut admin, Duration::from_millis(200)).await {
                admin.disconnect();
                runtime::sleep(Duration::from_millis(10)).await;
            }
        });
        let deleted = self.simulation.block_on(Box::pin(deleted));
        deleted.map_err(|_| RunError::StaleFollower(follower))
    }

    fn audit(&mut self) -> Result<(), RunError> {
        let audit = audit(Rc::clone(&self.context), self.rng.fork());
        let audited = self
            .simulation
            .block_on(runtime::timeout(FINISH_TIMEOUT, Box::pin(audit)));
        audited.map_err(|_| RunError::AuditDoesNotFinish)
    }
}
