//! Starts a cluster and its clients, injects the fault, and judges what the clients noticed.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use broker::shard::Shard;
use runtime::sim::{Crash, Simulation};
use types::{ByteCount, ErrorCode, LeaderEpoch, Monotonic, NodeId, TopicId};
use wire::messages::create_topics;

use super::client::{Client, Load, TOPIC, Trace};
use super::plan::{Plan, Scope};
use super::progress::{self, Bounds, CALM_PAUSE_MAX};
use crate::checkers::{Checked, Violation, fail};
use crate::harness::clients::admin::Admin;
use crate::harness::cluster::Cluster;
use crate::harness::context::ClientContext;
use crate::harness::damage;
use crate::harness::driver::{Driver, PROGRESS};
use crate::harness::fault::Fault;
use crate::harness::injection::{Injected, Injection, WHOLE_DISK};
use crate::harness::settings::{Directories, FIRST_DIRECTORY, SCRUBBER_PERIOD, draw_config};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;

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

/// The clients of one partition.
struct Clients {
    /// `None` for a partition that stays idle.
    load: Option<Load>,
    producer: Rc<RefCell<Trace>>,
    consumer: Rc<RefCell<Trace>>,
}

struct Run {
    cluster: Cluster,
    plan: Plan,
    clients: Vec<Clients>,
    violations: Vec<Violation>,
    rng: Rng,
}

/// Executes a run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed);
    let plan = Plan::draw(&mut rng);
    // In the other runs, reads hang with any journal size, and even before the first segment.
    let awaits_segments = plan.fault == Fault::HungReads && rng.clone().fork().percent(50);
    run_plan(seed, plan, awaits_segments, rng, verbosity)
}

fn run_plan(
    seed: u64,
    plan: Plan,
    awaits_segments: bool,
    mut rng: Rng,
    verbosity: Verbosity,
) -> Outcome {
    let simulation = Rc::new(Simulation::new(seed));
    // Clients do not bootstrap from a controller.
    let cluster = Cluster::new(&simulation, plan.nodes, &rng, |all| {
        Rc::new(ClientContext::for_cluster(all[..plan.brokers].to_vec()))
    });
    for (node, broker) in cluster.nodes() {
        // The nodes have the default session timeout.
        let mut settings = cluster.membership(node, &plan.voters);
        settings.push("min.insync.replicas=2".to_owned());
        let mut config = draw_config(plan.directories, &settings, &mut rng);
        // The clients read from memory, so only the scrubber meets the faults of reads.
        config.scrubber_period = SCRUBBER_PERIOD;
        if plan.damages_batches() || awaits_segments {
            // A small journal makes the node write its segments soon.
            config.journal_size_max = ByteCount::kib(1024);
        }
        broker.configure(config);
    }
    cluster.trace(&format!("{plan:?}"));
    let mut run = Run {
        cluster,
        plan,
        clients: Vec::new(),
        violations: Vec::new(),
        rng,
    };
    let checked = run.execute(awaits_segments);
    let mut outcome = run.cluster.outcome(checked, verbosity);
    outcome.violations.append(&mut run.violations);
    let count = |trace: &RefCell<Trace>| u64::try_from(trace.borrow().records.len()).unwrap_or(0);
    outcome.tally.acknowledged = run.clients.iter().map(|it| count(&it.producer)).sum();
    outcome.tally.read = run.clients.iter().map(|it| count(&it.consumer)).sum();
    outcome
}

impl Driver for Run {
    const PATIENCE: Duration = Duration::from_secs(30);
    const POLL_INTERVAL: Duration = Duration::from_millis(100);

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn diagnose(&self) -> String {
        let (fault, failures) = (self.plan.fault, self.cluster.failures());
        format!("the fault is {fault:?}, and the failures of nodes are {failures:?}")
    }
}

impl Run {
    fn execute(&mut self, awaits_segments: bool) -> Checked {
        for (_, broker) in self.cluster.nodes() {
            broker.start(self.cluster.widen(self.plan.shards));
        }
        self.heal()?;
        let topic = self.create_topic()?;
        self.heal()?;
        self.start_clients(topic);
        self.wait(1_000, 2_000)?;
        if self.plan.damages_batches() {
            // The first records are only in the journal, where this fault has nothing to damage.
            self.expect("no segment is closed", Self::has_closed_segment)?;
        } else if awaits_segments {
            self.expect("a directory has no segment", Self::has_segments_everywhere)?;
        }

        let (epochs, start) = (self.leader_epochs(), self.simulation().now());
        // Nothing reads a directory without a segment, so it may be that no read hangs.
        let must_report = self.plan.fault != Fault::HungReads || self.has_segments_everywhere();
        let injected = self.inject();
        self.simulation().run_for(DEAD_PEER_TIMEOUT);
        if self.plan.scope == Scope::Followers {
            for other in self.cut_off() {
                let [victim, other] = [self.plan.victim, other].map(|it| self.cluster.host(it));
                self.simulation().expire_link(victim, other);
            }
        }
        (self.simulation()).run_for(FENCING_TIME_MAX.saturating_sub(DEAD_PEER_TIMEOUT));
        self.check_fencing(&injected[0].injection);
        (self.simulation()).run_for(FAULT_TIME.saturating_sub(FENCING_TIME_MAX));
        let during = start..self.simulation().now();
        self.check_progress(&during);
        self.check_report(must_report);
        self.check_exits();
        for injected in injected {
            self.cluster.heal(injected);
        }
        self.await_repairs(&self.cluster)?;
        self.heal()?;

        self.cluster.context.finish();
        self.simulation().run_for(Duration::from_secs(3));
        self.check_records(&during);
        if self.plan.is_false_alarm() && self.leader_epochs() != epochs {
            self.violate("false alarm", "a leader has moved");
        }
        Ok(())
    }

    fn violate(&mut self, checker: &'static str, what: &str) {
        let Plan {
            fault,
            scope,
            victim,
            ..
        } = self.plan;
        let what = format!("{what} ({fault:?}, {scope:?}, node {victim})");
        self.violations.push(Violation { checker, what });
    }

    /// Returns shard 0 of a node other than the victim.
    fn witness(&self) -> Option<Rc<Shard>> {
        let witness = self.cluster.others(self.plan.victim)[0];
        self.cluster.node(witness).shards()?.into_iter().next()
    }

    fn has_closed_segment(&self) -> bool {
        let segments = damage::segments(self.cluster.host(self.plan.victim), "logs");
        (segments.windows(2)).any(|it| it[0].log == it[1].log && it[0].size > 0)
    }

    fn has_segments_everywhere(&self) -> bool {
        let segments = damage::segments(self.cluster.host(self.plan.victim), "logs");
        let config = self.cluster.node(self.plan.victim).config();
        config.data_dirs.iter().all(|directory| {
            (segments.iter()).any(|it| it.size > 0 && it.path.starts_with(directory))
        })
    }

    fn leader_epochs(&self) -> Vec<LeaderEpoch> {
        let witness = self.witness().expect("the witness has no fault");
        let image = witness.image();
        let topic = image.topic_named(TOPIC).into_iter();
        let partitions = topic.flat_map(|it| &it.partitions);
        partitions.map(|it| it.leader_epoch).collect()
    }

    /// Waits until every node knows that all brokers are active and all replicas are in sync.
    fn heal(&self) -> Checked {
        self.expect("the cluster does not become healthy", |it| {
            it.cluster.is_healthy()
        })
    }

    fn create_topic(&mut self) -> Checked<TopicId> {
        let assign = |(nodes, partition_index): (&Vec<NodeId>, i32)| create_topics::Assignment {
            partition_index,
            broker_ids: nodes.iter().map(|it| it.0).collect(),
        };
        let segment_ms = if self.plan.damages_batches() {
            "1000"
        } else {
            self.rng.pick(&["5000", "3600000"])
        };
        let request = create_topics::Request {
            topics: vec![create_topics::Topic {
                name: TOPIC.to_owned(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: self.plan.partitions.iter().zip(0..).map(assign).collect(),
                configs: vec![create_topics::Config {
                    name: "segment.ms".to_owned(),
                    value: Some(segment_ms.to_owned()),
                }],
            }],
            timeout_ms: 5_000,
            validate_only: false,
        };
        let mut admin = Admin::new(&self.cluster.context, self.rng.fork());
        self.finish("creating the topic", admin.call(&request))?;
        self.simulation().run_for(Duration::from_millis(200));
        let topic = self
            .witness()
            .and_then(|it| Some(it.image().topic_named(TOPIC)?.id));
        topic.map_or_else(|| fail(PROGRESS, "the topic is missing".to_owned()), Ok)
    }

    fn start_clients(&mut self, topic: TopicId) {
        let is_outage = self.plan.scope == Scope::Controller;
        let record_size = match self.plan.fault {
            Fault::CappedDisk => 60_000,
            _ if self.plan.damages_batches() => 2_000,
            _ => 100,
        };
        for (_, partition) in self.plan.partitions.clone().iter().zip(0..) {
            let load = Load {
                acks: self.rng.pick(&[-1, -1, 1]),
                record_size,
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
        run: impl FnOnce(Client) -> F,
    ) {
        self.cluster.spawn(run(Client {
            context: Rc::clone(&self.cluster.context),
            trace: Rc::clone(trace),
            topic,
            partition,
            rng: self.rng.fork(),
        }));
    }

    /// Returns the nodes that a cut separates from the victim.
    fn cut_off(&self) -> Vec<NodeId> {
        let mut others = self.cluster.others(self.plan.victim);
        others.retain(|it| !(self.plan.scope == Scope::Followers && self.plan.voters.contains(it)));
        others
    }

    fn inject(&self) -> Vec<Injected> {
        let (cluster, plan) = (&self.cluster, &self.plan);
        let inject = |node| {
            let mut injection = Injection {
                sync_time: plan.sync_time,
                bandwidth: ByteCount::mib(2),
                links: plan.direction.links(node, &self.cut_off()),
                ..cluster.draw(node, plan.fault)
            };
            if plan.is_false_alarm() {
                injection.directory = WHOLE_DISK;
            }
            cluster.inject(injection)
        };
        if plan.scope == Scope::AllNodes {
            return cluster.ids().into_iter().map(inject).collect();
        }
        let injected = inject(plan.victim);
        if (plan.fault, plan.scope) == (Fault::HungDisk, Scope::Controller) {
            // The controller notices its disk only when it has something to write.
            let mut admin = Admin::new(&cluster.context, self.rng.clone());
            let create = Box::pin(admin.create_topic("later", 1, &[]));
            let create = runtime::timeout(Duration::from_millis(100), create);
            let _timed_out = self.simulation().block_on(create);
        }
        vec![injected]
    }

    /// Checks that a node exits only because of a shard that has hung for long, and then does.
    fn check_exits(&mut self) {
        let victim = self.plan.victim;
        if self.plan.fault == Fault::HungShard && self.rng.percent(30) {
            (self.simulation()).run_for(EXIT_TIME_MAX.saturating_sub(FAULT_TIME));
            if !self.cluster.node(victim).wants_exit() {
                self.violate(PROGRESS, "the node does not exit");
            }
            self.cluster.crash(victim, Crash::Process);
            self.cluster
                .node(victim)
                .start(self.cluster.widen(self.plan.shards));
        }
        if self.cluster.nodes().any(|(_, it)| it.wants_exit()) {
            self.violate("false alarm", "a node exits");
        }
    }

    /// Returns what the clients of a partition may notice, or `None` if all disks are saturated.
    fn bounds(&self, nodes: &[NodeId]) -> Option<Bounds> {
        let slow_pause_max = PAUSE_MAX.max(self.plan.sync_time * SLOW_SYNCS_MAX);
        let (pause_max, calm_after) = match (self.plan.fault, self.plan.scope) {
            (Fault::CappedDisk, _) => return None,
            (_, Scope::AllNodes) => (slow_pause_max, FAULT_TIME),
            (_, Scope::Followers) => (DESERTED_PAUSE_MAX, DESERTED_PAUSE_MAX),
            _ if !nodes.contains(&self.plan.victim) => (CALM_PAUSE_MAX, Duration::ZERO),
            _ if self.plan.may_strike_late() => (PAUSE_MAX, FAULT_TIME),
            (Fault::SlowSyncs | Fault::HungReads, _) => (PAUSE_MAX, SLOW_DISK_TIME_MAX),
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
            let is_spared = self.plan.is_false_alarm() || !nodes.contains(&self.plan.victim);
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
            self.violate(PROGRESS, what);
        }
    }

    /// Returns whether a client of a spared partition may get an error. With several directories, a
    /// request does not wait for one that has made no progress for seconds, even if all are like that.
    fn excuses(&self, code: i16) -> bool {
        (self.plan.fault, self.plan.scope) == (Fault::SlowSyncs, Scope::AllNodes)
            && self.plan.sync_time > STALL_MAX
            && self.plan.directories == Directories::Two
            && code == ErrorCode::KafkaStorageError.code()
    }

    /// Checks that a victim that cannot apply metadata has lost its lease. Its present clients may
    /// have left anyway, but it would still be given new partitions.
    fn check_fencing(&mut self, injection: &Injection) {
        let applies_metadata = match injection.fault {
            _ if self.plan.is_false_alarm() => true,
            Fault::HungDisk => !FIRST_DIRECTORY.starts_with(injection.directory),
            Fault::HungShard | Fault::BlockedPort => false,
            _ => true,
        };
        let victim = self.plan.victim;
        let is_fenced = self.witness().is_some_and(|shard| {
            let image = shard.image();
            image.broker(victim).is_some_and(|it| it.is_fenced)
        });
        if !applies_metadata && !is_fenced {
            self.violate(PROGRESS, "the node keeps its lease");
        }
    }

    /// Checks that the other nodes name the victim with the right cause, and no healthy node.
    fn check_report(&mut self, must_report: bool) {
        let causes = self.plan.causes();
        let faults = self.witness().map_or_default(|it| it.node_faults());
        let is_right = match &faults[..] {
            [] => !must_report,
            [only] => only.node_id == self.plan.victim.0 && causes.contains(&&*only.cause),
            _ => false,
        };
        if !is_right && !causes.is_empty() {
            self.violate("report", &format!("the known faults are {faults:?}"));
        }
    }

    /// Checks that the consumers have every acknowledged record. With `acks=1`, those of the first
    /// moments of the fault are exempt, and those that a leader has when it hands over.
    fn check_records(&mut self, during: &Range<Monotonic>) {
        let loss_time = match (self.plan.fault, self.plan.scope) {
            (Fault::SlowSyncs | Fault::HungReads, Scope::Broker) => SLOW_DISK_TIME_MAX,
            (_, Scope::Followers) => DESERTED_PAUSE_MAX,
            _ if self.plan.may_strike_late() => FAULT_TIME + LOSS_TIME_MAX,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hung_reads_are_reported_although_the_clients_write_little() {
        let seed = 32_042;
        let mut rng = Rng::new(seed);
        let plan = std::iter::repeat_with(|| Plan::draw(&mut rng))
            .find(|it| it.fault == Fault::HungReads && it.directories == Directories::Two)
            .unwrap();
        let violations = run_plan(seed, plan, true, rng, Verbosity::Outcome).violations;
        assert!(violations.is_empty(), "{violations:?}");
    }
}
