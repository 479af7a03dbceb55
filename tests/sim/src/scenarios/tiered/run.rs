//! The hosts of a tiered run, and the passing of time, during which every observation is judged.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use broker::partition::Partition;
use broker::shard::Shard;
use controller::Image;
use controller::image::ReplicaState;
use runtime::sim::{Crash, NodeHandle, Simulation};
use runtime::{Either, Mesh};
use storage::FaultKind;
use types::Offset;

use super::caller::Caller;
use super::ledger::{Checked, DELETIONS, PROGRESS, RECORDS, fail};
use super::state::{PARTITIONS, Plan, State};
use crate::harness::broker::{Broker, CLUSTER_PORT, PORT, draw_config, hosts};
use crate::harness::bucket::{Access, Bucket};
use crate::harness::context::ClientContext;
use crate::rng::Rng;
use crate::scenarios::node::script::Directories;

/// The timeout for anything that must happen. It allows for several pauses of the store's backoff.
pub(super) const HEALING_TIMEOUT: Duration = Duration::from_mins(1);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The size of a shard's pool, in objects.
const POOL_OBJECTS: u64 = 8;

pub(super) struct Run<'a> {
    pub(super) simulation: &'a Simulation,
    pub(super) state: Rc<State>,
    pub(super) rng: Rng,
    /// The node with the ID 1 comes first.
    pub(super) nodes: Vec<Broker<'a>>,
    /// The objects of tiers that the metadata does not know, which must stay in the bucket.
    pub(super) foreign: BTreeSet<String>,
    clients: Vec<NodeHandle>,
}

impl<'a> Run<'a> {
    pub(super) fn new(simulation: &'a Simulation, mut rng: Rng) -> Self {
        let plan = Plan::draw(&mut rng);
        let bucket = Rc::new(Bucket::new(plan.tuning.conditions, rng.fork()));
        let nodes = create_nodes(simulation, &plan, &bucket, &mut rng);
        let brokers = nodes.iter().map(|it| it.node.address(PORT)).collect();
        let state = State {
            context: ClientContext::for_cluster(brokers),
            plan,
            bucket,
            image: RefCell::new(Image::empty()),
            history: Cell::new(0),
            ledger: RefCell::default(),
            observations: RefCell::default(),
            is_open: Cell::new(false),
            busy: Cell::new(0),
        };
        Self {
            simulation,
            state: Rc::new(state),
            rng,
            nodes,
            foreign: BTreeSet::new(),
            clients: Vec::new(),
        }
    }

    pub(super) fn caller(&mut self) -> Caller {
        Caller::new(&self.state, self.rng.fork())
    }

    pub(super) fn trace(&self, what: &str) {
        self.state.trace(self.simulation.now(), what);
    }

    pub(super) fn ids(&self) -> Vec<i32> {
        (1..=self.state.plan.nodes).collect()
    }

    pub(super) fn node(&self, node: i32) -> &Broker<'a> {
        &self.nodes[index_of(node)]
    }

    /// Starts a node unless it is running.
    pub(super) fn start(&mut self, node: i32) {
        if !self.node(node).node.is_running() {
            self.nodes[index_of(node)].start(self.rng.pick(&[1, 1, 2]));
        }
    }

    /// Sets the store of a node's next process.
    pub(super) fn set_store(&mut self, node: i32, bucket: &Rc<Bucket>) {
        let bucket = Rc::clone(bucket);
        self.nodes[index_of(node)].store = Some(Access { bucket, node });
    }

    /// Runs a task on a host of its own.
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + 'static) {
        let task = Cell::new(Some(Box::pin(task)));
        let main = move |_: Mesh<(), ()>| task.take().expect("a client's host starts once");
        (self.clients).push(self.simulation.spawn_node("client", 1, main));
    }

    /// Kills every process, because one that still runs would keep the simulation in memory.
    pub(super) fn end(&self) {
        for host in self.nodes.iter().map(|it| &it.node).chain(&self.clients) {
            self.simulation.crash(host, Crash::Process);
        }
    }

    /// Returns the shards of the nodes that are ready.
    pub(super) fn shards(&self) -> Vec<Rc<Shard>> {
        let shards = self.nodes.iter().filter_map(Broker::shards);
        shards.flatten().collect()
    }

    pub(super) fn replicas(&self, index: i32) -> Vec<Rc<Partition>> {
        let (shards, id) = (self.shards(), self.state.id(index));
        shards.iter().filter_map(|it| it.partition(id?)).collect()
    }

    /// Returns the local start offsets of a partition on those of `nodes` that are ready.
    pub(super) fn local_starts(&self, nodes: &[i32], index: i32) -> Vec<Offset> {
        let shards = nodes.iter().filter_map(|&it| self.node(it).shards());
        let id = self.state.id(index);
        let replicas = shards.flatten().filter_map(|it| it.partition(id?));
        replicas.map(|it| it.log().positions().start).collect()
    }

    /// Checks the tiers, the bucket and the replicas, and then what clients have seen.
    pub(super) fn inspect(&self) -> Checked {
        let state = &self.state;
        state.bucket.advance(self.simulation.now());
        if let Some(failure) = self.nodes.iter().find_map(Broker::failure) {
            return fail(PROGRESS, format!("a node has exited: {failure}"));
        }
        for shard in self.shards() {
            if shard.image().revision() > state.image.borrow().revision() {
                state.image.replace(shard.image().clone());
            }
            // The disks never fail, so this would be a read that has met a deletion.
            let mut faults = shard
                .partitions()
                .into_iter()
                .filter_map(|it| it.log().fault());
            if let Some(fault) = faults.find(|it| it.kind == FaultKind::Unreadable) {
                return fail(RECORDS, fault.text.to_string());
            }
            let used = shard.remote_memory();
            if used.0 > POOL_OBJECTS * state.plan.tuning.object_size {
                return fail("memory", format!("a shard's pool holds {used}"));
            }
        }
        for index in PARTITIONS {
            let is_forked = state.ledger.borrow().is_forked;
            let tier = state.tier(index).filter(|_| !is_forked);
            let Some(tier) = tier.filter(|it| it.is_verified && it.start.is_some()) else {
                continue;
            };
            state.check_tier(index, tier)?;
            let start = self.local_starts(&self.ids(), index).into_iter().max();
            let mut ledger = state.ledger.borrow_mut();
            let log = ledger.log(index);
            // A log may start above a new tier's end because of what it deleted for an earlier one.
            let limit = tier.end().get().max(log.start);
            if start.is_some_and(|it| it.get() > limit) && log.lossy_from.is_none() {
                let what = format!("a replica starts at {start:?}, above the end of {tier:?}");
                return fail(DELETIONS, what);
            }
        }
        let mut observations = state.observations.take().into_iter();
        observations.try_for_each(|(index, it)| state.ledger.borrow_mut().judge(index, it))
    }

    /// Lets time pass until a condition holds, and returns whether it does.
    fn until(&self, limit: Duration, condition: impl Fn(&Self) -> bool) -> Checked<bool> {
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
    pub(super) fn expect(&self, failure: &str, condition: impl Fn(&Self) -> bool) -> Checked {
        if self.until(HEALING_TIMEOUT, condition)? {
            return Ok(());
        }
        let tiers = PARTITIONS.map(|it| self.state.tier(it));
        fail(PROGRESS, format!("{failure}; the tiers are {tiers:?}"))
    }

    pub(super) fn wait(&mut self, least_ms: u64, most_ms: u64) -> Checked {
        let time = Duration::from_micros(self.rng.between(least_ms * 1_000, most_ms * 1_000));
        self.until(time, |_| false).map(drop)
    }

    /// Runs a task to its end, which must come soon.
    pub(super) fn finish<T>(&self, what: &str, task: impl Future<Output = T>) -> Checked<T> {
        let inspections = async {
            let deadline = runtime::now().after(HEALING_TIMEOUT);
            while runtime::now() < deadline {
                runtime::sleep(POLL_INTERVAL).await;
                self.inspect()?;
            }
            fail(PROGRESS, format!("{what} does not finish"))
        };
        let raced = runtime::race(Box::pin(task), Box::pin(inspections));
        match self.simulation.block_on(raced) {
            Either::Left(output) => self.inspect().map(|()| output),
            Either::Right(failure) => failure,
        }
    }

    /// Starts every node, and waits until all have the same metadata and all replicas are in sync.
    pub(super) fn heal(&mut self) -> Checked {
        for node in self.ids() {
            self.start(node);
        }
        self.expect("the cluster does not heal", Self::is_healthy)
    }

    fn is_healthy(&self) -> bool {
        let (image, shards) = (self.state.image.borrow(), self.shards());
        let active = image.brokers().filter(|(_, it)| !it.is_fenced).count();
        let partitions = image.topics().flat_map(|it| &it.partitions);
        let mut replicas = partitions.flat_map(|it| &it.replicas);
        self.nodes.iter().all(|it| it.shards().is_some())
            && shards
                .iter()
                .all(|it| it.image().revision() == image.revision())
            && (shards.iter().flat_map(|it| it.partitions())).all(|it| !it.is_held())
            && active == self.nodes.len()
            && replicas.all(|it| it.state == ReplicaState::InSync && it.reassignment.is_none())
    }

    /// Waits until the writers and readers have finished their work.
    pub(super) fn close(&self) -> Checked {
        self.state.is_open.set(false);
        self.expect("clients do not finish", |it| it.state.busy.get() == 0)
    }

    /// Stops the clients, and waits until every record is stable on every replica, and is tiered.
    pub(super) fn settle(&mut self) -> Checked {
        self.close()?;
        self.heal()?;
        let is_tiered = |run: &Self, index| {
            let tier = run.state.tier(index).filter(|it| it.start.is_some());
            run.replicas(index).iter().all(|replica| {
                let (log, end) = (replica.log(), replica.log().positions().end);
                tier.is_some_and(|it| it.end() == end)
                    && replica.high_watermark() == end
                    && log.transactional_last_stable().is_none_or(|it| it == end)
            })
        };
        self.expect("some records are not tiered", |run| {
            PARTITIONS.into_iter().all(|it| is_tiered(run, it))
        })
    }
}

fn index_of(node: i32) -> usize {
    usize::try_from(node - 1).expect("node IDs start at 1")
}

fn create_nodes<'a>(
    simulation: &'a Simulation,
    plan: &Plan,
    bucket: &Rc<Bucket>,
    rng: &mut Rng,
) -> Vec<Broker<'a>> {
    let hosts = hosts(simulation, plan.nodes);
    let voter = |(id, host): (i32, &NodeHandle)| format!("{id}@{}", host.address(CLUSTER_PORT));
    let voters: Vec<String> = (1..).zip(&hosts).map(voter).collect();
    let member = |(node, host): (i32, NodeHandle)| {
        let mut settings = vec![
            format!("node.id={node}"),
            format!("advertised={}", host.address(PORT)),
            "log.retention.check.interval.ms=200".to_owned(),
        ];
        settings.extend(plan.tuning.settings());
        if plan.nodes > 1 {
            settings.extend([
                format!("quorum.voters={}", voters.join(",")),
                // One node has no replica, and a quorum remains to elect one that is out of sync.
                "default.replication.factor=2".to_owned(),
                "broker.session.timeout.ms=500".to_owned(),
            ]);
        }
        let mut config = draw_config(Directories::One, &settings, rng);
        plan.tuning.apply(&mut config);
        let (mut broker, bucket) = (Broker::member(simulation, host, config), Rc::clone(bucket));
        broker.store = Some(Access { bucket, node });
        broker
    };
    (1..).zip(hosts).map(member).collect()
}
