//! Resolves the partitions that a request names, and executes operations on the shards that own
//! them.

use std::rc::Rc;

use controller::Image;
use controller::image::{Partition, Topic};
use smallvec::SmallVec;
use types::{ErrorCode, NodeId, PartitionIndex, ShardId, TopicId, TopicPartition};
use wire::messages::topic::TopicRef;

use super::error::partition_error_code;
use crate::partition::{PartitionError, PartitionOp, PartitionOpResult};
use crate::shard::{Shard, execute_each, execute_on};

/// An operation to execute on a partition, or the error that prevents it.
pub(crate) type PlannedOp = Result<(TopicPartition, PartitionOp), ErrorCode>;

/// Executes each operation on its owning shard, and returns the results in the same order.
pub(crate) async fn execute_all(
    shard: &Rc<Shard>,
    planned: Vec<PlannedOp>,
) -> Vec<Result<PartitionOpResult, ErrorCode>> {
    let mut by_owner = ByOwner::new();
    let mut op_results: Vec<Result<PartitionOpResult, ErrorCode>> =
        Vec::with_capacity(planned.len());
    for (slot, planned) in planned.into_iter().enumerate() {
        // This placeholder remains only if the owning shard is stopping.
        op_results.push(Err(ErrorCode::NotLeaderOrFollower));
        match planned {
            Ok((partition, op)) => {
                by_owner.push(shard.router.owner(partition), slot, (partition, op));
            }
            Err(code) => op_results[slot] = Err(code),
        }
    }
    let (mut local, mut replies) = (None, Vec::new());
    for Group {
        owner,
        slots,
        parts,
    } in by_owner.into_groups()
    {
        if owner == shard.id() {
            local = Some((slots, parts));
        } else {
            replies.push((slots, execute_on(shard, owner, parts).await));
        }
    }
    // These may wait until the request's deadline, so the other shards get theirs first.
    if let Some((slots, parts)) = local {
        let results = execute_each(shard, &parts).await;
        fill(&mut op_results, &slots, results);
    }
    for (slots, reply) in replies {
        if let Ok(results) = reply.await {
            fill(&mut op_results, &slots, results);
        }
    }
    op_results
}

fn fill(
    op_results: &mut [Result<PartitionOpResult, ErrorCode>],
    slots: &[usize],
    results: Vec<Result<PartitionOpResult, PartitionError>>,
) {
    for (&slot, result) in slots.iter().zip(results) {
        op_results[slot] = result.map_err(|error| partition_error_code(&error));
    }
}

/// Looks up a topic. Fails with `UNKNOWN_TOPIC_OR_PARTITION` for an unknown name, and with
/// `UNKNOWN_TOPIC_ID` for an unknown ID (KIP-516).
pub(crate) fn resolve<'a>(image: &'a Image, topic: &TopicRef<'_>) -> Result<&'a Topic, ErrorCode> {
    match topic {
        TopicRef::Name(name) => image
            .topic_named(name)
            .ok_or(ErrorCode::UnknownTopicOrPartition),
        TopicRef::Id(id) => image.topic(*id).ok_or(ErrorCode::UnknownTopicId),
    }
}

/// Finds a partition of a topic by its index on the wire.
pub(crate) fn find_partition(
    topic: &Topic,
    index: i32,
) -> Result<(TopicPartition, &Partition), ErrorCode> {
    let found =
        partition_id(topic.id, index).and_then(|id| Some((id, topic.partition(id.partition)?)));
    found.ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Returns `None` for a negative index.
pub(crate) fn partition_id(topic: TopicId, index: i32) -> Option<TopicPartition> {
    let partition = PartitionIndex::new(index)?;
    Some(TopicPartition { topic, partition })
}

/// Checks that this node leads a partition in the leader epoch that the client sent.
///
/// If this node has a replica, errors of [`check_epoch`] take precedence over
/// `NOT_LEADER_OR_FOLLOWER`.
pub(crate) fn check_leader(
    partition: &Partition,
    node: NodeId,
    requested: i32,
) -> Result<(), ErrorCode> {
    if partition.replica(node).is_some() {
        check_epoch(partition.leader_epoch, requested)?;
    }
    if partition.leader == Some(node) {
        Ok(())
    } else {
        Err(ErrorCode::NotLeaderOrFollower)
    }
}

/// Checks the leader epoch that a client sent for a partition. An epoch of -1 skips the check
/// (KIP-320).
pub(crate) fn check_epoch(current: types::LeaderEpoch, requested: i32) -> Result<(), ErrorCode> {
    match requested {
        -1 => Ok(()),
        requested if requested < current.get() => Err(ErrorCode::FencedLeaderEpoch),
        requested if requested > current.get() => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

/// The indexes of some parts in their request.
pub(crate) type Slots = SmallVec<usize, 2>;

/// The parts of a request that one shard owns.
#[derive(Debug)]
pub(crate) struct Group<T> {
    pub(crate) owner: ShardId,
    /// The index of each part in the whole request.
    pub(crate) slots: Slots,
    /// The parts, in request order.
    pub(crate) parts: Vec<T>,
}

/// Most requests involve few shards, and a search among these saves them an allocation.
const SEARCHED_GROUPS: usize = 8;

/// The parts of a request, grouped by owning shard. Groups are ordered by their first part.
#[derive(Debug)]
pub(crate) struct ByOwner<T> {
    groups: SmallVec<Group<T>, 1>,
    /// The expected number of parts in a group.
    capacity: usize,
    /// The index of each shard's group, except for the first [`SEARCHED_GROUPS`].
    indexes: Vec<Option<usize>>,
}

impl<T> ByOwner<T> {
    pub(crate) fn new() -> Self {
        Self::with_capacity(1)
    }

    /// Expects this many parts for each shard.
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        Self {
            groups: SmallVec::new(),
            capacity,
            indexes: Vec::new(),
        }
    }

    /// Adds the part that has index `slot` in the request.
    pub(crate) fn push(&mut self, owner: ShardId, slot: usize, part: T) {
        let index = self.index_for(owner);
        if index == self.groups.len() {
            self.groups.push(Group {
                owner,
                slots: Slots::with_capacity(self.capacity),
                parts: Vec::with_capacity(self.capacity),
            });
        }
        let group = &mut self.groups[index];
        group.slots.push(slot);
        group.parts.push(part);
    }

    /// Returns the index of a shard's group, which is the next free one if it has none yet.
    fn index_for(&mut self, owner: ShardId) -> usize {
        let mut searched = self.groups.iter().take(SEARCHED_GROUPS);
        if let Some(index) = searched.position(|group| group.owner == owner) {
            return index;
        }
        let next = self.groups.len();
        if next < SEARCHED_GROUPS {
            return next;
        }
        if self.indexes.len() <= owner.index() {
            self.indexes.resize(owner.index() + 1, None);
        }
        *self.indexes[owner.index()].get_or_insert(next)
    }

    pub(crate) fn groups(&self) -> &[Group<T>] {
        &self.groups
    }

    pub(crate) fn into_groups(self) -> SmallVec<Group<T>, 1> {
        self.groups
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn parts_keep_their_slots_and_order() {
        let mut by_owner = ByOwner::new();
        for (slot, owner) in [1, 0, 1].into_iter().enumerate() {
            by_owner.push(ShardId(owner), slot, slot * 10);
        }
        let groups = by_owner.into_groups();
        assert_eq!(groups.len(), 2);
        assert_eq!(
            (groups[0].owner, &groups[0].slots),
            (ShardId(1), &Slots::from([0, 2]))
        );
        assert_eq!(groups[0].parts, [0, 20]);
        assert_eq!((groups[1].owner, &groups[1].parts), (ShardId(0), &vec![10]));
    }

    #[test]
    fn each_of_many_shards_gets_one_group() {
        let owners = (0..64).map(|it| ShardId(it * 37 % 64));
        let mut by_owner = ByOwner::new();
        for (slot, owner) in owners.clone().chain(owners.clone()).enumerate() {
            by_owner.push(owner, slot, owner);
        }
        assert!(by_owner.groups().iter().map(|it| it.owner).eq(owners));
        for (index, group) in by_owner.groups().iter().enumerate() {
            assert_eq!(group.slots, [index, index + 64]);
            assert_eq!(group.parts, [group.owner; 2]);
        }
    }
}
