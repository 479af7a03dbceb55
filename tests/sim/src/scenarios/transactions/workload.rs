//! Starts the transactional clients and the mixed group of a run, and audits their work.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, TaskGroup};

use super::caller::{Caller, Shared};
use super::operator::Operator;
use super::periods::Periods;
use super::plan::{Commits, Plan};
use super::producer::Producer;
use super::topics::{SHARED, TOPICS};
use super::{audit, copier, members, reader};
use crate::harness::cluster::Cluster;
use crate::harness::context::ClientContext;
use crate::rng::{Rng, mix};

/// The number of the first transactional ID of the group's members, which no copier has.
const MEMBER_IDS_FIRST: u32 = 10;

/// The transactional clients of a run.
#[derive(Clone)]
pub(crate) struct Workload {
    pub(crate) shared: Rc<Shared>,
    rng: Rng,
}

impl Workload {
    /// Returns the workload for the seeds that leave a remainder of 1 by `one_in`. It has random
    /// numbers of its own, so the other choices of a run do not depend on it.
    pub(crate) fn draw(context: &Rc<ClientContext>, seed: u64, one_in: u64) -> Option<Self> {
        let mut rng = Rng::new(mix(seed));
        let plan = Plan::for_guest(&mut rng);
        (seed % one_in == 1).then(|| Self::new(context, plan, Periods::unknown(), rng))
    }

    pub(crate) fn new(context: &Rc<ClientContext>, plan: Plan, faults: Periods, rng: Rng) -> Self {
        context.guest_topics.set(&TOPICS);
        let shared = Rc::new(Shared {
            context: Rc::clone(context),
            plan,
            bucket: OnceCell::new(),
            faults: RefCell::new(faults),
            ledger: RefCell::default(),
            stable: RefCell::default(),
            latency: Cell::default(),
            has_topics: Cell::new(false),
            holds_replicas: Cell::new(false),
            doomed: RefCell::default(),
        });
        Self { shared, rng }
    }

    /// Extends the clients' timeouts for links between nodes with this latency.
    pub(crate) fn with_latency(self, latency: Duration) -> Self {
        self.shared.latency.set(latency);
        self
    }

    /// Starts a host that runs the clients until the run finishes.
    pub(crate) fn start(&self, cluster: &Cluster) {
        self.shared.context.begin();
        let workload = self.clone();
        cluster.spawn(async move {
            Box::pin(workload.run()).await;
            workload.shared.context.end();
        });
    }

    /// Audits the copies once the clients have finished. The cluster must be healthy.
    pub(crate) async fn audit(&self) {
        Box::pin(audit::audit(Caller::draw(&self.shared, self.rng.clone()))).await;
    }

    /// Creates the topics and runs the clients until the run finishes.
    pub(crate) async fn run(&self) {
        let (plan, mut rng) = (&self.shared.plan, self.rng.clone());
        let mut caller = || Caller::draw(&self.shared, rng.fork());
        let (mut operator, clients) = (Operator::new(caller()), TaskGroup::new());
        for topic in plan.all_topics() {
            Box::pin(operator.create(topic)).await;
        }
        for number in 0..plan.copiers {
            let history = Rc::default();
            let rival = (number < plan.rivals).then_some(4_000);
            for pause_max_ms in std::iter::once(500).chain(rival) {
                let producer = Producer::new(caller(), number, Rc::clone(&history));
                clients.spawn(Queue::Latency, copier::run(producer, pause_max_ms));
            }
        }
        clients.spawn(Queue::Latency, reader::follow(caller()));
        if let Some(commits) = plan.group {
            let topic = Box::pin(operator.create(SHARED)).await;
            let ownership = Rc::default();
            for (slot, number) in (0..members::SLOTS).zip(MEMBER_IDS_FIRST..) {
                let producer = (commits == Commits::Transactional)
                    .then(|| Producer::new(caller(), number, Rc::default()));
                let member = members::run(caller(), producer, Rc::clone(&ownership), slot, topic);
                clients.spawn(Queue::Latency, Box::pin(member));
            }
        }
        self.shared.has_topics.set(true);
        clients.spawn(Queue::Latency, Box::pin(operator.run()));
        clients.join_all().await;
    }
}
