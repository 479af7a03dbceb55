//! Starts the transactional clients and the mixed group of a run, and audits their work.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::Simulation;
use runtime::{Mesh, Queue, TaskGroup};

use super::caller::Caller;
use super::ledger::{COMPACTED, Ledger, PLAIN};
use super::{audit, copier, members};
use crate::node::context::ClientContext;
use crate::rng::{Rng, mix};

/// The topics of the workload.
pub(in crate::node) const TOPICS: [&str; 3] = [PLAIN, COMPACTED, members::TOPIC];

/// The transactional clients of a run.
#[derive(Clone)]
pub(in crate::node) struct Workload {
    context: Rc<ClientContext>,
    ledger: Rc<RefCell<Ledger>>,
    copiers: u32,
    latency: Duration,
    rng: Rng,
}

impl Workload {
    /// Returns the workload for the seeds that leave a remainder of 1 by `one_in`. It has random
    /// numbers of its own, so the other choices of a run do not depend on it.
    pub(in crate::node) fn draw(
        context: &Rc<ClientContext>,
        seed: u64,
        one_in: u64,
    ) -> Option<Self> {
        let mut rng = Rng::new(mix(seed));
        (seed % one_in == 1).then(|| Self {
            context: Rc::clone(context),
            ledger: Rc::default(),
            copiers: rng.pick(&[1, 2, 3]),
            latency: Duration::ZERO,
            rng,
        })
    }

    /// Extends the clients' timeouts for links between nodes with this latency.
    pub(in crate::node) fn with_latency(mut self, latency: Duration) -> Self {
        self.latency = latency;
        self
    }

    /// Starts a host that runs the clients until the run finishes.
    pub(in crate::node) fn start(&self, simulation: &Simulation) {
        self.context.begin();
        let workload = self.clone();
        let main = move |_: Mesh<(), ()>| {
            let workload = workload.clone();
            Box::pin(async move {
                workload.run().await;
                workload.context.end();
            })
        };
        simulation.spawn_node("transactions", 1, main);
    }

    /// Audits the copies once the clients have finished. The cluster must be healthy.
    pub(in crate::node) async fn audit(&self) {
        let caller = self.caller(self.rng.clone());
        Box::pin(audit::audit(caller, self.copiers)).await;
    }

    fn caller(&self, rng: Rng) -> Caller {
        Caller::new(&self.context, &self.ledger, self.latency, rng)
    }

    /// Creates the topics and runs the clients until the run finishes.
    pub(in crate::node) async fn run(&self) {
        let mut rng = self.rng.clone();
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
        let has_members = rng.percent(50);
        let mut caller = || self.caller(rng.fork());
        let (mut admin, clients) = (caller(), TaskGroup::new());
        admin.create_topic(PLAIN, 2, &plain).await;
        admin.create_topic(COMPACTED, 1, &compacted).await;
        for number in 0..self.copiers {
            for pause_max_ms in [500, 4_000] {
                clients.spawn(Queue::Latency, copier::run(caller(), number, pause_max_ms));
            }
        }
        clients.spawn(Queue::Latency, audit::follow(caller()));
        if has_members {
            let topic = admin
                .create_topic(members::TOPIC, members::PARTITIONS, &[])
                .await;
            let ownership = Rc::default();
            for slot in 0..members::SLOTS {
                let member = members::run(caller(), Rc::clone(&ownership), slot, topic);
                clients.spawn(Queue::Latency, member);
            }
        }
        clients.join_all().await;
    }
}
