//! The plan of a tiered run, and the state that its tasks share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use controller::Image;
use tier::Tier;
use types::{NodeId, PartitionIndex, TopicPartition};

use super::ledger::{Ledger, Observation};
use crate::harness::bucket::Bucket;
use crate::harness::context::ClientContext;
use crate::harness::tuning::Tuning;
use crate::rng::Rng;

pub(super) const TOPIC: &str = "tiered";

pub(super) const PARTITIONS: [i32; 2] = [0, 1];

/// The value of `local.retention.bytes` in the runs that have it.
pub(super) const LOCAL_SIZE: u64 = 4_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(super) nodes: i32,
    /// Whether untiered records get lost. Such a run has no transactions, because one whose marker
    /// is lost stays open for minutes.
    pub(super) loses_records: bool,
    pub(super) local_retention: (&'static str, u64),
    pub(super) tuning: Tuning,
}

impl Plan {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            nodes: rng.pick(&[1, 3, 3]),
            loses_records: rng.percent(40),
            local_retention: rng.pick(&[
                ("local.retention.ms", 1),
                ("local.retention.ms", 700),
                ("local.retention.bytes", LOCAL_SIZE),
            ]),
            // With the smaller ones, a few unread blocks fill the cache and hold up all readers.
            tuning: Tuning::draw(&[2_048, 8_192, 65_536, 65_536], rng),
        }
    }
}

pub(super) struct State {
    pub(super) context: Rc<ClientContext>,
    pub(super) plan: Plan,
    pub(super) bucket: Rc<Bucket>,
    /// The newest metadata that any node has applied.
    pub(super) image: RefCell<Image>,
    /// Counts the restores and recoveries, after which producer IDs may be handed out again.
    pub(super) history: Cell<u32>,
    pub(super) ledger: RefCell<Ledger>,
    /// The clients' observations in each partition since the run last looked at the nodes. They are
    /// judged after the next look, so that the ledger knows at least as much as any client did.
    pub(super) observations: RefCell<Vec<(i32, Observation)>>,
    /// Whether the writers and readers may start new work.
    pub(super) is_open: Cell<bool>,
    /// The number of them that are in the middle of their work.
    pub(super) busy: Cell<u32>,
}

impl State {
    pub(super) fn id(&self, index: i32) -> Option<TopicPartition> {
        Some(TopicPartition {
            topic: self.image.borrow().topic_named(TOPIC)?.id,
            partition: PartitionIndex::new(index)?,
        })
    }

    pub(super) fn tier(&self, index: i32) -> Option<Tier> {
        self.image.borrow().tier(self.id(index)?)
    }

    /// Returns a partition's leader and its epoch.
    pub(super) fn leadership(&self, index: i32) -> Option<(NodeId, i32)> {
        let image = self.image.borrow();
        let partition = image.partition(self.id(index)?)?;
        Some((partition.leader?, partition.leader_epoch.get()))
    }

    pub(super) fn replicas(&self, index: i32) -> Vec<NodeId> {
        let image = self.image.borrow();
        let partition = self.id(index).and_then(|id| image.partition(id));
        let replicas = partition.into_iter().flat_map(|it| &it.replicas);
        replicas.map(|it| it.node).collect()
    }

    pub(super) fn config(&self, key: &str) -> Option<String> {
        let image = self.image.borrow();
        image.topic_named(TOPIC)?.configs.get(key).cloned()
    }

    pub(super) fn observe(&self, index: i32, observation: Observation) {
        self.observations.borrow_mut().push((index, observation));
    }
}
