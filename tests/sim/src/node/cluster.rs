//! One life of a cluster: three or five real brokers, some of which die, and clients of one partition.
//!
//! ```text
//!   guide ── asks all brokers who leads ──► the address that clients dial
//!   producers, consumers ──► the leader ──► two followers
//! ```
//!
//! At the end everything heals, and the partition is audited under one leader after another.

use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, DiskPlan, NetworkPlan, NodeHandle, Simulation};
use runtime::{Mesh, Queue, TaskGroup};
use types::{ByteCount, TopicId};

use super::admin::Admin;
use super::audit::audit;
use super::broker::{Broker, PORT, Stuck};
use super::committer;
use super::consumer::Consumer;
use super::context::ClientContext;
use super::group::Group;
use super::guide::{self, TOPIC, View};
use super::mover;
use super::producer::Producer;
use super::script::Trouble;
use super::topic::Topic;
use super::vandal::{self, Harm};
use super::witness;
use crate::history::{Durability, Event, Fault};
use crate::outcome::Outcome;
use crate::outcome::Telling;
use crate::rng::Rng;

/// How long the nodes may take to come together for the first time.
const START_MAX: Duration = Duration::from_mins(1);

/// How long a cluster whose nodes all run may take until everything is in sync.
const HEALING_MAX: Duration = Duration::from_secs(10);

/// How long clients may take to finish what they began, and an audit.
const FINISH_MAX: Duration = Duration::from_mins(2);

/// Why a life could not be lived to its end.
#[derive(Debug, thiserror::Error)]
enum Cut {
    #[error("node {0}: {1}")]
    Stuck(usize, Stuck),
    #[error("{0} brokers are active and {1} replicas in sync, long after all nodes have started")]
    DoesNotHeal(usize, usize),
    #[error("clients do not come to an end in a healthy cluster")]
    ClientsDoNotFinish,
    #[error("the audit does not come to an end in a healthy cluster")]
    AuditDoesNotFinish,
    #[error("the topic cannot be created")]
    NoTopic,
    #[error("the partition cannot be moved in a healthy cluster")]
    NoMove,
}

/// What happens next.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A process ends, and what was not synced is lost or not.
    Crash { node: usize, crash: Crash },
    /// Power fails everywhere.
    Blackout,
    /// The power of one node fails, and all others are killed before it has caught up.
    Strand { node: usize },
    /// A process ends, and the next one finds its disk harmed.
    Harm { node: usize, harm: Harm },
    /// A node stops in order.
    Stop { node: usize },
    /// The connections of a node break.
    Reset { node: usize },
    /// Its disk or the network is in trouble for a while.
    Trouble { node: usize },
    /// Between a node and some of the others, nothing gets through. Clients reach all of them.
    Cut { node: usize, ways: Ways },
    /// It stands still, and goes on as if no time had passed.
    Pause { node: usize },
    /// Its wall clock jumps.
    Jump { node: usize, by_ms: i64 },
}

/// What does not get through a cut.
#[derive(Clone, Copy, Debug)]
enum Ways {
    Out,
    In,
    Both,
}

struct Life<'a> {
    simulation: &'a Simulation,
    nodes: Vec<Broker<'a>>,
    context: Rc<ClientContext>,
    view: Rc<View>,
    rng: Rng,
    /// Whether records are acknowledged once they are written. Only one node at a time loses power then,
    /// so the promise is the same.
    is_written_enough: bool,
    /// The host of the one who looks for the leader.
    guide: Option<NodeHandle>,
    /// That of the one who moves the partition, in some lives.
    mover: Option<NodeHandle>,
    topic: TopicId,
    /// Whether a disk may still lose what was synced: two replicas have every record.
    may_harm: bool,
}

/// Lives one life.
pub(crate) fn live(seed: u64, telling: Telling) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed);
    let count = rng.pick(&[3, 3, 3, 5]);
    let nodes = Broker::cluster(&simulation, count, &mut rng);
    let brokers = nodes.iter().map(|it| it.node.address(PORT)).collect();
    let context = Rc::new(ClientContext::of_cluster(brokers));
    let is_written_enough = rng.percent(25);
    let mut life = Life {
        simulation: &simulation,
        nodes,
        context: Rc::clone(&context),
        view: Rc::default(),
        rng,
        is_written_enough,
        guide: None,
        mover: None,
        topic: TopicId::ZERO,
        may_harm: !is_written_enough,
    };
    if let Err(cut) = life.run() {
        context.unexpected(cut.to_string());
    }
    let history = context.take_history();
    if telling == Telling::History {
        history.print();
    }
    let outcome = Outcome::judge(&history, simulation.trace_hash(), simulation.now());
    life.end();
    outcome
}

impl Life<'_> {
    fn run(&mut self) -> Result<(), Cut> {
        self.context.note(Event::ClusterBegan);
        self.start_guide();
        for node in 0..self.nodes.len() {
            self.start(node);
        }
        let view = Rc::clone(&self.view);
        let are_there = || view.brokers.get() == self.nodes.len();
        let reached = self.simulation.run_until(START_MAX, are_there);
        reached.map_err(|_| self.unhealthy())?;
        self.start_clients()?;
        if !self.is_written_enough && self.rng.percent(35) {
            self.start_mover();
        }
        for _ in 0..self.rng.between(2, 8) {
            let calm_us = self.rng.between(1_000, 800_000);
            self.simulation.run_for(Duration::from_micros(calm_us));
            let step = self.draw();
            self.context.note(Event::Driven(format!("{step:?}")));
            self.take(step)?;
        }
        self.conclude()
    }

    fn start_guide(&mut self) {
        let (context, view) = (Rc::clone(&self.context), Rc::clone(&self.view));
        let rng = self.rng.fork();
        let main = move |_: Mesh<(), ()>| {
            let (context, view) = (Rc::clone(&context), Rc::clone(&view));
            guide::look(context, view, rng.clone())
        };
        self.guide = Some(self.simulation.spawn_node("guide", 1, main));
    }

    fn start_mover(&mut self) {
        self.may_harm = self.rng.percent(50);
        let fewest = if self.may_harm { 2 } else { 1 };
        let (context, rng) = (Rc::clone(&self.context), self.rng.fork());
        let main = move |_: Mesh<(), ()>| mover::run(Rc::clone(&context), fewest, rng.clone());
        self.mover = Some(self.simulation.spawn_node("mover", 1, main));
    }

    /// Ends the moves, and has every broker get a replica.
    fn end_moves(&mut self) -> Result<(), Cut> {
        let Some(mover) = self.mover.take() else {
            return Ok(());
        };
        self.simulation.crash(&mover, Crash::Process);
        // What it has asked for last may still be on its way.
        self.simulation.run_for(Duration::from_secs(2));
        let restore = mover::restore(Admin::new(&self.context, self.rng.fork()));
        let restored = runtime::timeout(HEALING_MAX, Box::pin(restore));
        self.simulation.block_on(restored).map_err(|_| Cut::NoMove)
    }

    /// Ends everybody: what still ran would keep the whole machine in memory.
    fn end(&self) {
        for node in self
            .nodes
            .iter()
            .map(|it| &it.node)
            .chain(&self.guide)
            .chain(&self.mover)
        {
            self.simulation.crash(node, Crash::Process);
        }
    }

    fn start_clients(&mut self) -> Result<(), Cut> {
        let mut admin = Admin::new(&self.context, self.rng.fork());
        let durability = if self.is_written_enough {
            "os"
        } else {
            "group"
        };
        let configs = [("segment.bytes", "1048576"), ("durability", durability)];
        let created = admin.create_topic(TOPIC, 1, &configs);
        let id = self.simulation.block_on(created).ok_or(Cut::NoTopic)?;
        self.topic = id;
        let durability = Durability::Group;
        self.context.note(Event::TopicCreated {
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
        Ok(())
    }

    /// Starts a group: some clients commit, of which one may wait for a coordinator that is cut off, and another
    /// looks at what is committed.
    fn start_group(&mut self, topic: &Rc<Topic>) {
        let rng = &mut self.rng;
        let group = (self.context).open_group(|number| Group::new(number, topic, rng));
        let commits = [(); 3].map(|()| self.rng.fork());
        let looks = self.rng.fork();
        let context = Rc::clone(&self.context);
        context.begin();
        let main = move |_: Mesh<(), ()>| {
            let (context, group) = (Rc::clone(&context), Rc::clone(&group));
            let users = TaskGroup::new();
            for rng in commits.clone() {
                let committing = committer::run(Rc::clone(&context), Rc::clone(&group), rng);
                users.spawn(Queue::Latency, committing);
            }
            let looking = witness::run(Rc::clone(&context), group, looks.clone());
            users.spawn(Queue::Latency, looking);
            async move {
                users.join_all().await;
                context.end();
            }
        };
        self.simulation.spawn_node("group", 1, main);
    }

    fn draw(&mut self) -> Step {
        let node = match self.view.leader.get() {
            // Nothing is as interesting as the leader.
            Some(leader) if self.rng.percent(50) => leader,
            _ => self.rng.index(self.nodes.len()),
        };
        match self.rng.between(1, 19) {
            17..=19 if std::mem::take(&mut self.may_harm) => Step::Harm {
                node,
                harm: self.rng.pick(&[Harm::Replaced, Harm::Damaged]),
            },
            11..=13 => Step::Cut {
                node,
                ways: self.rng.pick(&[Ways::Out, Ways::In, Ways::Both]),
            },
            14..=15 => Step::Pause { node },
            16 => Step::Jump {
                node,
                by_ms: self.rng.pick(&[-60_000, -1_000, 1_000, 60_000]),
            },
            4..=6 if self.is_written_enough => Step::Strand { node },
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
            _ => Step::Trouble { node },
        }
    }

    fn take(&mut self, step: Step) -> Result<(), Cut> {
        match step {
            Step::Crash { node, crash } => {
                self.context.note(Event::Failed(match crash {
                    Crash::Process => Fault::Kill,
                    Crash::Power => Fault::PowerFailure,
                }));
                self.nodes[node].crash(crash);
                self.wait(1_500);
                self.start(node);
            }
            Step::Blackout => {
                self.context.note(Event::Failed(Fault::PowerFailure));
                for node in &self.nodes {
                    node.crash(Crash::Power);
                }
                for node in 0..self.nodes.len() {
                    self.wait(100);
                    self.start(node);
                }
            }
            Step::Strand { node } => {
                self.heal()?;
                self.context.note(Event::Failed(Fault::Kill));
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
            Step::Harm { node, harm } => self.harm(node, harm)?,
            Step::Stop { node } => {
                self.nodes[node].ask_to_stop();
                let stopped = self.nodes[node].wait_stopped();
                stopped.map_err(|stuck| Cut::Stuck(node, stuck))?;
                self.wait(500);
                self.start(node);
            }
            Step::Reset { node } => {
                self.simulation.reset_connections(&self.nodes[node].node);
            }
            Step::Trouble { node } => self.trouble(node),
            Step::Cut { node, ways } => self.cut(node, ways),
            Step::Pause { node } => {
                let node = self.nodes[node].node.clone();
                self.simulation.pause(&node);
                self.wait(2_000);
                self.simulation.resume(&node);
            }
            Step::Jump { node, by_ms } => self.nodes[node].node.step_wall_clock(by_ms),
        }
        Ok(())
    }

    fn harm(&mut self, node: usize, harm: Harm) -> Result<(), Cut> {
        // Until its first node is ready, a new cluster has one voter.
        let ready = self.nodes[node].wait_ready();
        ready.map_err(|stuck| Cut::Stuck(node, stuck))?;
        self.context.note(Event::Failed(Fault::Kill));
        self.context.has_damage.set(harm == Harm::Damaged);
        self.nodes[node].crash(Crash::Process);
        let (topic, rng) = (self.topic, self.rng.fork());
        let main = move |_: Mesh<(), ()>| {
            let harmed = vandal::harm(harm, topic, rng.clone());
            async { harmed.await.expect("the disk works") }
        };
        let host = &self.nodes[node].node;
        host.set_shards(1);
        self.simulation.restart(host, main);
        self.simulation.join(host);
        self.wait(500);
        self.start(node);
        Ok(())
    }

    /// Gives a node a bad disk, or all of them a bad network, for a while.
    fn trouble(&mut self, node: usize) {
        let trouble = match self.rng.between(1, 3) {
            1 => Trouble::SlowDisk,
            2 => Trouble::Resets,
            _ => Trouble::FullDisk {
                capacity: ByteCount::kib(self.rng.between(100, 10_000)),
            },
        };
        self.simulation.set_network(trouble.network());
        self.nodes[node].node.set_disk(trouble.disk());
        self.wait(1_000);
        self.simulation.set_network(NetworkPlan::default());
        self.nodes[node].node.set_disk(DiskPlan::default());
        if matches!(trouble, Trouble::FullDisk { .. }) && !self.nodes[node].is_ready() {
            // A start gives up if its recovery finds no room, and the operator tries again.
            self.context.note(Event::Failed(Fault::Kill));
            self.nodes[node].crash(Crash::Process);
            self.start(node);
        }
    }

    /// Cuts a node off from at least one of the others for a while.
    fn cut(&mut self, node: usize, ways: Ways) {
        let others = (0..self.nodes.len()).filter(|&it| it != node);
        let mut others: Vec<usize> = others.collect();
        if self.rng.percent(40) {
            let far = self.rng.index(others.len());
            others = vec![others[far]];
        }
        let node = &self.nodes[node].node;
        let mut pairs = Vec::new();
        for other in others.into_iter().map(|other| &self.nodes[other].node) {
            if !matches!(ways, Ways::In) {
                pairs.push((node.clone(), other.clone()));
            }
            if !matches!(ways, Ways::Out) {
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

    fn unhealthy(&self) -> Cut {
        let failures = self.nodes.iter().map(Broker::failure).enumerate();
        for (node, failure) in failures {
            if let Some(failure) = failure {
                return Cut::Stuck(node, Stuck::DoesNotStart(failure));
            }
        }
        Cut::DoesNotHeal(self.view.brokers.get(), self.view.in_sync.get())
    }

    fn heal(&self) -> Result<(), Cut> {
        let view = &self.view;
        let count = self.nodes.len();
        let is_healthy = || {
            if !self.nodes.iter().all(Broker::is_ready) {
                // What was seen before the last start says nothing.
                view.in_sync.set(0);
            }
            view.brokers.get() == count && view.in_sync.get() == count
        };
        let healed = self.simulation.run_until(HEALING_MAX, is_healthy);
        healed.map_err(|_| self.unhealthy())
    }

    /// Lets everybody finish in a healthy cluster, and audits what each of two leaders has.
    fn conclude(&mut self) -> Result<(), Cut> {
        self.end_moves()?;
        self.heal()?;
        self.context.finish();
        let is_idle = || self.context.is_idle();
        let finished = self.simulation.run_until(FINISH_MAX, is_idle);
        finished.map_err(|_| Cut::ClientsDoNotFinish)?;
        self.heal()?;
        self.audit()?;
        if let Some(leader) = self.view.leader.get() {
            self.context.note(Event::Failed(Fault::Kill));
            self.nodes[leader].crash(Crash::Process);
            let view = Rc::clone(&self.view);
            let is_over = || view.leader.get().is_some_and(|it| it != leader);
            let elected = self.simulation.run_until(HEALING_MAX, is_over);
            elected.map_err(|_| self.unhealthy())?;
            self.audit()?;
        }
        Ok(())
    }

    fn audit(&mut self) -> Result<(), Cut> {
        let audit = audit(Rc::clone(&self.context), self.rng.fork());
        let audited = self
            .simulation
            .block_on(runtime::timeout(FINISH_MAX, Box::pin(audit)));
        audited.map_err(|_| Cut::AuditDoesNotFinish)
    }
}
