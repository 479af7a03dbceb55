//! The state that the tasks of a mirror run share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;

use client::admin::PartitionKey;
use controller::Image;
use mirror::Side;
use tier::Tier;
use types::{NodeId, PartitionIndex, TopicId, TopicPartition};
use wire::api::ApiKey;

use super::ledger::{Ledger, Observation};
use super::logs::Log;
use super::plan::Plan;
use crate::harness::context::ClientContext;

/// One cluster, as its clients know it.
pub(super) struct Site {
    /// The node with the ID 1 comes first.
    pub(super) brokers: Vec<SocketAddr>,
    /// The newest metadata that any node has applied.
    pub(super) image: RefCell<Image>,
    /// The topics that every running node has had in its metadata at the same time.
    pub(super) known_to_all: RefCell<BTreeSet<TopicId>>,
    /// Whether the cluster's own clients may start new work.
    pub(super) is_open: Cell<bool>,
    /// The number of those clients that are in the middle of their work.
    pub(super) busy: Cell<u32>,
}

impl Site {
    pub(super) fn new(brokers: Vec<SocketAddr>) -> Self {
        Self {
            brokers,
            image: RefCell::new(Image::empty()),
            known_to_all: RefCell::default(),
            is_open: Cell::new(false),
            busy: Cell::new(0),
        }
    }

    pub(super) fn topic_id(&self, name: &str) -> Option<TopicId> {
        Some(self.image.borrow().topic_named(name)?.id)
    }

    pub(super) fn log(&self, (name, index): &PartitionKey) -> Option<Log> {
        let image = self.image.borrow();
        let topic = image.topic_named(name)?;
        (usize::try_from(*index).ok()? < topic.partitions.len()).then_some((topic.id, *index))
    }

    /// Returns the partitions of all topics except the internal ones.
    pub(super) fn partitions(&self) -> Vec<PartitionKey> {
        let mut keys = Vec::new();
        for topic in self.image.borrow().topics() {
            let name = topic.name.as_str();
            if !name.starts_with("__") {
                let indexes = (0..).take(topic.partitions.len());
                keys.extend(indexes.map(|index| (name.to_owned(), index)));
            }
        }
        keys
    }

    /// Returns a partition's leader and its epoch.
    pub(super) fn leadership(&self, (name, index): &PartitionKey) -> Option<(NodeId, i32)> {
        let image = self.image.borrow();
        let partitions = &image.topic_named(name)?.partitions;
        let partition = partitions.get(usize::try_from(*index).ok()?)?;
        Some((partition.leader?, partition.leader_epoch.get()))
    }

    pub(super) fn id(&self, key: &PartitionKey) -> Option<TopicPartition> {
        let (topic, index) = self.log(key)?;
        let partition = PartitionIndex::new(index)?;
        Some(TopicPartition { topic, partition })
    }

    pub(super) fn tier(&self, key: &PartitionKey) -> Option<Tier> {
        self.image.borrow().tier(self.id(key)?)
    }

    pub(super) fn replicas(&self, key: &PartitionKey) -> Vec<NodeId> {
        let image = self.image.borrow();
        let partition = self.id(key).and_then(|id| image.partition(id));
        let replicas = partition.into_iter().flat_map(|it| &it.replicas);
        replicas.map(|it| it.node).collect()
    }

    pub(super) fn config(&self, topic: &str, key: &str) -> Option<String> {
        let image = self.image.borrow();
        image.topic_named(topic)?.configs.get(key).cloned()
    }
}

pub(super) struct State {
    pub(super) context: Rc<ClientContext>,
    pub(super) plan: Plan,
    pub(super) source: Site,
    pub(super) target: Site,
    pub(super) ledger: RefCell<Ledger>,
    /// What clients have seen since the run last looked at the nodes. It is judged after the next
    /// look, so that the ledger knows at least as much as any client did.
    pub(super) observations: RefCell<Vec<Observation>>,
    /// The kind of the copiers' requests that is stuck on the way to the target.
    pub(super) stuck: Cell<Option<ApiKey>>,
    /// Whether the readers of the target pause.
    pub(super) is_quiet: Cell<bool>,
    /// Whether the groups commit nothing, while their producers go on.
    pub(super) are_groups_stopped: Cell<bool>,
    pub(super) may_delete_mirrors: Cell<bool>,
    pub(super) is_deleting_mirror: Cell<bool>,
}

impl State {
    pub(super) fn site(&self, side: Side) -> &Site {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    pub(super) fn observe(&self, observation: Observation) {
        self.observations.borrow_mut().push(observation);
    }
}
