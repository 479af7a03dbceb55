//! The hosts of a mirror run, and the passing of time, during which every observation is judged.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use controller::image::Configs;
use mirror::{Doubt, Monitor, Side};
use runtime::sim::{Crash, NodeHandle, Simulation};
use types::TopicId;
use types::mirror::{SOURCE_KEY, Source};

use super::caller::{Caller, Sided};
use super::copier;
use super::ledger::{Bounds, Ledger, Mirror};
use super::logs::Log;
use super::plan::Plan;
use super::replicas::{publish, replicas};
use super::state::{Site, State};
use crate::checkers::Checked;
use crate::harness::cluster::Cluster;
use crate::harness::driver::Driver;
use crate::harness::settings::{Directories, draw_config};
use crate::rng::Rng;

/// The time in which a leader finds and aborts a transaction that no coordinator knows.
const SWEEP_TIME: Duration = Duration::from_secs(125);

pub(super) const COPIERS: [usize; 2] = [0, 1];

pub(super) struct Run {
    pub(super) state: Rc<State>,
    pub(super) rng: Rng,
    source: Rc<Cluster>,
    target: Rc<Cluster>,
    /// The copiers that are running.
    pub(super) copiers: BTreeMap<usize, (NodeHandle, Monitor)>,
    /// The partition count and the configs that each topic had after its promotion.
    pub(super) shapes: BTreeMap<TopicId, (usize, Configs)>,
    /// The number of the source's power failures that the ledger knows of.
    power_failures: Cell<u64>,
}

impl Driver for Run {
    const PATIENCE: Duration = Duration::from_secs(30);

    fn simulation(&self) -> &Simulation {
        &self.source.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Tells the ledger how far the nodes have come, and then has it judge what clients have seen.
    fn inspect(&self) -> Checked {
        let (state, mut ledger) = (&self.state, self.state.ledger.borrow_mut());
        if publish(&self.source, &state.source) {
            for topic in state.source.image.borrow().topics() {
                if !ledger.incarnations.contains(&topic.id) {
                    ledger.incarnations.push(topic.id);
                }
            }
        }
        // The topics of such a source have `durability=os`.
        let is_fragile = state.plan.loses_records && state.plan.source_nodes == 1;
        let power_failures = self.source.power_failures();
        if self.power_failures.replace(power_failures) < power_failures && is_fragile {
            (ledger.lossy).extend(state.source.partitions().into_iter().map(|it| it.0));
        }
        for ((key, _), leadership) in &mut ledger.unreplicated {
            leadership.take_if(|it| state.source.leadership(key) != Some(*it));
        }
        if publish(&self.target, &state.target) {
            self.note_mirrors(&mut ledger);
        }
        for (log, bounds, _) in replicas(&self.source) {
            ledger.reached.entry(log).or_default().raise(bounds);
        }
        for (log, bounds, _) in replicas(&self.target) {
            ledger.reached.entry(log).or_default().raise(bounds);
            let own = ledger.bounds(log);
            if let Some(mirror) = ledger.mirrors.get(&log.0)
                && ledger.bounds((mirror.source, log.1)).start > own.high_watermark
                && own.last_stable < own.high_watermark
            {
                ledger.overtaken.insert(log.0);
            }
        }
        let mut observations = state.observations.take().into_iter();
        observations.try_for_each(|it| ledger.judge(it))
    }

    fn diagnose(&self) -> String {
        let failures = [self.source.failures(), self.target.failures()].concat();
        format!("the failures of nodes are {failures:?}")
    }
}

impl Run {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let plan = Plan::draw(&mut rng);
        Self::with_plan(seed, plan, &[], rng)
    }

    /// Gives the nodes of both clusters the `settings` too.
    pub(super) fn with_plan(seed: u64, plan: Plan, settings: &[String], mut rng: Rng) -> Self {
        let mut source = Cluster::with_seed(seed, plan.source_nodes, &rng);
        configure(&source, settings, &mut rng);
        let context = |_| Rc::clone(&source.context);
        let mut target = Cluster::new(&source.simulation, plan.target_nodes, &rng, context);
        configure(&target, settings, &mut rng);
        (source.node_name, target.node_name) = ("source node", "target node");
        let state = State {
            context: Rc::clone(&source.context),
            plan,
            source: Site::new(source.addresses()),
            target: Site::new(target.addresses()),
            ledger: Ledger::default().into(),
            observations: Vec::new().into(),
            stuck: Cell::new(None),
            is_quiet: Cell::new(false),
            are_groups_stopped: Cell::new(false),
            is_deleting_mirror: Cell::new(false),
            may_delete_mirrors: Cell::new(true),
        };
        Self {
            state: Rc::new(state),
            rng,
            source: Rc::new(source),
            target: Rc::new(target),
            copiers: BTreeMap::new(),
            shapes: BTreeMap::new(),
            power_failures: Cell::new(0),
        }
    }

    pub(super) fn cluster(&self, side: Side) -> &Rc<Cluster> {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    pub(super) fn caller(&mut self, side: Side) -> Caller {
        let state = Rc::clone(&self.state);
        Caller::new(
            &Sided {
                state,
                side,
                replica: None,
            },
            self.rng.fork(),
        )
    }

    pub(super) fn trace(&self, what: &str) {
        self.source.trace(what);
    }

    /// Runs a task on a host of its own.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) -> NodeHandle {
        self.source.spawn(task)
    }

    /// Starts a new copier process unless this one is running.
    pub(super) fn start_copier(&mut self, index: usize) {
        if index < self.state.plan.copiers && !self.copiers.contains_key(&index) {
            let (machine, monitor) = mirror::copy(copier::options(&self.state, true));
            let (state, rng) = (Rc::clone(&self.state), self.rng.fork());
            let name = format!("copier {index}");
            self.trace(&format!("{name} starts"));
            let host = self.spawn(async move {
                copier::drive(state, machine, &name, rng).await;
            });
            self.copiers.insert(index, (host, monitor));
        }
    }

    pub(super) fn kill_copier(&mut self, index: usize) {
        if let Some((host, _)) = self.copiers.remove(&index) {
            self.simulation().crash(&host, Crash::Process);
        }
    }

    fn note_mirrors(&self, ledger: &mut Ledger) {
        for topic in self.state.target.image.borrow().topics() {
            let mark = topic.configs.get(Doubt::KEY).and_then(|it| Doubt::of(it));
            if mark.is_some() && self.state.plan.forgets_tombstones {
                ledger.forgetful.insert(topic.name.to_string());
            }
            let source = topic.configs.get(SOURCE_KEY);
            let source = source.and_then(|it| it.parse::<Source>().ok());
            match (source, ledger.mirrors.get_mut(&topic.id)) {
                (Some(source), None) => {
                    self.trace(&format!("{} is a mirror as {}", topic.name, topic.id));
                    let mirror = Mirror {
                        name: topic.name.to_string(),
                        source: source.topic_id,
                        is_promoted: false,
                        sealed: None,
                    };
                    ledger.mirrors.insert(topic.id, mirror);
                }
                (None, Some(mirror)) => mirror.is_promoted = true,
                _ => {}
            }
        }
    }

    /// Returns the current offsets of each partition's leader.
    pub(super) fn leaders(&self, side: Side) -> BTreeMap<Log, Bounds> {
        let mut leaders = BTreeMap::new();
        let replicas = replicas(self.cluster(side)).into_iter();
        leaders.extend(replicas.filter(|it| it.2).map(|it| (it.0, it.1)));
        leaders
    }

    /// Lets the target sweep for hanging transactions twice, while all clients and copiers pause.
    pub(super) fn wait_for_sweeps(&self) -> Checked {
        self.trace("the target sweeps");
        let were_open = Side::BOTH.map(|it| self.state.site(it).is_open.replace(false));
        self.state.is_quiet.set(true);
        for (host, _) in self.copiers.values() {
            self.simulation().pause(host);
        }
        for _ in 0..SWEEP_TIME.as_secs() * 10 {
            self.simulation().run_for(Duration::from_millis(100));
            self.inspect()?;
        }
        for (host, _) in self.copiers.values() {
            self.simulation().resume(host);
        }
        self.state.is_quiet.set(false);
        for (side, was_open) in Side::BOTH.into_iter().zip(were_open) {
            self.state.site(side).is_open.set(was_open);
        }
        Ok(())
    }

    /// Starts every node of a cluster, and waits until all replicas are in sync.
    pub(super) fn heal(&self, side: Side) -> Checked {
        self.cluster(side).start_all();
        self.expect(&format!("{side} does not heal"), |it| {
            it.cluster(side)
                .is_healthy_with(&it.state.site(side).image.borrow())
        })
    }

    /// Ends the operator's deletions of mirrors, which must not hit a promoted topic.
    pub(super) fn keep_mirrors(&self) -> Checked {
        self.state.may_delete_mirrors.set(false);
        self.expect("a deletion does not finish", |it| {
            !it.state.is_deleting_mirror.get()
        })
    }

    /// Waits until a cluster's own clients have finished their work.
    pub(super) fn close(&self, side: Side) -> Checked {
        self.trace(&format!("the clients of {side} stop"));
        self.state.site(side).is_open.set(false);
        self.expect("clients do not finish", |it| {
            it.state.site(side).busy.get() == 0
        })
    }
}

fn configure(cluster: &Cluster, further: &[String], rng: &mut Rng) {
    for (node, broker) in cluster.nodes() {
        let mut settings = cluster.membership_with_two_replicas(node);
        settings.extend([
            "log.retention.check.interval.ms=200".to_owned(),
            "log.cleaner.backoff.ms=150".to_owned(),
            "log.roll.ms=1000".to_owned(),
        ]);
        settings.extend_from_slice(further);
        let mut config = draw_config(Directories::One, &settings, rng);
        config.offsets_partitions = config.offsets_partitions.min(2);
        broker.configure(config);
    }
}
