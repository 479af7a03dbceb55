//! Finds the shard of a partition or of a quota entity.

use std::cell::RefCell;
use std::sync::Arc;

use controller::quota::{EntityName, QuotaEntity};
use types::{ShardId, TopicId, TopicPartition};

use super::placement::Places;

/// One shard's copy of the node's placement. It changes together with that shard's metadata.
#[derive(Debug)]
pub struct Router {
    own: ShardId,
    shards: u16,
    /// It is never iterated, so its order does not matter.
    topics: RefCell<hashbrown::HashMap<TopicId, Places>>,
}

impl Router {
    pub(crate) fn new(own: ShardId, shards: u16) -> Self {
        Self {
            own,
            shards,
            topics: RefCell::default(),
        }
    }

    pub(crate) fn shards(&self) -> u16 {
        self.shards
    }

    /// Returns every shard in order.
    pub(crate) fn all(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.shards).map(ShardId)
    }

    /// Returns the shard that owns a partition. If the node has no replica of it, any shard can
    /// refuse the request, so the result is this one.
    pub fn owner(&self, id: TopicPartition) -> ShardId {
        let topics = self.topics.borrow();
        let places = topics.get(&id.topic);
        let place = places.and_then(|it| *it.get(id.partition.index())?);
        place.map_or(self.own, |it| it.shard)
    }

    pub(crate) fn update(&self, placed: &[(TopicId, Places)]) {
        let mut topics = self.topics.borrow_mut();
        for (topic, places) in placed {
            if places.iter().any(Option::is_some) {
                topics.insert(*topic, Arc::clone(places));
            } else {
                topics.remove(topic);
            }
        }
    }

    /// Returns the shard that tracks the usage of a quota entity.
    pub(crate) fn quota_owner(&self, entity: &QuotaEntity) -> ShardId {
        let names = entity
            .parts()
            .filter_map(|(_, name)| EntityName::as_named(name));
        let sum = names.flat_map(str::bytes).map(u64::from).sum();
        shard_for(sum, self.shards)
    }
}

/// Returns the shard that owns a partition on a node of release 0.6.0 or earlier.
pub(crate) fn legacy_owner(id: TopicPartition, shards: u16) -> ShardId {
    let first: u64 = id.topic.0.into_iter().map(u64::from).sum();
    shard_for(first + u64::from(id.partition.get().unsigned_abs()), shards)
}

pub(super) fn shard_for(number: u64, shards: u16) -> ShardId {
    let shard = number % u64::from(shards);
    ShardId(u16::try_from(shard).expect("the remainder is below a u16"))
}

#[cfg(test)]
mod tests {
    use types::PartitionIndex;

    use super::*;

    #[test]
    fn earlier_releases_count_from_the_sum_of_the_topic_id() {
        let id = |index| TopicPartition {
            topic: TopicId([7; 16]),
            partition: PartitionIndex::new(index).unwrap(),
        };
        assert_eq!([0, 1, 3].map(|it| legacy_owner(id(it), 5).0), [2, 3, 0]);
    }
}
