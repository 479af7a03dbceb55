//! The state that the driver of a run shares with its clients and operators.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use controller::Image;
use types::{Monotonic, NodeId, TopicId};

use super::ledger::Ledger;
use super::plan::{Plan, TopicPlan};
use super::rules::Rules;
use crate::checkers::Violation;
use crate::harness::context::ClientContext;
use crate::outcome::Tally;

/// One incarnation of a topic in the plan.
#[derive(Debug)]
pub(super) struct Topic {
    pub(super) id: TopicId,
    pub(super) plan: TopicPlan,
    pub(super) partitions: RefCell<Vec<Rc<Partition>>>,
    /// Set when the topic's deletion is requested. No guarantee applies to it from then on.
    pub(super) is_doomed: Rc<Cell<bool>>,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) name: String,
    pub(super) topic: TopicId,
    pub(super) index: i32,
    pub(super) pause_max_ms: u64,
    /// The highest leader epoch that any client has seen.
    pub(super) leader_epoch: Cell<i32>,
    /// The producer sends no new batch before this time.
    pub(super) idle_until: Cell<Option<Monotonic>>,
    pub(super) ledger: RefCell<Ledger>,
    pub(super) is_doomed: Rc<Cell<bool>>,
}

pub(super) struct State {
    pub(super) plan: Plan,
    pub(super) context: Rc<ClientContext>,
    /// The newest metadata that any node has applied.
    pub(super) image: RefCell<Image>,
    /// Every topic of the plan that has existed.
    pub(super) topics: RefCell<BTreeMap<TopicId, Rc<Topic>>>,
    /// Partitions that have no producer yet.
    pub(super) unserved: RefCell<Vec<Rc<Partition>>>,
    /// The topic name and offset of each DeleteRecords request that has no response yet. The
    /// request has no topic ID, so it may still affect a recreated topic.
    pub(super) pending_deletions: RefCell<Vec<(String, i64)>>,
    /// The time since which each node has run without a fault.
    pub(super) healthy_since: RefCell<BTreeMap<NodeId, Monotonic>>,
    /// The time until which each node may still refuse connections because a shard has hung.
    pub(super) refuses_until: RefCell<BTreeMap<NodeId, Monotonic>>,
    pub(super) rules: RefCell<Rules>,
    pub(super) operators_paused: Cell<bool>,
    pub(super) operators_busy: Cell<u32>,
    pub(super) tally: Cell<Tally>,
    producer_ids: RefCell<BTreeSet<i64>>,
    violation: RefCell<Option<Violation>>,
    /// While metadata may be rolled back, the violations that a rollback would explain.
    deferred: RefCell<Option<Vec<Violation>>>,
}

impl State {
    pub(super) fn new(plan: Plan, context: Rc<ClientContext>) -> Self {
        Self {
            plan,
            context,
            image: RefCell::default(),
            topics: RefCell::default(),
            unserved: RefCell::default(),
            pending_deletions: RefCell::default(),
            healthy_since: RefCell::default(),
            refuses_until: RefCell::default(),
            rules: RefCell::default(),
            operators_paused: Cell::new(true),
            operators_busy: Cell::new(0),
            tally: Cell::default(),
            producer_ids: RefCell::default(),
            violation: RefCell::new(None),
            deferred: RefCell::new(None),
        }
    }

    /// Adds a line to the history, which `--history` prints, and to the log, which `--log` prints.
    pub(super) fn trace(&self, now: Monotonic, text: &str) {
        self.context.trace(now, text);
    }

    /// Records a violation, unless there is an earlier one.
    pub(super) fn violate(&self, checker: &'static str, what: String) {
        let violation = Violation { checker, what };
        match &mut *self.deferred.borrow_mut() {
            Some(deferred) if ["records", "ACLs and users", "logins"].contains(&checker) => {
                deferred.push(violation);
            }
            _ => drop(self.violation.borrow_mut().get_or_insert(violation)),
        }
    }

    /// Holds back reports of lost records, ACLs and users until [`Self::stop_deferring`].
    pub(super) fn defer_losses(&self) {
        self.deferred.borrow_mut().get_or_insert_default();
    }

    pub(super) fn is_deferring(&self) -> bool {
        self.deferred.borrow().is_some()
    }

    /// Returns the violations that were held back.
    pub(super) fn stop_deferring(&self) -> Vec<Violation> {
        self.deferred.take().unwrap_or_default()
    }

    pub(super) fn violation(&self) -> Option<Violation> {
        self.violation.borrow().clone()
    }

    /// Records a violation if the ledger rejected a node's response, unless the topic is doomed.
    pub(super) fn report_verdict(
        &self,
        partition: &Partition,
        node: NodeId,
        verdict: Result<(), String>,
    ) {
        if let Err(what) = verdict
            && !partition.is_doomed.get()
        {
            let Partition { name, index, .. } = partition;
            self.violate("records", format!("{name}-{index} on node {node}: {what}"));
        }
    }

    pub(super) fn record_producer_id(&self, id: i64) {
        if !self.producer_ids.borrow_mut().insert(id) {
            self.violate("producer IDs", format!("{id} was assigned twice"));
        }
    }

    pub(super) fn count(&self, add: impl FnOnce(&mut Tally)) {
        let mut tally = self.tally.get();
        add(&mut tally);
        self.tally.set(tally);
    }

    /// Returns the topics whose deletion has not been requested.
    pub(super) fn live_topics(&self) -> Vec<Rc<Topic>> {
        let topics = self.topics.borrow();
        topics
            .values()
            .filter(|it| !it.is_doomed.get())
            .cloned()
            .collect()
    }

    pub(super) fn live_partitions(&self) -> Vec<Rc<Partition>> {
        let topics = self.live_topics().into_iter();
        topics
            .flat_map(|it| it.partitions.borrow().clone())
            .collect()
    }

    /// Returns a partition's state in the newest metadata.
    pub(super) fn metadata(&self, partition: &Partition) -> Option<controller::image::Partition> {
        let image = self.image.borrow();
        let index = usize::try_from(partition.index).ok()?;
        image.topic(partition.topic)?.partitions.get(index).cloned()
    }

    pub(super) fn replicas(&self, partition: &Partition) -> Vec<NodeId> {
        let replicas = self
            .metadata(partition)
            .into_iter()
            .flat_map(|it| it.replicas);
        replicas.map(|it| it.node).collect()
    }

    /// Returns the registered brokers, whether or not they are running.
    pub(super) fn brokers(&self) -> Vec<NodeId> {
        let image = self.image.borrow();
        let nodes = image.brokers().map(|(node, _)| node);
        nodes.filter(|&it| self.plan.is_broker(it)).collect()
    }
}
