//! The assignors that compute a group's target assignment.
//!
//! Each gives every subscribed partition to exactly one subscriber, and depends only on its input.

use std::collections::{BTreeMap, BTreeSet};

use types::{PartitionIndex, TopicId, TopicPartition};

use crate::record::Partitions;

/// A topic's ID and partition count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicShape {
    pub id: TopicId,
    pub partition_count: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Balances the number of partitions, and moves as few as it can.
    Uniform,
    /// Gives each member a contiguous range of each topic, so that joined topics line up.
    Range,
}

/// A member as an assignor sees it.
#[derive(Clone, Debug)]
pub struct Candidate<'a> {
    pub topics: BTreeSet<TopicShape>,
    /// Its previous target, which may name partitions that no longer exist.
    pub previous: Option<&'a Partitions>,
}

impl Assignor {
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Returns the partitions of each member, in the order of `members`.
    pub fn assign(self, members: &[Candidate<'_>]) -> Vec<Partitions> {
        let mut subscribers: BTreeMap<TopicShape, Vec<usize>> = BTreeMap::new();
        for (index, member) in members.iter().enumerate() {
            for topic in &member.topics {
                subscribers.entry(*topic).or_default().push(index);
            }
        }
        match self {
            Self::Uniform => uniform(members, subscribers),
            Self::Range => range(members.len(), &subscribers),
        }
    }
}

fn partitions_of(topic: TopicShape) -> impl Iterator<Item = TopicPartition> {
    let indexes = (0..).map_while(PartitionIndex::new);
    let indexes = indexes.take(topic.partition_count);
    indexes.map(move |partition| TopicPartition {
        topic: topic.id,
        partition,
    })
}

fn range(count: usize, subscribers: &BTreeMap<TopicShape, Vec<usize>>) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); count];
    for (topic, members) in subscribers {
        let mut partitions = partitions_of(*topic);
        let share = topic.partition_count / members.len();
        let extra = topic.partition_count % members.len();
        for (rank, &member) in members.iter().enumerate() {
            assigned[member].extend(partitions.by_ref().take(share + usize::from(rank < extra)));
        }
    }
    assigned
}

/// Keeps what members have, hands out the rest, and then moves partitions until none can go to a
/// subscriber that has at least two fewer.
fn uniform(
    members: &[Candidate<'_>],
    subscribers: BTreeMap<TopicShape, Vec<usize>>,
) -> Vec<Partitions> {
    // Topics with the same subscribers form one pool. Usually there is only one.
    let mut pools: BTreeMap<Vec<usize>, BTreeMap<TopicId, TopicShape>> = BTreeMap::new();
    for (topic, members) in subscribers {
        pools.entry(members).or_default().insert(topic.id, topic);
    }
    let mut loads = vec![0; members.len()];
    let mut pools: Vec<Pool> = (pools.into_iter())
        .map(|(subscribers, topics)| Pool::new(members, &subscribers, &topics, &mut loads))
        .collect();
    pools.sort_by_key(|pool| pool.held.len());
    // Each move lowers the sum of the squared loads, so this ends.
    let mut has_moved = true;
    while has_moved {
        has_moved = false;
        for pool in &mut pools {
            has_moved |= pool.balance(&mut loads);
        }
    }
    let mut assigned = vec![Partitions::new(); members.len()];
    for (member, partitions) in pools.into_iter().flat_map(|pool| pool.held) {
        assigned[member].extend(partitions);
    }
    assigned
}

/// Partitions that can go to the same members.
struct Pool {
    free: Partitions,
    held: BTreeMap<usize, Vec<TopicPartition>>,
}

impl Pool {
    fn new(
        members: &[Candidate<'_>],
        subscribers: &[usize],
        topics: &BTreeMap<TopicId, TopicShape>,
        loads: &mut [usize],
    ) -> Self {
        let mut free: Partitions = topics.values().flat_map(|it| partitions_of(*it)).collect();
        let mut held = BTreeMap::new();
        for &member in subscribers {
            let previous = members[member].previous.into_iter().flatten().copied();
            let kept: Vec<_> = previous.filter(|it| free.remove(it)).collect();
            loads[member] += kept.len();
            held.insert(member, kept);
        }
        Self { free, held }
    }

    /// Returns whether any partition got a new owner.
    fn balance(&mut self, loads: &mut [usize]) -> bool {
        let mut by_load: BTreeSet<(usize, usize)> =
            self.held.keys().map(|&it| (loads[it], it)).collect();
        let mut has_moved = false;
        while let Some(&(least, taker)) = by_load.first() {
            let mut partition = self.free.pop_first();
            if partition.is_none() {
                let mut givers = by_load.iter().rev().take_while(|it| it.0 >= least + 2);
                let giver = givers.find(|it| !self.held[&it.1].is_empty());
                let Some(&(most, giver)) = giver else {
                    break;
                };
                partition = self.held.get_mut(&giver).and_then(Vec::pop);
                loads[giver] -= 1;
                by_load.remove(&(most, giver));
                by_load.insert((most - 1, giver));
            }
            self.held.entry(taker).or_default().extend(partition);
            loads[taker] += 1;
            by_load.remove(&(least, taker));
            by_load.insert((least + 1, taker));
            has_moved = true;
        }
        has_moved
    }
}
