//! Starts the transactional clients of a run, and audits their work.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::Simulation;
use runtime::{Elapsed, Mesh, Queue, TaskGroup};

use super::caller::Caller;
use super::ledger::{COMPACTED, Ledger, PLAIN};
use super::{audit, copier};
use crate::node::admin::Admin;
use crate::node::context::ClientContext;
use crate::rng::{Rng, mix};

const AUDIT_TIMEOUT: Duration = Duration::from_mins(2);

/// The transactional clients of a run.
pub(in crate::node) struct Workload {
    context: Rc<ClientContext>,
    ledger: Rc<RefCell<Ledger>>,
    copiers: u32,
    rng: Rng,
}

impl Workload {
    /// Returns the workload for every second seed. It has random numbers of its own, so the other
    /// choices of a run do not depend on it.
    pub(in crate::node) fn draw(context: &Rc<ClientContext>, seed: u64) -> Option<Self> {
        let mut rng = Rng::new(mix(seed));
        (seed % 2 == 1).then(|| Self {
            context: Rc::clone(context),
            ledger: Rc::default(),
            copiers: rng.pick(&[1, 2, 3]),
            rng,
        })
    }

    /// Starts a host that creates the topics and runs the clients until the run finishes.
    pub(in crate::node) fn start(&mut self, simulation: &Simulation) {
        let (context, ledger) = (Rc::clone(&self.context), Rc::clone(&self.ledger));
        let (copiers, rng) = (self.copiers, self.rng.fork());
        context.begin();
        let main = move |_: Mesh<(), ()>| {
            Box::pin(run(
                Rc::clone(&context),
                Rc::clone(&ledger),
                copiers,
                rng.clone(),
            ))
        };
        simulation.spawn_node("transactions", 1, main);
    }

    /// Audits the copies once the clients have finished. The cluster must be healthy.
    pub(in crate::node) fn audit(&mut self, simulation: &Simulation) -> Result<(), Elapsed> {
        let caller = Caller::new(&self.context, &self.ledger, self.rng.fork());
        let audit = Box::pin(audit::audit(caller, self.copiers));
        simulation.block_on(runtime::timeout(AUDIT_TIMEOUT, audit))
    }
}

async fn run(context: Rc<ClientContext>, ledger: Rc<RefCell<Ledger>>, copiers: u32, mut rng: Rng) {
    let plain = [
        ("segment.ms", rng.pick(&["100", "1000", "600000"])),
        ("durability", rng.pick(&["group", "group", "os"])),
    ];
    let compacted = [
        ("segment.ms", "100"),
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("delete.retention.ms", rng.pick(&["0", "500"])),
    ];
    let mut admin = Admin::new(&context, rng.fork());
    let has_topics = admin.create_topic(PLAIN, 2, &plain).await.is_some()
        && admin.create_topic(COMPACTED, 1, &compacted).await.is_some();
    let clients = TaskGroup::new();
    let mut caller = || Caller::new(&context, &ledger, rng.fork());
    for number in (0..copiers).filter(|_| has_topics) {
        for pause_max_ms in [500, 4_000] {
            clients.spawn(Queue::Latency, copier::run(caller(), number, pause_max_ms));
        }
    }
    clients.spawn(Queue::Latency, audit::follow(caller()));
    clients.join_all().await;
    context.end();
}
