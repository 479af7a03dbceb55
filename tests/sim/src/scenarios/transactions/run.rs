//! The course of a transactions run, which a queues run shares: one to six nodes that soon forget
//! their producers, under faults whose beginning and end are recorded.

use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, Simulation};
use types::NodeId;
use wire::messages::metadata;

use super::caller::{Caller, Shared};
use super::operator::Operator;
use super::periods::{AFTERMATH, Cause, PROGRESS_MAX, Periods};
use super::plan::Plan;
use super::producer::TIMEOUT;
use super::topics;
use super::unsynced::Committer;
use super::workload::Workload;
use crate::checkers::Checked;
use crate::harness::bucket::Bucket;
use crate::harness::caller::NAMES_VERSION_MAX;
use crate::harness::cluster::Cluster;
use crate::harness::driver::Driver;
use crate::harness::fault::{Class, Fault};
use crate::harness::injection::Injection;
use crate::harness::selection::Faults;
use crate::harness::settings::{Directories, draw_config};
use crate::harness::tuning::Tuning;
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;

pub(crate) const FAULTS: Faults<Plan> = Faults {
    weights: &[
        (Fault::Kill, 30),
        (Fault::PowerFailure, 30),
        (Fault::Blackout, 30),
        (Fault::Stop, 60),
        (Fault::Pause, 30),
        (Fault::SlowDisk, 30),
        (Fault::Reset, 30),
        (Fault::Partition, 30),
        (Fault::FlippedBits, 15),
        (Fault::BadSectors, 15),
    ],
    exclusions: &[],
};

pub(crate) const AUDIT_TIMEOUT: Duration = Duration::from_mins(2);

/// What distinguishes the runs that use this driver.
pub(crate) struct Variant {
    pub(crate) draw_plan: fn(i32, &mut Rng) -> Plan,
    /// Further settings of the nodes.
    pub(crate) settings: &'static [&'static str],
    pub(crate) shard_counts: &'static [u16],
    /// `None` for a run without an object store.
    pub(crate) tuning: Option<Tuning>,
    /// The longest time between two steps.
    pub(crate) calm_max_ms: u64,
}

pub(crate) struct Run {
    pub(crate) cluster: Rc<Cluster>,
    pub(crate) shared: Rc<Shared>,
    pub(crate) rng: Rng,
    workload: Workload,
    /// Whether `__consumer_offsets` gets `durability=os`.
    has_unsynced_commits: bool,
    calm_max_ms: u64,
}

/// Executes a transactions run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let variant = Variant {
        draw_plan: Plan::for_nodes,
        settings: &[],
        shard_counts: &[1, 1, 2],
        tuning: None,
        calm_max_ms: 2_500,
    };
    let mut run = Run::new(seed, &variant);
    let checked = run.start_nodes().and_then(|()| {
        if run.has_unsynced_commits {
            run.check_quiet_commits()?;
        }
        run.start_clients()?;
        let step = |run: &mut Run| {
            let injection = run.draw(&FAULTS);
            run.suffer(injection)
        };
        run.take_steps(|_| Ok(()), step)?;
        run.conclude()
    });
    run.outcome(checked, verbosity)
}

impl Driver for Run {
    const PATIENCE: Duration = Duration::from_secs(30);
    const POLL_INTERVAL: Duration = Duration::from_millis(50);

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn diagnose(&self) -> String {
        format!("the failures of nodes are {:?}", self.cluster.failures())
    }
}

impl Run {
    pub(crate) fn new(seed: u64, variant: &Variant) -> Self {
        let mut rng = Rng::new(seed);
        let count = rng.pick(&[1, 1, 1, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 6]);
        let mut cluster = Cluster::with_seed(seed, count, &rng);
        cluster.shard_counts = variant.shard_counts;
        configure(&cluster, variant, &mut rng);
        let plan = Plan {
            tuning: variant.tuning,
            ..(variant.draw_plan)(count, &mut rng)
        };
        let workload = Workload::new(&cluster.context, plan, Periods::default(), rng.fork());
        if let Some(tuning) = variant.tuning {
            let new = || Rc::new(Bucket::new(tuning.conditions, rng.fork()));
            let bucket = workload.shared.bucket.get_or_init(new);
            for node in cluster.ids() {
                cluster.set_store(node, bucket);
            }
        }
        Self {
            cluster: Rc::new(cluster),
            shared: Rc::clone(&workload.shared),
            rng,
            workload,
            has_unsynced_commits: seed % 4 == 1,
            calm_max_ms: variant.calm_max_ms,
        }
    }

    pub(crate) fn outcome(&self, checked: Checked, verbosity: Verbosity) -> Outcome {
        let mut outcome = self.cluster.outcome(checked, verbosity);
        if let Some(bucket) = self.shared.bucket.get() {
            outcome.tally.tiers = bucket.census.counts();
        }
        let ledger = self.shared.ledger.borrow();
        outcome.tally.acknowledged = ledger.acknowledged_batches;
        outcome.tally.read = ledger.reads;
        outcome
    }

    /// Starts the nodes and the transactional clients, and waits for their topics.
    pub(crate) fn start(&self) -> Checked {
        self.start_nodes()?;
        self.start_clients()
    }

    fn start_nodes(&self) -> Checked {
        self.cluster.trace(&format!("{:?}", self.shared.plan));
        self.begin(Cause::Failure);
        for node in self.cluster.ids() {
            self.begin(Cause::Disconnect(node.0));
        }
        self.cluster.start_all();
        self.heal()
    }

    fn start_clients(&self) -> Checked {
        self.begin(Cause::Failure);
        self.workload.start(&self.cluster);
        self.expect("the topics are not created", |it| {
            it.shared.has_topics.get()
        })
    }

    /// Takes a few steps, one of which is the outage if the plan has one. `prepare` comes before the
    /// calm that precedes each.
    pub(crate) fn take_steps(
        &mut self,
        prepare: impl Fn(&mut Self) -> Checked,
        step: impl Fn(&mut Self) -> Checked,
    ) -> Checked {
        self.heal()?;
        if self.has_unsynced_commits {
            self.check_unsynced_commits()?;
        }
        let count = self.rng.between(1, 4);
        let outage_at = self.rng.between(1, count);
        for index in 1..=count {
            prepare(self)?;
            self.wait(0, self.calm_max_ms)?;
            match self.shared.plan.unreplicated_on {
                Some(node) if index == outage_at => self.outage(NodeId(node))?,
                _ => step(self)?,
            }
            if self.rng.percent(70) {
                self.heal()?;
            }
        }
        Ok(())
    }

    /// Cuts the power after plain offset commits before any other client has started, because each
    /// transaction syncs the commits that precede it.
    fn check_quiet_commits(&mut self) -> Checked {
        let mut operator = Operator::new(Caller::draw(&self.shared, self.rng.fork()));
        self.finish(
            "a topic's creation",
            Box::pin(operator.create(topics::PLAIN)),
        )?;
        let mut committer = Committer::new(Caller::draw(&self.shared, self.rng.fork()));
        self.finish("a change of durability", Box::pin(committer.configure()))?;
        for _ in 0..2 {
            self.heal()?;
            self.finish(
                "plain offset commits",
                Box::pin(committer.write(&[0, 0, 5])),
            )?;
            for node in self.cluster.ids() {
                self.crash(node, Crash::Power);
            }
            self.cluster.start_all();
            self.heal()?;
            self.finish("an offset fetch", Box::pin(committer.check(true)))?;
            if self.cluster.ids().len() == 3 {
                self.check_first_to_fail(&mut committer)?;
            }
        }
        Ok(())
    }

    /// Kills a node, and cuts the power of the others as soon as it has left the ISR. Only an
    /// out-of-sync replica then has the last commits.
    fn check_first_to_fail(&mut self, committer: &mut Committer) -> Checked {
        let late = self.rng.pick(&self.cluster.ids());
        // The node must lead nothing, because a new leader syncs its journal.
        self.crash(late, Crash::Process);
        self.expect("the other nodes do not take over", |it| {
            it.is_healthy(Some(late))
        })?;
        self.cluster.start(late);
        self.heal()?;
        self.finish("plain offset commits", Box::pin(committer.write(&[5, 15])))?;
        self.crash(late, Crash::Process);
        let is_fenced = |it: &Self| {
            let shards = it.cluster.shards();
            let mut images = shards.iter().map(|shard| shard.image());
            images.any(|image| image.broker(late).is_some_and(|broker| broker.is_fenced))
        };
        for _ in 0..40 {
            self.until(Duration::from_millis(1), is_fenced)?;
        }
        self.cluster
            .trace(&format!("node {late} is fenced: {}", is_fenced(self)));
        let others = self.cluster.others(late);
        for &node in &others {
            self.crash(node, Crash::Power);
        }
        self.return_late(committer, &others, late)
    }

    /// Stops syncing plain offset commits for the rest of the run, and crashes nodes right after a
    /// few of them.
    fn check_unsynced_commits(&mut self) -> Checked {
        let mut committer = Committer::new(Caller::draw(&self.shared, self.rng.fork()));
        self.finish("a change of durability", Box::pin(committer.configure()))?;
        for _ in 0..2 {
            self.finish(
                "plain offset commits",
                Box::pin(committer.write(&[0, 0, 1, 5])),
            )?;
            let crash = self.rng.pick(&[Crash::Process, Crash::Power, Crash::Power]);
            let mut nodes = self.cluster.ids();
            if self.rng.percent(30) {
                nodes = vec![self.rng.pick(&nodes)];
            }
            for &node in &nodes {
                self.crash(node, crash);
            }
            self.wait(0, 500)?;
            for &node in &nodes {
                self.cluster.start(node);
            }
            self.heal()?;
            let may_lose = crash == Crash::Power && nodes == self.cluster.ids();
            self.finish("an offset fetch", Box::pin(committer.check(may_lose)))?;
        }
        if self.cluster.ids().len() > 1 {
            self.check_late_return(&mut committer)?;
        }
        Ok(())
    }

    /// Cuts the power of two nodes and kills the others, so that some replica keeps every commit.
    /// One node returns only after the others could have held elections without it.
    fn check_late_return(&mut self, committer: &mut Committer) -> Checked {
        self.finish(
            "plain offset commits",
            Box::pin(committer.write(&[1, 3, 5])),
        )?;
        let mut nodes = self.cluster.ids();
        let first = self.rng.index(nodes.len());
        nodes.rotate_left(first);
        for (index, &node) in nodes.iter().enumerate() {
            self.crash(
                node,
                if index < 2 {
                    Crash::Power
                } else {
                    Crash::Process
                },
            );
        }
        let late = nodes.remove(self.rng.pick(&[0, 2, 2, 2]));
        self.return_late(committer, &nodes, late)
    }

    /// Starts `nodes`, perhaps changes the durability, and then starts `late`. No commit may be lost.
    fn return_late(
        &mut self,
        committer: &mut Committer,
        nodes: &[NodeId],
        late: NodeId,
    ) -> Checked {
        for &node in nodes {
            self.wait(0, 100)?;
            self.cluster.start(node);
        }
        self.expect("a majority of the nodes does not start", |it| {
            nodes.iter().all(|&node| it.cluster.node(node).is_ready())
        })?;
        let durability = self
            .rng
            .pick(&[Some("os"), Some("os"), Some("group"), None]);
        self.finish(
            "a change of durability",
            Box::pin(committer.set_durability(durability)),
        )?;
        self.wait(0, 1_500)?;
        self.cluster.start(late);
        self.heal()?;
        self.finish("an offset fetch", Box::pin(committer.check(false)))?;
        self.finish("a change of durability", Box::pin(committer.configure()))
    }

    /// Lets all clients finish in a healthy cluster, and audits the transactions.
    pub(crate) fn conclude(&mut self) -> Checked {
        self.heal()?;
        self.wait(0, self.calm_max_ms)?;
        if let Some(bucket) = self.shared.bucket.get() {
            bucket.calm(self.simulation().now());
        }
        self.shared.context.finish();
        self.expect("clients do not finish in a healthy cluster", |it| {
            it.shared.context.is_idle()
        })?;
        self.await_repairs(&self.cluster)?;
        self.heal()?;
        self.finish_within(AUDIT_TIMEOUT, "the audit", self.workload.audit())
    }

    pub(crate) fn draw(&mut self, faults: &Faults<Plan>) -> Injection {
        let plan = &self.shared.plan;
        let fault = self.cluster.draw_fault(faults, plan, &mut self.rng);
        let mut nodes = self.cluster.ids();
        if fault.is_damage() {
            // Nothing could replace the records of a sole replica.
            nodes.retain(|it| it.0 != plan.sole_node());
        }
        self.cluster.draw(self.rng.pick(&nodes), fault)
    }

    /// Injects a fault for a while, and records what it excuses.
    pub(crate) fn suffer(&mut self, injection: Injection) -> Checked {
        let (cluster, fault, sync_time) = (
            Rc::clone(&self.cluster),
            injection.fault,
            injection.sync_time,
        );
        self.begin(Cause::Failure);
        let may_close_connections = fault.fails_disk()
            || fault.delays_reads()
            || matches!(fault.class(), Class::Exit | Class::Damage)
            || matches!(
                fault,
                Fault::HungShard
                    | Fault::HungDisk
                    | Fault::SlowSyncs
                    | Fault::FewDescriptors
                    | Fault::Reset
                    | Fault::FlakyNetwork
                    | Fault::BlockedPort
                    | Fault::CappedDisk
                    | Fault::BadMetadata
            );
        for node in cluster.ids() {
            if may_close_connections && (node == injection.node || fault.is_cluster_wide()) {
                self.begin(Cause::Disconnect(node.0));
            }
        }
        if matches!(fault, Fault::ClockJump | Fault::WrongClock) {
            self.shared.faults.borrow_mut().move_clock();
        }
        self.disturb(&cluster, injection)?;
        if matches!(fault, Fault::SlowSyncs | Fault::SlowReads) {
            // One that has begun stays slow, and can get the node fenced after it looked healthy.
            let synced = self.simulation().now().after(sync_time);
            self.shared.faults.borrow_mut().end(Cause::Failure, synced);
            self.begin(Cause::Failure);
        }
        Ok(())
    }

    /// Keeps the node of the unreplicated partition down for so long that every transaction that
    /// does not need it must end. All other partitions must be able to do without that node.
    fn outage(&self, node: NodeId) -> Checked {
        self.shared.holds_replicas.set(true);
        self.expect("a move does not finish", |it| {
            let is_moving = it.shared.faults.borrow().is_active(Cause::Move);
            !is_moving && it.is_healthy(None)
        })?;
        self.cluster.trace("an outage begins");
        self.begin(Cause::Outage);
        self.crash(node, Crash::Process);
        self.expect("the other nodes do not take over", |it| {
            it.is_healthy(Some(node))
        })?;
        self.end(Cause::Failure);
        (self.simulation()).run_for(AFTERMATH + TIMEOUT / 2 + PROGRESS_MAX);
        self.begin(Cause::Failure);
        self.end(Cause::Outage);
        self.cluster.start(node);
        self.shared.holds_replicas.set(false);
        Ok(())
    }

    /// Waits until all replicas are in sync, which ends the faults so far.
    pub(crate) fn heal(&self) -> Checked {
        self.expect("the cluster does not heal", |it| it.is_healthy(None))?;
        self.cluster.trace("the cluster is healthy");
        self.end(Cause::Failure);
        for node in self.cluster.ids() {
            self.end(Cause::Disconnect(node.0));
        }
        Ok(())
    }

    /// Returns whether every node except `down` is ready, and reports a healthy cluster.
    fn is_healthy(&self, down: Option<NodeId>) -> bool {
        let mut up = self.cluster.ids();
        up.retain(|&it| Some(it) != down);
        if !up.iter().all(|&it| self.cluster.node(it).is_ready()) {
            return false;
        }
        let mut caller = Caller::draw(&self.shared, self.rng.clone());
        let request = client::metadata::request(None, false);
        let ids: Vec<i32> = up.iter().map(|it| it.0).collect();
        self.simulation().block_on(Box::pin(async {
            for node in up {
                let response = caller.call(node, &request, NAMES_VERSION_MAX).await;
                if !response.is_some_and(|it| shows_healthy(&it, &ids)) {
                    return false;
                }
            }
            true
        }))
    }

    pub(crate) fn crash(&self, node: NodeId, crash: Crash) {
        self.begin(Cause::Failure);
        self.begin(Cause::Disconnect(node.0));
        self.cluster.crash(node, crash);
    }

    fn begin(&self, cause: Cause) {
        let now = self.simulation().now();
        self.shared.faults.borrow_mut().begin(cause, now);
    }

    fn end(&self, cause: Cause) {
        let now = self.simulation().now();
        self.shared.faults.borrow_mut().end(cause, now);
    }
}

fn configure(cluster: &Cluster, variant: &Variant, rng: &mut Rng) {
    let expiration_ms = rng.pick(&[150, 600, 86_400_000]);
    let evicts = rng.percent(40);
    for (node, broker) in cluster.nodes() {
        let mut settings = cluster.membership_with_two_replicas(node);
        settings.extend([
            format!("producer.id.expiration.ms={expiration_ms}"),
            "log.retention.check.interval.ms=200".to_owned(),
            "log.cleaner.backoff.ms=150".to_owned(),
            "log.roll.ms=1000".to_owned(),
        ]);
        settings.extend(variant.settings.iter().map(|&it| it.to_owned()));
        settings.extend(variant.tuning.iter().flat_map(Tuning::settings));
        let mut config = draw_config(Directories::One, &settings, rng);
        config.offsets_partitions = config.offsets_partitions.min(2);
        if let Some(tuning) = variant.tuning {
            tuning.apply(&mut config);
        }
        if evicts {
            // Far below the smallest valid setting, and different on each node.
            config.producers_max = rng.pick(&[2, 6, 16]);
        }
        broker.configure(config);
    }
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
