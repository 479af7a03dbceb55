//! Looks into the nodes that share a bucket, and counts what they do with it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use broker::shard::Shard;
use tier::TierId;
use types::{NodeId, PartitionIndex, TopicPartition};

use crate::outcome::{TierCounts, TierEvent};

/// A topic's name and the index of one of its partitions.
type Partition = (&'static str, i32);

#[derive(Default)]
pub(crate) struct Census {
    /// Each with its node, in the order in which they have started.
    shards: RefCell<Vec<(NodeId, Weak<Shard>)>>,
    /// The highest sequence that each tier's head has had.
    sequences: RefCell<BTreeMap<(TierId, TopicPartition), u64>>,
    ends: RefCell<BTreeMap<Partition, i64>>,
    counts: Cell<TierCounts>,
}

impl Census {
    pub(crate) fn add_shard(&self, node: NodeId, shard: &Rc<Shard>) {
        self.shards.borrow_mut().push((node, Rc::downgrade(shard)));
    }

    pub(crate) fn count(&self, event: TierEvent, count: u64) {
        let mut counts = self.counts.get();
        counts.0[event as usize] += count;
        self.counts.set(counts);
    }

    pub(crate) fn counts(&self) -> TierCounts {
        self.count_commits();
        self.counts.get()
    }

    /// Counts a record that a node has served, if that node has it only in the store.
    pub(crate) fn count_served(&self, event: TierEvent, node: NodeId, place: (Partition, i64)) {
        let (partition, offset) = place;
        let shards = self.shards.borrow();
        let own = shards.iter().rev().filter(|it| it.0 == node);
        let mut own = own.filter_map(|it| it.1.upgrade());
        let is_remote = own.find_map(|shard| {
            let id = id_of(&shard, partition)?;
            let (start, tier) = (
                shard.partition(id)?.log().positions().start,
                shard.image().tier(id)?,
            );
            Some((tier.start_or_zero().get()..start.get()).contains(&offset))
        });
        self.count(event, u64::from(is_remote == Some(true)));
    }

    /// Counts the objects that were committed since the last call.
    pub(crate) fn count_commits(&self) {
        let mut sequences = self.sequences.borrow_mut();
        for shard in self.running() {
            for partition in shard.partitions() {
                let tier = shard.image().tier(partition.id());
                if let Some((tier, head)) = tier.and_then(|it| Some((it.id, it.head?))) {
                    let known = sequences.entry((tier, partition.id())).or_default();
                    let new = head.key.sequence.saturating_sub(*known);
                    *known += new;
                    self.count(TierEvent::Commit, new);
                }
            }
        }
    }

    /// Returns the highest tiered end that a node has now, or had at an earlier call.
    pub(crate) fn tiered_end(&self, partition: Partition) -> i64 {
        let mut ends = self.ends.borrow_mut();
        let end = ends.entry(partition).or_default();
        for shard in self.running() {
            let tier = id_of(&shard, partition).and_then(|id| shard.image().tier(id));
            *end = (*end).max(tier.map_or(0, |it| it.end().get()));
        }
        *end
    }

    fn running(&self) -> Vec<Rc<Shard>> {
        let shards = self.shards.borrow();
        shards.iter().filter_map(|it| it.1.upgrade()).collect()
    }
}

fn id_of(shard: &Shard, (topic, index): Partition) -> Option<TopicPartition> {
    Some(TopicPartition {
        topic: shard.image().topic_named(topic)?.id,
        partition: PartitionIndex::new(index)?,
    })
}
