//! The hosts of a mirror run, and the passing of time, during which every observation is judged.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use controller::image::Configs;
use mirror::{Monitor, Side};
use runtime::sim::{Crash, NodeHandle, Simulation};
use runtime::{Either, Mesh};
use types::TopicId;
use types::mirror::{SOURCE_KEY, Source};

use super::caller::Caller;
use super::cluster::Cluster;
use super::copier;
use super::ledger::{Bounds, Checked, Ledger, Mirror, fail};
use super::logs::Log;
use super::plan::{COMPACTED, Plan};
use super::state::State;
use crate::harness::broker::Broker;
use crate::harness::context::ClientContext;
use crate::rng::Rng;

/// The timeout for a cluster to recover, for clients to finish, and for the copy to catch up.
pub(super) const HEALING_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The time in which a leader finds and aborts a transaction that no coordinator knows.
const SWEEP_TIME: Duration = Duration::from_secs(125);

pub(super) const COPIERS: [usize; 2] = [0, 1];

pub(super) struct Run<'a> {
    pub(super) simulation: &'a Simulation,
    pub(super) state: Rc<State>,
    pub(super) rng: Rng,
    source: Cluster<'a>,
    target: Cluster<'a>,
    /// The copiers that are running.
    pub(super) copiers: BTreeMap<usize, (NodeHandle, Monitor)>,
    /// The partition count and the configs that each topic had after its promotion.
    pub(super) shapes: BTreeMap<TopicId, (usize, Configs)>,
    /// Every host that is not a node.
    hosts: Vec<NodeHandle>,
}

impl<'a> Run<'a> {
    pub(super) fn new(simulation: &'a Simulation, mut rng: Rng) -> Self {
        let plan = Plan::draw(&mut rng);
        let source = Cluster::new(simulation, plan.source_nodes, &mut rng);
        let target = Cluster::new(simulation, plan.target_nodes, &mut rng);
        let mut ledger = Ledger::default();
        if plan.forgets_tombstones {
            ledger.forgetful.insert(COMPACTED.to_owned());
        }
        let state = State {
            context: Rc::new(ClientContext::for_cluster(source.site().brokers)),
            plan,
            source: source.site(),
            target: target.site(),
            ledger: ledger.into(),
            observations: Vec::new().into(),
            stuck: Cell::new(None),
            is_quiet: Cell::new(false),
            are_groups_stopped: Cell::new(false),
            is_deleting_mirror: Cell::new(false),
            may_delete_mirrors: Cell::new(true),
        };
        Self {
            simulation,
            state: Rc::new(state),
            rng,
            source,
            target,
            copiers: BTreeMap::new(),
            shapes: BTreeMap::new(),
            hosts: Vec::new(),
        }
    }

    pub(super) fn cluster(&self, side: Side) -> &Cluster<'a> {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    pub(super) fn caller(&mut self, side: Side) -> Caller {
        Caller::new(&self.state, side, self.rng.fork())
    }

    pub(super) fn trace(&self, what: &str) {
        self.state.trace(self.simulation.now(), what);
    }

    /// Starts a node unless it is running.
    pub(super) fn start_node(&mut self, side: Side, index: usize) {
        let node = match side {
            Side::Source => &mut self.source.nodes[index],
            Side::Target => &mut self.target.nodes[index],
        };
        if !node.node.is_running() {
            node.start(self.rng.pick(&[1, 1, 2]));
        }
    }

    /// Starts a new copier process unless this one is running.
    pub(super) fn start_copier(&mut self, index: usize) {
        if !self.copiers.contains_key(&index) {
            let (machine, monitor) = mirror::copy(copier::options(&self.state, false));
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
            self.simulation.crash(&host, Crash::Process);
        }
    }

    /// Runs a task on a host of its own.
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + 'static) -> NodeHandle {
        let task = Cell::new(Some(Box::pin(task)));
        let main = move |_: Mesh<(), ()>| task.take().expect("a client's host starts once");
        let host = self.simulation.spawn_node("client", 1, main);
        self.hosts.push(host.clone());
        host
    }

    /// Kills every process, because one that still runs would keep the simulation in memory.
    pub(super) fn end(&self) {
        let nodes = self.source.nodes.iter().chain(&self.target.nodes);
        for host in nodes.map(|it| &it.node).chain(&self.hosts) {
            self.simulation.crash(host, Crash::Process);
        }
    }

    /// Tells the ledger how far the nodes have come, and then has it judge what clients have seen.
    pub(super) fn inspect(&self) -> Checked {
        let (state, mut ledger) = (&self.state, self.state.ledger.borrow_mut());
        if self.source.publish(&state.source) {
            for topic in state.source.image.borrow().topics() {
                if !ledger.incarnations.contains(&topic.id) {
                    ledger.incarnations.push(topic.id);
                }
            }
        }
        for ((key, _), leadership) in &mut ledger.unreplicated {
            leadership.take_if(|it| state.source.leadership(key) != Some(*it));
        }
        if self.target.publish(&state.target) {
            self.note_mirrors(&mut ledger);
        }
        for (log, bounds, _) in self.source.replicas() {
            ledger.reached.entry(log).or_default().raise(bounds);
        }
        for (log, bounds, _) in self.target.replicas() {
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

    fn note_mirrors(&self, ledger: &mut Ledger) {
        for topic in self.state.target.image.borrow().topics() {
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
        let replicas = self.cluster(side).replicas().into_iter();
        leaders.extend(replicas.filter(|it| it.2).map(|it| (it.0, it.1)));
        leaders
    }

    /// Lets time pass until a condition holds, and returns whether it does.
    pub(super) fn until(
        &mut self,
        limit: Duration,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> Checked<bool> {
        let deadline = self.simulation.now().after(limit);
        loop {
            self.inspect()?;
            let (is_met, now) = (condition(self), self.simulation.now());
            if is_met || now >= deadline {
                return Ok(is_met);
            }
            (self.simulation).run_for(POLL_INTERVAL.min(deadline.since(now)));
        }
    }

    /// Fails with `failure` unless a condition holds soon.
    pub(super) fn expect(
        &mut self,
        failure: &str,
        condition: impl FnMut(&mut Self) -> bool,
    ) -> Checked {
        if self.until(HEALING_TIMEOUT, condition)? {
            return Ok(());
        }
        let nodes = self.source.nodes.iter().chain(&self.target.nodes);
        let causes: Vec<String> = nodes.filter_map(Broker::failure).collect();
        let what = format!("{failure}; the failures of nodes are {causes:?}");
        fail("progress", what)
    }

    pub(super) fn wait(&mut self, most_ms: u64) -> Checked {
        let time = Duration::from_micros(self.rng.between(0, most_ms * 1_000));
        self.until(time, |_| false).map(drop)
    }

    /// Lets the target sweep for hanging transactions twice, while all clients and copiers pause.
    pub(super) fn wait_for_sweeps(&mut self) -> Checked {
        self.trace("the target sweeps");
        let were_open = Side::BOTH.map(|it| self.state.site(it).is_open.replace(false));
        self.state.is_quiet.set(true);
        for (host, _) in self.copiers.values() {
            self.simulation.pause(host);
        }
        for _ in 0..SWEEP_TIME.as_secs() * 10 {
            self.simulation.run_for(Duration::from_millis(100));
            self.inspect()?;
        }
        for (host, _) in self.copiers.values() {
            self.simulation.resume(host);
        }
        self.state.is_quiet.set(false);
        for (side, was_open) in Side::BOTH.into_iter().zip(were_open) {
            self.state.site(side).is_open.set(was_open);
        }
        Ok(())
    }

    /// Runs a task to its end, which must come soon.
    pub(super) fn finish<T>(&self, what: &str, task: impl Future<Output = T>) -> Checked<T> {
        let inspections = async {
            let deadline = runtime::now().after(HEALING_TIMEOUT);
            while runtime::now() < deadline {
                runtime::sleep(POLL_INTERVAL).await;
                self.inspect()?;
            }
            fail("progress", format!("{what} does not finish"))
        };
        let raced = runtime::race(Box::pin(task), Box::pin(inspections));
        match self.simulation.block_on(raced) {
            Either::Left(output) => self.inspect().map(|()| output),
            Either::Right(failure) => failure,
        }
    }

    /// Starts every node of a cluster, and waits until all replicas are in sync.
    pub(super) fn heal(&mut self, side: Side) -> Checked {
        for index in 0..self.cluster(side).nodes.len() {
            self.start_node(side, index);
        }
        self.expect(&format!("{side} does not heal"), |it| {
            it.cluster(side).is_healthy(it.state.site(side))
        })
    }

    /// Ends the operator's deletions of mirrors, which must not hit a promoted topic.
    pub(super) fn keep_mirrors(&mut self) -> Checked {
        self.state.may_delete_mirrors.set(false);
        self.expect("a deletion does not finish", |it| {
            !it.state.is_deleting_mirror.get()
        })
    }

    /// Waits until a cluster's own clients have finished their work.
    pub(super) fn close(&mut self, side: Side) -> Checked {
        self.trace(&format!("the clients of {side} stop"));
        self.state.site(side).is_open.set(false);
        self.expect("clients do not finish", |it| {
            it.state.site(side).busy.get() == 0
        })
    }
}
