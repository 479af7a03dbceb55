//! Collects the partition changes of one decision and turns them into records.

use std::collections::BTreeMap;

use types::limits::{BROKERS_MAX, METADATA_RECORD_SIZE_MAX};
use types::{Incarnation, NodeId, PartitionIndex, TopicPartition};

use crate::decide::draft::{Context, Draft};
use crate::decide::reconcile::{ActiveBrokers, Change};
use crate::image::{Image, Partition, Replica, Topic};
use crate::record::{PartitionChanged, Record};
use crate::request::{Decision, Mode, Reply};

/// The maximum number of partitions in one record.
const RECORD_PARTITIONS_MAX: usize = 3_000;
// A partition takes 48 bytes plus 16 per replica. A fifth of the record is reserved for overhead.
const _: () = assert!(
    (RECORD_PARTITIONS_MAX * (48 + 16 * BROKERS_MAX)) as u64 * 5 / 4 <= METADATA_RECORD_SIZE_MAX.0
);

/// A placeholder for the incarnation of a new replica until the records are built.
const UNASSIGNED: Incarnation = Incarnation(u64::MAX);

/// Creates a replica whose incarnation is allocated later, by [`Changes::into_records`].
pub(crate) fn new_replica(node: NodeId) -> Replica {
    Replica::placed(node, UNASSIGNED)
}

/// The new states of partitions. Each partition changes at most once relative to the image.
pub(crate) struct Changes<'a> {
    image: &'a Image,
    changed: BTreeMap<TopicPartition, Partition>,
}

impl<'a> Changes<'a> {
    pub(crate) fn new(image: &'a Image) -> Self {
        let changed = BTreeMap::new();
        Self { image, changed }
    }

    /// Reconciles every partition that has a replica on `node`, assuming that the broker's state
    /// becomes `is_active`. `mark` is called first to record what happened to the replica.
    pub(crate) fn of_broker(
        image: &'a Image,
        (node, is_active): (NodeId, bool),
        mark: impl Fn(&mut Change<'_>, Replica),
    ) -> Self {
        let mut changes = Self::new(image);
        let brokers = ActiveBrokers::with(image, node, is_active);
        for topic in image.topics_by_id() {
            let min_isr = image.min_insync_replicas(topic);
            for (id, partition) in partitions(topic) {
                if let Some(&replica) = partition.replica(node) {
                    let mut change = Change::of(partition);
                    mark(&mut change, replica);
                    changes.put(id, change.reconcile(brokers, min_isr));
                }
            }
        }
        changes
    }

    /// Reconciles every partition of the given topics.
    pub(crate) fn of_topics(image: &'a Image, topics: impl Iterator<Item = &'a Topic>) -> Self {
        let mut changes = Self::new(image);
        for topic in topics {
            let min_isr = image.min_insync_replicas(topic);
            for (id, partition) in partitions(topic) {
                let change = Change::of(partition);
                changes.put(id, change.reconcile(ActiveBrokers::of(image), min_isr));
            }
        }
        changes
    }

    /// Sets the new state of a partition. `None` leaves it unchanged.
    pub(crate) fn put(&mut self, id: TopicPartition, next: Option<Partition>) {
        self.changed.extend(next.map(|next| (id, next)));
    }

    pub(crate) fn len(&self) -> usize {
        self.changed.len()
    }

    /// Returns the decision that consists of only these changes.
    pub(crate) fn commit(self, context: &Context<'_>, reply: Reply) -> Decision {
        let mut draft = Draft::new(context);
        draft.push_independent(self.into_records());
        draft.finish(Mode::Commit, reply)
    }

    /// Returns the records, which must be applied in this order.
    pub(crate) fn into_records(self) -> Vec<Record> {
        let mut next = self.image.next_incarnation().0;
        let mut changed = Vec::with_capacity(self.changed.len());
        for (id, mut partition) in self.changed {
            for replica in &mut partition.replicas {
                if replica.incarnation == UNASSIGNED {
                    replica.incarnation = Incarnation(next);
                    next += 1;
                }
            }
            changed.push(PartitionChanged { id, partition });
        }
        let mut records = Vec::new();
        let mut remaining = changed.into_iter().peekable();
        while remaining.peek().is_some() {
            let chunk = remaining.by_ref().take(RECORD_PARTITIONS_MAX);
            records.push(Record::PartitionsChanged(chunk.collect()));
        }
        records
    }
}

/// Returns the partitions of a topic with their IDs.
pub(crate) fn partitions(topic: &Topic) -> impl Iterator<Item = (TopicPartition, &Partition)> {
    topic.partitions.iter().zip(0..).map(|(partition, index)| {
        let id = TopicPartition {
            topic: topic.id,
            partition: PartitionIndex::new(index).expect("counted from zero"),
        };
        (id, partition)
    })
}
