//! A transactions run: one or three nodes that soon forget their producers, under faults whose
//! beginning and end are recorded. A queues run adds share groups and partial faults, and may have
//! tiered topics.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, DiskPlan, NodeHandle, Simulation};
use types::ShardId;
use wire::messages::{elect_leaders, metadata};

use super::caller::{Caller, NAMES_VERSION_MAX, Target};
use super::faults::{AFTERMATH, Cause, Faults, PROGRESS_MAX};
use super::plan::Plan;
use super::producer::TIMEOUT;
use super::topics::{self, LOSSY_JOBS};
use super::workload::Workload;
use crate::harness::broker::{Broker, CLUSTER_PORT, PORT, draw_config, hosts};
use crate::harness::bucket::{Access, Bucket, Outage};
use crate::harness::context::ClientContext;
use crate::harness::tuning::Tuning;
use crate::history::{Event, Fault};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::{Rng, mix};
use crate::scenarios::node::script::{Directories, InjectedFault, slow_syncs};
use crate::scenarios::queues::{self, Queues};

/// The timeout for the cluster to recover, and for the clients to finish their pending work.
const HEALING_TIMEOUT: Duration = Duration::from_secs(30);

const AUDIT_TIMEOUT: Duration = Duration::from_mins(2);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
enum Step {
    Crash(Crash),
    /// All nodes lose power.
    Blackout,
    /// A node shuts down cleanly.
    Stop,
    /// A node's connections are reset.
    Reset,
    /// A node freezes, and later resumes.
    Pause,
    SlowDisk,
    /// A node and some of the others cannot reach each other. Clients can still reach every node.
    Partition,
    Partial(Partial),
    /// A node that has missed records takes over from one that has them.
    UncleanElection,
    /// The sole replica with `durability=os` loses power just after a write.
    LostWrite,
}

/// A fault that leaves most of a node working.
#[derive(Clone, Copy, Debug)]
enum Partial {
    HungDisk,
    SlowSyncs,
    HungShard,
    /// The other nodes cannot connect to it.
    BlockedPort,
}

const STEPS: [Step; 9] = [
    Step::Crash(Crash::Process),
    Step::Crash(Crash::Power),
    Step::Blackout,
    Step::Stop,
    Step::Stop,
    Step::Reset,
    Step::Pause,
    Step::SlowDisk,
    Step::Partition,
];

/// The further steps of a queues run.
const QUEUES_STEPS: [Step; 7] = [
    Step::LostWrite,
    Step::LostWrite,
    Step::Partial(Partial::HungDisk),
    Step::Partial(Partial::SlowSyncs),
    Step::Partial(Partial::HungShard),
    Step::Partial(Partial::BlockedPort),
    Step::UncleanElection,
];

struct Driver<'a> {
    simulation: &'a Simulation,
    /// The node with the ID 1 comes first.
    nodes: Vec<Broker<'a>>,
    workload: Workload,
    queues: Option<Queues>,
    clients: Vec<NodeHandle>,
    rng: Rng,
}

/// Executes a transactions run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    execute(seed, Plan::for_nodes, None, verbosity)
}

/// Executes a queues run.
pub(crate) fn run_with_queues(seed: u64, verbosity: Verbosity) -> Outcome {
    execute(mix(seed), Plan::with_queues, None, verbosity)
}

/// Executes a queues run with tiered topics.
pub(crate) fn run_with_tiers(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed);
    let tuning = if rng.percent(40) {
        Tuning::prompt(&mut rng)
    } else {
        Tuning::draw(&[16 << 10, 256 << 10], &mut rng)
    };
    execute(rng.next_u64(), Plan::with_queues, Some(tuning), verbosity)
}

fn execute(
    seed: u64,
    draw_plan: fn(i32, &mut Rng) -> Plan,
    tuning: Option<Tuning>,
    verbosity: Verbosity,
) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed);
    let count = rng.pick(&[1, 3, 3, 3, 3]);
    let mut nodes = create_nodes(&simulation, count, tuning, &mut rng);
    let brokers = nodes.iter().map(|it| it.node.address(PORT)).collect();
    let context = Rc::new(ClientContext::for_cluster(brokers));
    let plan = Plan {
        tuning,
        ..draw_plan(count, &mut rng)
    };
    let workload = Workload::new(&context, plan, Faults::default(), rng.fork());
    if let Some(tuning) = tuning {
        let new = || Rc::new(Bucket::new(tuning.conditions, rng.fork()));
        let bucket = workload.shared.bucket.get_or_init(new);
        for (node, broker) in (1..).zip(&mut nodes) {
            let bucket = Rc::clone(bucket);
            broker.store = Some(Access { bucket, node });
        }
    }
    let mut driver = Driver {
        simulation: &simulation,
        nodes,
        workload,
        queues: None,
        clients: Vec::new(),
        rng,
    };
    if let Err(what) = driver.run() {
        context.unexpected(what);
    }
    let history = context.take_history();
    if verbosity == Verbosity::History {
        history.print();
    }
    let mut outcome = Outcome::from_history(&history, simulation.trace_hash(), simulation.now());
    if let Some(bucket) = driver.workload.shared.bucket.get() {
        outcome.tally.tiers = bucket.census.counts();
    }
    // A process that is still running would keep the whole simulation in memory.
    for node in driver
        .nodes
        .iter()
        .map(|it| &it.node)
        .chain(&driver.clients)
    {
        simulation.crash(node, Crash::Process);
    }
    let ledger = driver.workload.shared.ledger.borrow();
    (outcome.tally.acknowledged, outcome.tally.read) = (ledger.acknowledged_batches, ledger.reads);
    outcome
}

fn create_nodes<'a>(
    simulation: &'a Simulation,
    count: i32,
    tuning: Option<Tuning>,
    rng: &mut Rng,
) -> Vec<Broker<'a>> {
    let hosts = hosts(simulation, count);
    let voter = |(id, host): (i32, &NodeHandle)| format!("{id}@{}", host.address(CLUSTER_PORT));
    let voters: Vec<String> = (1..).zip(&hosts).map(voter).collect();
    let expiration_ms = rng.pick(&[150, 600, 86_400_000]);
    let evicts = rng.percent(40);
    let member = |(id, host): (i32, NodeHandle)| {
        let mut settings = vec![
            format!("node.id={id}"),
            format!("advertised={}", host.address(PORT)),
            format!("producer.id.expiration.ms={expiration_ms}"),
            "log.retention.check.interval.ms=200".to_owned(),
            "log.cleaner.backoff.ms=150".to_owned(),
            "log.roll.ms=1000".to_owned(),
        ];
        settings.extend(queues::SETTINGS.map(str::to_owned));
        settings.extend(tuning.iter().flat_map(Tuning::settings));
        if count > 1 {
            settings.extend([
                format!("quorum.voters={}", voters.join(",")),
                // One node has no replica, so a partition can move to a new one.
                "default.replication.factor=2".to_owned(),
                "broker.session.timeout.ms=500".to_owned(),
            ]);
        }
        let mut config = draw_config(Directories::One, &settings, rng);
        config.offsets_partitions = config.offsets_partitions.min(2);
        if let Some(tuning) = tuning {
            tuning.apply(&mut config);
        }
        if evicts {
            // Far below the smallest valid setting, and different on each node.
            config.producers_max = rng.pick(&[2, 6, 16]);
        }
        Broker::member(simulation, host, config)
    };
    (1..).zip(hosts).map(member).collect()
}

impl Driver<'_> {
    fn run(&mut self) -> Result<(), String> {
        self.trace(&format!("{:?}", self.workload.shared.plan));
        self.begin(Cause::Failure);
        for node in self.ids() {
            self.begin(Cause::Disconnect(node));
            self.start(node);
        }
        self.heal()?;
        self.begin(Cause::Failure);
        self.clients.push(self.workload.spawn(self.simulation));
        let shared = Rc::clone(&self.workload.shared);
        self.wait_until("the topics are not created", |_| shared.has_topics.get())?;
        self.queues = (shared.plan.has_queues).then(|| Queues::draw(&shared, self.rng.fork()));
        (self.clients).extend(self.queues.as_ref().map(|it| it.spawn(self.simulation)));
        self.heal()?;
        let count = self.rng.between(1, 4);
        let outage_at = self.rng.between(1, count);
        // Locks and waiting fetches are checked only after the aftermath of a fault.
        let calm_max_ms = if self.queues.is_some() { 4_500 } else { 2_500 };
        for index in 1..=count {
            self.interrupt_store();
            self.wait(calm_max_ms);
            match shared.plan.unreplicated_on {
                Some(node) if index == outage_at => self.outage(node)?,
                _ => self.step()?,
            }
            if self.rng.percent(70) {
                self.heal()?;
            }
        }
        self.heal()?;
        self.wait(calm_max_ms);
        if let Some(bucket) = shared.bucket.get() {
            bucket.calm(self.simulation.now());
        }
        shared.context.finish();
        self.wait_until("clients do not finish in a healthy cluster", |_| {
            shared.context.is_idle()
        })?;
        self.heal()?;
        let audit = runtime::timeout(AUDIT_TIMEOUT, async {
            self.workload.audit().await;
            if let Some(queues) = &self.queues {
                Box::pin(queues.audit()).await;
            }
        });
        let audited = self.simulation.block_on(Box::pin(audit));
        audited.map_err(|_| "the audit does not finish in a healthy cluster".to_owned())?;
        let Some(bucket) = shared.bucket.get() else {
            return Ok(());
        };
        self.wait_until("a deleted topic leaves objects", |it| {
            let shards = it.node(1).shards();
            shards.is_some_and(|all| bucket.has_only_tiers_of(&all[0].image()))
        })
    }

    /// Sometimes makes the store unavailable for a while. That is not recorded as a fault, because
    /// it excuses no error, and no delay of a producer or of an untiered partition.
    fn interrupt_store(&mut self) {
        let shared = Rc::clone(&self.workload.shared);
        let is_faulty = shared.plan.tuning.is_some_and(|it| !it.is_prompt);
        if let Some(bucket) = shared.bucket.get()
            && is_faulty
            && self.rng.percent(50)
        {
            let outage = Outage::draw(&self.ids(), &mut self.rng);
            self.trace(&format!("the store has an {outage:?}"));
            bucket.outage.set(Some(outage));
            self.wait(3_000);
            bucket.outage.set(None);
            self.trace("the store is back");
        }
    }

    fn step(&mut self) -> Result<(), String> {
        let all = self.ids();
        let mut steps = STEPS.to_vec();
        if self.queues.is_some() {
            steps.extend(QUEUES_STEPS);
        }
        let (step, node) = (self.rng.pick(&steps), self.rng.pick(&all));
        self.trace(&format!("{step:?}, node {node}"));
        self.begin(Cause::Failure);
        let host = self.node(node).node.clone();
        match step {
            Step::Crash(crash) => {
                self.crash(node, crash);
                self.wait(1_500);
                self.start(node);
            }
            Step::Blackout => {
                for &node in &all {
                    self.crash(node, Crash::Power);
                }
                for node in all {
                    self.wait(100);
                    self.start(node);
                }
            }
            Step::Stop => {
                self.begin(Cause::Disconnect(node));
                self.node(node).request_stop();
                let stopped = self.node(node).wait_stopped();
                stopped.map_err(|error| format!("node {node}: {error}"))?;
                self.wait(500);
                self.start(node);
            }
            Step::Reset => {
                self.begin(Cause::Disconnect(node));
                self.simulation.reset_connections(&host);
            }
            Step::Pause => {
                self.simulation.pause(&host);
                self.wait(2_000);
                self.simulation.resume(&host);
            }
            Step::SlowDisk => {
                host.set_disk(InjectedFault::SlowDisk.disk());
                self.wait(1_000);
                host.set_disk(DiskPlan::default());
            }
            Step::Partition => self.partition(node),
            Step::Partial(fault) => self.fail_partially(node, fault),
            Step::UncleanElection => self.elect_uncleanly(node)?,
            Step::LostWrite => self.lose_write(),
        }
        Ok(())
    }

    fn fail_partially(&mut self, node: i32, fault: Partial) {
        self.begin(Cause::Disconnect(node));
        let (host, root) = (self.node(node).node.clone(), Path::new("/"));
        let mut sync_time = Duration::ZERO;
        match fault {
            Partial::HungDisk => host.hang_directory(root),
            Partial::SlowSyncs => {
                sync_time = Duration::from_millis(self.rng.pick(&[200, 700, 3_000]));
                host.set_disk(slow_syncs("/", sync_time));
            }
            Partial::HungShard => {
                let count = self.node(node).shards().map_or(1, |it| it.len());
                let shard = u16::try_from(self.rng.index(count)).expect("a node has few shards");
                self.simulation.pause_shard(&host, ShardId(shard));
            }
            Partial::BlockedPort => self.simulation.block_port(&host, CLUSTER_PORT),
        }
        self.wait(7_000);
        host.resume_directory(root);
        host.set_disk(DiskPlan::default());
        self.simulation.resume(&host);
        self.simulation.unblock_port(&host, CLUSTER_PORT);
        // A sync that has begun stays slow, and can get the node fenced after it looked healthy.
        let synced = self.simulation.now().after(sync_time);
        (self.workload.shared.faults.borrow_mut()).end(Cause::Failure, synced);
        self.begin(Cause::Failure);
    }

    fn lose_write(&mut self) {
        let count = || self.queues.as_ref().map(Queues::sole_job_count);
        let (before, node) = (count(), self.workload.shared.plan.sole_node());
        let _timed_out = (self.simulation).run_until(Duration::from_secs(2), || count() > before);
        self.wait(50);
        self.trace(&format!("node {node} loses power"));
        self.crash(node, Crash::Power);
        self.wait(500);
        self.start(node);
    }

    /// Lets a node fall behind, and elects it for the partitions of [`LOSSY_JOBS`] that it shares
    /// with another node, which is down by then.
    fn elect_uncleanly(&mut self, stale: i32) -> Result<(), String> {
        let mut others = self.ids();
        others.retain(|&it| it != stale);
        if others.is_empty() {
            return Ok(());
        }
        let leader = self.rng.pick(&others);
        self.crash(stale, Crash::Process);
        self.simulation.run_for(Duration::from_secs(2));
        self.wait(1_000);
        self.trace(&format!("node {leader} makes way for node {stale}"));
        self.crash(leader, Crash::Process);
        self.start(stale);
        let request = elect_leaders::Request {
            election_type: 1,
            topic_partitions: Some(vec![elect_leaders::Topic {
                topic: LOSSY_JOBS.to_owned(),
                partitions: topics::partitions(LOSSY_JOBS).map(|it| it.1).collect(),
            }]),
            timeout_ms: 1_000,
        };
        let mut caller = Caller::new(&self.workload.shared, self.rng.fork());
        for _ in 0..6 {
            self.simulation.run_for(Duration::from_millis(500));
            let elect = caller.call_once(Target::Node(stale), &request, i16::MAX);
            let _any_result = self.simulation.block_on(Box::pin(elect));
        }
        self.start(leader);
        // A second election must not bring back the records that this one has lost.
        self.heal()
    }

    fn partition(&mut self, node: i32) {
        let mut links = Vec::new();
        for other in self.ids().into_iter().filter(|&it| it != node) {
            let [near, far] = [node, other].map(|it| self.node(it).node.clone());
            links.extend([(near.clone(), far.clone()), (far, near)]);
        }
        links.retain(|_| self.rng.percent(70));
        for (from, to) in &links {
            self.simulation.cut_link(from, to);
        }
        self.wait(3_000);
        for (from, to) in &links {
            self.simulation.restore_link(from, to);
        }
    }

    /// Keeps the node of the unreplicated partition down for so long that every transaction that
    /// does not need it must end. All other partitions must be able to do without that node.
    fn outage(&mut self, node: i32) -> Result<(), String> {
        let shared = Rc::clone(&self.workload.shared);
        shared.holds_replicas.set(true);
        let has_moved =
            |it: &mut Self| !shared.faults.borrow().is_active(Cause::Move) && it.is_healthy(None);
        self.wait_until("a move does not finish", has_moved)?;
        self.trace(&format!("Outage, node {node}"));
        self.begin(Cause::Failure);
        self.begin(Cause::Outage);
        self.crash(node, Crash::Process);
        self.wait_until("the other nodes do not take over", |it| {
            it.is_healthy(Some(node))
        })?;
        self.end(Cause::Failure);
        self.simulation
            .run_for(AFTERMATH + TIMEOUT / 2 + PROGRESS_MAX);
        self.trace("the outage ends");
        self.begin(Cause::Failure);
        self.end(Cause::Outage);
        self.start(node);
        shared.holds_replicas.set(false);
        Ok(())
    }

    /// Waits until all replicas are in sync, which ends the faults so far.
    fn heal(&mut self) -> Result<(), String> {
        self.wait_until("the cluster does not heal", |it| it.is_healthy(None))?;
        self.trace("the cluster is healthy");
        self.end(Cause::Failure);
        for node in self.ids() {
            self.end(Cause::Disconnect(node));
        }
        Ok(())
    }

    /// Returns whether every node except `down` is ready, and reports a healthy cluster.
    fn is_healthy(&mut self, down: Option<i32>) -> bool {
        let mut up = self.ids();
        up.retain(|&it| Some(it) != down);
        if !up.iter().all(|&it| self.node(it).is_ready()) {
            return false;
        }
        let mut caller = Caller::new(&self.workload.shared, self.rng.fork());
        let request = client::metadata::request(None, false);
        self.simulation.block_on(Box::pin(async {
            for &node in &up {
                let response = caller.call_once(Target::Node(node), &request, NAMES_VERSION_MAX);
                if !response.await.is_ok_and(|it| shows_healthy(&it, &up)) {
                    return false;
                }
            }
            true
        }))
    }

    fn wait_until(
        &mut self,
        failure: &str,
        condition: impl Fn(&mut Self) -> bool,
    ) -> Result<(), String> {
        let deadline = self.simulation.now().after(HEALING_TIMEOUT);
        while !condition(self) {
            if self.simulation.now() > deadline {
                let causes: Vec<String> = self.nodes.iter().filter_map(Broker::failure).collect();
                return Err(format!("{failure}; the failures of nodes are {causes:?}"));
            }
            self.simulation.run_for(POLL_INTERVAL);
        }
        Ok(())
    }

    fn crash(&self, node: i32, crash: Crash) {
        self.begin(Cause::Disconnect(node));
        self.workload
            .shared
            .context
            .record_event(Event::Failed(match crash {
                Crash::Process => Fault::Kill,
                Crash::Power => Fault::PowerFailure,
            }));
        self.node(node).crash(crash);
    }

    fn start(&mut self, node: i32) {
        let has_queues = self.workload.shared.plan.has_queues;
        let shards = (self.rng).pick(if has_queues { &[1, 2, 3] } else { &[1, 1, 2] });
        self.nodes[index_of(node)].start(shards);
    }

    fn wait(&mut self, most_ms: u64) {
        let time_us = self.rng.between(0, most_ms * 1_000);
        self.simulation.run_for(Duration::from_micros(time_us));
    }

    fn begin(&self, cause: Cause) {
        self.workload
            .shared
            .faults
            .borrow_mut()
            .begin(cause, self.simulation.now());
    }

    fn end(&self, cause: Cause) {
        self.workload
            .shared
            .faults
            .borrow_mut()
            .end(cause, self.simulation.now());
    }

    fn trace(&self, what: &str) {
        let line = format!("{:.3?} {what}", self.simulation.now().since_start());
        self.workload
            .shared
            .context
            .record_event(Event::Action(line));
    }

    fn ids(&self) -> Vec<i32> {
        (1..).take(self.nodes.len()).collect()
    }

    fn node(&self, node: i32) -> &Broker<'_> {
        &self.nodes[index_of(node)]
    }
}

fn index_of(node: i32) -> usize {
    usize::try_from(node - 1).expect("node IDs start at 1")
}

/// Returns whether exactly the nodes in `up` are active, lead, and are in sync.
fn shows_healthy(response: &metadata::Response, up: &[i32]) -> bool {
    let is_healthy = |topic: &metadata::Topic, partition: &metadata::Partition| {
        let (replicas, isr) = (&partition.replica_nodes, &partition.isr_nodes);
        let is_unreplicated = topic.name.as_deref().is_some_and(topics::is_unreplicated);
        let is_offline = is_unreplicated && !up.contains(&replicas[0]);
        is_offline
            || (up.contains(&partition.leader_id)
                && replicas
                    .iter()
                    .all(|it| isr.contains(it) == up.contains(it)))
    };
    let mut topics = response.topics.iter();
    response.brokers.len() == up.len()
        && topics.all(|topic| topic.partitions.iter().all(|it| is_healthy(topic, it)))
}
