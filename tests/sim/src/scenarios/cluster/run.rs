//! The course of a cluster run: the clients start, faults follow one another, and audits end it.

use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, NodeHandle, Simulation};
use runtime::{Queue, TaskGroup};
use types::{NodeId, TopicId};

use super::clients::{self, TOPIC, View};
use crate::checkers::{Checked, fail};
use crate::harness::clients::admin::Admin;
use crate::harness::clients::audit::audit;
use crate::harness::clients::committer;
use crate::harness::clients::consumer::Consumer;
use crate::harness::clients::group::Group;
use crate::harness::clients::producer::Producer;
use crate::harness::clients::topic::Topic;
use crate::harness::cluster::Cluster;
use crate::harness::damage;
use crate::harness::driver::{Driver, PROGRESS};
use crate::harness::fault::Fault;
use crate::harness::injection::{Direction, Injection};
use crate::harness::selection::{Exclusion, Faults};
use crate::harness::settings::{Directories, draw_config};
use crate::harness::shipped::Shipped;
use crate::history::{Durability, Event};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;
use crate::scenarios::transactions::{Workload, group_timeout_ms};

pub(crate) const FAULTS: Faults<Plan> = Faults {
    weights: &[
        (Fault::Kill, 45),
        (Fault::PowerFailure, 30),
        (Fault::Blackout, 15),
        (Fault::Stop, 15),
        (Fault::Pause, 30),
        (Fault::HungShard, 10),
        (Fault::HungDisk, 10),
        (Fault::SlowDisk, 15),
        (Fault::FullDisk, 15),
        (Fault::Reset, 15),
        (Fault::FlakyNetwork, 15),
        (Fault::Partition, 45),
        (Fault::BlockedPort, 10),
        (Fault::ClockJump, 15),
        (Fault::ReplacedDisk, 22),
        (Fault::DamagedSegment, 22),
        (Fault::DamagedStart, 22),
        (Fault::FlippedBits, 15),
        (Fault::BadSectors, 15),
    ],
    exclusions: &[Exclusion {
        faults: Fault::is_damage,
        when: Some(|plan| plan.is_durability_os || plan.replicas_min == 1),
        reason: "Not in runs in which a record may be synced to only one disk, because it would be \
                 lost.",
    }],
};

/// The timeout for all replicas to rejoin the ISR once every node is running.
const HEALING_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Plan {
    /// Whether the topic has `durability=os`. Only one node at a time loses power in that case, so
    /// acknowledged records must still survive.
    is_durability_os: bool,
    /// The fewest replicas that the partition ever has.
    replicas_min: usize,
}

struct Run {
    cluster: Rc<Cluster>,
    plan: Plan,
    /// The limit of the round-trip times between the nodes.
    round_trip: Duration,
    view: Rc<View>,
    rng: Rng,
    /// The host of the client that reassigns the partition, in runs that have one.
    reassigner: Option<NodeHandle>,
    topic: TopicId,
    transactions: Option<Workload>,
    shipped: Option<Shipped>,
}

/// In half of the runs, draws a node and a line that only its file has. The line would lose records
/// if the cluster followed it.
fn draw_odd_file(nodes: &[NodeId], rng: &Rng) -> Option<(NodeId, &'static str)> {
    const LINES: [&str; 4] = [
        "log.retention.ms=1",
        "log.retention.bytes=1",
        "log.cleanup.policy=compact",
        "min.insync.replicas=1",
    ];
    // This draws from a copy, so that a seed keeps its other choices.
    let mut rng = rng.clone().fork().fork().fork().fork().fork().fork();
    (rng.percent(50)).then(|| (rng.pick(nodes), rng.pick(&LINES)))
}

/// Executes a cluster run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed);
    let count = rng.pick(&[3, 3, 3, 3, 3, 3, 3, 3, 3, 5, 5, 6]);
    let cluster = Rc::new(Cluster::with_seed(seed, count, &rng));
    let latency = cluster.draw_distances();
    let session_timeout = Duration::from_millis(500) + 30 * latency;
    let odd_file = draw_odd_file(&cluster.ids(), &rng);
    for (node, broker) in cluster.nodes() {
        let mut settings = cluster.membership(node, &cluster.ids());
        settings.extend([
            format!("default.replication.factor={count}"),
            format!("offsets.topic.replication.factor={count}"),
            format!("min.insync.replicas={}", count / 2 + 1),
            format!("broker.session.timeout.ms={}", session_timeout.as_millis()),
            format!(
                "group.consumer.session.timeout.ms={}",
                group_timeout_ms(latency)
            ),
        ]);
        if let Some((_, line)) = odd_file.filter(|it| it.0 == node) {
            settings.push(line.to_owned());
            settings.push("log.retention.check.interval.ms=200".to_owned());
        }
        broker.configure(draw_config(Directories::One, &settings, &mut rng));
    }
    let mut run = Run {
        plan: Plan {
            is_durability_os: rng.percent(25),
            replicas_min: cluster.ids().len(),
        },
        round_trip: 2 * latency,
        view: Rc::default(),
        rng,
        reassigner: None,
        topic: TopicId::ZERO,
        transactions: Workload::draw(&cluster.context, seed, 2).map(|it| it.with_latency(latency)),
        shipped: Shipped::draw(&cluster, seed, 0),
        cluster,
    };
    let checked = run.execute();
    run.cluster.outcome(checked, verbosity)
}

impl Driver for Run {
    const PATIENCE: Duration = Duration::from_mins(2);
    const POLL_INTERVAL: Duration = Duration::from_millis(20);
    const HAS_LONE_COPIES: bool = false;

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn diagnose(&self) -> String {
        let (brokers, in_sync) = (self.view.brokers.get(), self.view.in_sync.get());
        let failures = self.cluster.failures();
        format!("{brokers} brokers are active and {in_sync} replicas are in sync; {failures:?}")
    }
}

impl Run {
    fn execute(&mut self) -> Checked {
        let (context, view) = (Rc::clone(&self.cluster.context), Rc::clone(&self.view));
        context.record_event(Event::ClusterBegan);
        (self.cluster).spawn(clients::track_leader(context, view, self.rng.fork()));
        self.cluster.start_all();
        self.await_view(Duration::from_mins(1), "the cluster does not form", |it| {
            it.brokers.get() == self.cluster.nodes().count()
        })?;
        self.start_clients()?;
        if !self.plan.is_durability_os && self.rng.percent(35) {
            self.plan.replicas_min = self.rng.pick(&[1, 2]);
            let (context, rng) = (Rc::clone(&self.cluster.context), self.rng.fork());
            let reassigner = clients::reassign_forever(context, self.plan.replicas_min, rng);
            self.reassigner = Some(self.cluster.spawn(reassigner));
        }
        for _ in 0..self.rng.between(2, 8) {
            self.wait(1, 800)?;
            self.step()?;
        }
        self.conclude()
    }

    fn admin(&mut self) -> Admin {
        Admin::new(&self.cluster.context, self.rng.fork())
    }

    fn start_clients(&mut self) -> Checked {
        let (mut admin, context) = (self.admin(), Rc::clone(&self.cluster.context));
        let durability = if self.plan.is_durability_os {
            "os"
        } else {
            "group"
        };
        let configs = [("segment.bytes", "1048576"), ("durability", durability)];
        let created = admin.create_topic(TOPIC, 1, &configs);
        let Some(id) = self.finish("creating the topic", created)? else {
            return fail(PROGRESS, "the topic cannot be created".to_owned());
        };
        self.topic = id;
        let durability = Durability::Group;
        context.record_event(Event::TopicCreated {
            topic: id,
            partitions: 1,
            durability,
        });
        let topic = Rc::new(Topic::new(TOPIC, id, 1, durability));
        for _ in 0..self.rng.between(1, 3) {
            let (context, topic, rng) = (Rc::clone(&context), Rc::clone(&topic), self.rng.fork());
            self.spawn_awaited(async move { Producer::new(&context, &topic, rng).run().await });
        }
        let (consumed, rng) = (Rc::clone(&topic), self.rng.fork());
        self.spawn_awaited(async move { Consumer::new(&context, &consumed, rng).run().await });
        self.start_group(&topic);
        if let Some(transactions) = &self.transactions {
            transactions.start(&self.cluster);
        }
        if let Some(shipped) = &self.shipped {
            shipped.start(&self.cluster);
        }
        Ok(())
    }

    /// Starts a group with three committers and one client that reads the committed offsets. With
    /// several committers, the others continue while one waits for a partitioned coordinator.
    fn start_group(&mut self, topic: &Rc<Topic>) {
        let (context, rng) = (Rc::clone(&self.cluster.context), &mut self.rng);
        let group = context.open_group(|number| Group::new(number, topic, rng));
        let mut rng = self.rng.fork();
        self.spawn_awaited(async move {
            let users = TaskGroup::new();
            for _ in 0..3 {
                let committing = committer::run(Rc::clone(&context), Rc::clone(&group), rng.fork());
                users.spawn(Queue::Latency, committing);
            }
            users.spawn(Queue::Latency, committer::read_offsets(context, group, rng));
            users.join_all().await;
        });
    }

    /// Starts a client that must finish before the audit.
    fn spawn_awaited(&self, client: impl Future<Output = ()> + 'static) {
        let (context, client) = (Rc::clone(&self.cluster.context), Box::pin(client));
        context.begin();
        self.cluster.spawn(async move {
            client.await;
            context.end();
        });
    }

    fn step(&mut self) -> Checked {
        let cluster = Rc::clone(&self.cluster);
        let (any, favors_leader) = (self.rng.pick(&cluster.ids()), self.rng.percent(50));
        // The faults of the leader are the most revealing.
        let leader = self.view.leader.get().filter(|_| favors_leader);
        let node = leader.unwrap_or(any);
        let fault = cluster.draw_fault(&FAULTS, &self.plan, &mut self.rng);
        let mut injection = cluster.draw(node, fault);
        if fault.cuts_power() && self.plan.is_durability_os {
            return self.crash_during_catch_up(node);
        }
        if fault == Fault::ClockJump {
            // The clocks differ for the rest of the run.
            injection.clock_step_ms *= self.rng.pick(&[1, 60]);
            drop(cluster.inject(injection));
            return Ok(());
        }
        if fault == Fault::DamagedStart {
            let share = self.rng.pick(&[0, 50, 100]);
            injection.companions = cluster.others(node);
            injection.companions.retain(|_| self.rng.percent(share));
        }
        if fault.is_damage() {
            // A new cluster has a single voter until its first node is ready.
            cluster.node(node).wait_ready()?;
            let segments = self.segments(node);
            let index = self.rng.index(segments.len().max(1));
            injection.segment = segments.get(index).map(|it| it.path.clone());
        }
        self.disturb(&cluster, injection)
    }

    /// Lets one node lose power, and kills all others before it has caught up.
    fn crash_during_catch_up(&mut self, node: NodeId) -> Checked {
        self.heal()?;
        self.cluster.crash(node, Crash::Power);
        self.cluster.start(node);
        self.wait(0, 30)?;
        let others = self.cluster.others(node);
        for &other in &others {
            self.cluster.crash(other, Crash::Process);
        }
        for other in others {
            self.wait(0, 800)?;
            self.cluster.start(other);
        }
        self.heal()
    }

    fn heal(&self) -> Checked {
        let count = self.cluster.nodes().count();
        let limit = HEALING_TIMEOUT + self.copy_time();
        self.await_view(limit, "the cluster does not heal", |view| {
            if !self.cluster.nodes().all(|(_, it)| it.is_ready()) {
                // An ISR that was observed before the last restart is stale.
                view.in_sync.set(0);
            }
            view.brokers.get() == count && view.in_sync.get() == count
        })
    }

    /// Returns the time that a copy of the missing bytes can take because a node has drawn a tiny
    /// replication window, of which one passes in each round trip.
    fn copy_time(&self) -> Duration {
        let size = |node| self.segments(node).iter().map(|it| it.size).sum::<u64>();
        let least = self.cluster.ids().into_iter().map(size).min().unwrap_or(0);
        let round_trips = self.cluster.nodes().filter_map(|(node, broker)| {
            let window = broker.config().replication_window?;
            u32::try_from((size(node) - least) / window.0).ok()
        });
        self.round_trip * round_trips.max().unwrap_or(0)
    }

    fn segments(&self, node: NodeId) -> Vec<damage::Segment> {
        let mut segments = damage::segments(self.cluster.host(node), "logs");
        segments.retain(|it| it.log.partition.topic == self.topic && it.size > 0);
        segments
    }

    fn await_view(
        &self,
        limit: Duration,
        failure: &str,
        is_met: impl Fn(&View) -> bool,
    ) -> Checked {
        let reached = self.simulation().run_until(limit, || is_met(&self.view));
        reached.or_else(|_| fail(PROGRESS, format!("{failure}; {}", self.diagnose())))
    }

    /// Lets the clients finish in a healthy cluster, then audits the partition under two successive
    /// leaders.
    fn conclude(&mut self) -> Checked {
        self.stop_reassigning()?;
        self.heal()?;
        self.cluster.context.finish();
        self.expect("clients do not finish in a healthy cluster", |it| {
            it.cluster.context.is_idle()
        })?;
        self.await_repairs(&self.cluster)?;
        self.heal()?;
        self.audit()?;
        if let Some(transactions) = &self.transactions {
            self.finish("the audit of transactions", transactions.audit())?;
        }
        if let Some(leader) = self.view.leader.get() {
            self.cluster.crash(leader, Crash::Process);
            self.await_view(HEALING_TIMEOUT, "no other leader is elected", |view| {
                view.leader.get().is_some_and(|it| it != leader)
            })?;
            self.audit()?;
            self.lose_last_response(leader)?;
        }
        Ok(())
    }

    /// Stops the reassignments and restores a replica on every broker.
    fn stop_reassigning(&mut self) -> Checked {
        let Some(reassigner) = self.reassigner.take() else {
            return Ok(());
        };
        self.simulation().crash(&reassigner, Crash::Process);
        // Its last request may still be in flight.
        self.simulation().run_for(Duration::from_secs(2));
        let restore = clients::restore_replicas(self.admin());
        self.finish_within(HEALING_TIMEOUT, "the last reassignment", restore)
    }

    /// Drops the response that tells a follower of a new log start offset. Under load, the next
    /// response would hide the loss, so random faults rarely test this.
    fn lose_last_response(&mut self, killed: NodeId) -> Checked {
        let Some(leader) = self.view.leader.get() else {
            return Ok(());
        };
        let mut followers = self.cluster.others(leader);
        followers.retain(|&it| it != killed);
        let (follower, mut admin) = (self.rng.pick(&followers), self.admin());
        let cut = self.cluster.inject(Injection {
            links: Direction::Out.links(leader, &[follower]),
            ..self.cluster.draw(leader, Fault::Partition)
        });
        let delete = clients::delete_all(&mut admin, Duration::from_millis(50));
        self.finish("a deletion", delete)?;
        (self.simulation()).reset_connections(self.cluster.host(follower));
        self.cluster.heal(cut);
        let what = format!("a deletion on node {follower}, which has lost a response,");
        self.finish_within(HEALING_TIMEOUT, &what, async {
            while !clients::delete_all(&mut admin, Duration::from_millis(200)).await {
                admin.disconnect();
                runtime::sleep(Duration::from_millis(10)).await;
            }
        })
    }

    fn audit(&mut self) -> Checked {
        let audit = audit(Rc::clone(&self.cluster.context), self.rng.fork());
        self.finish("the audit of a healthy cluster", audit)?;
        match &self.shipped {
            Some(shipped) => self.finish("the audit of the shipped clients", shipped.audit())?,
            None => Ok(()),
        }
    }
}
