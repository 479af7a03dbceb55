//! The assignors that compute a group's target assignment.
//!
//! Each depends only on its input. Those of the consumer protocol give every subscribed partition
//! to exactly one subscriber.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use types::{CollectMap, PartitionIndex, TopicId, TopicPartition};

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
    /// The assignor of share groups, which gives a partition to several members if there are more
    /// members than partitions.
    Simple,
}

/// A member as an assignor sees it.
#[derive(Clone, Debug)]
pub struct Candidate<'a> {
    /// Members that refer to the same set cost no more than one of them.
    pub topics: &'a BTreeSet<TopicShape>,
    /// Its previous target, which may name partitions that no longer exist.
    pub previous: Option<&'a Partitions>,
}

impl Assignor {
    /// The assignors that members of the consumer protocol can name.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
            Self::Simple => "simple",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Returns the partitions of each member, in the order of `members`.
    pub fn assign(self, members: &[Candidate<'_>]) -> Vec<Partitions> {
        let pools = pools(members);
        match self {
            Self::Uniform => uniform(members, &pools),
            Self::Range => range(members.len(), &pools),
            Self::Simple => simple(members, &pools),
        }
    }
}

/// Topics that have the same subscribers, by the indexes of those. Usually there is only one entry.
type Pools = BTreeMap<Vec<usize>, Vec<TopicShape>>;

fn pools(members: &[Candidate<'_>]) -> Pools {
    let mut sharing: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        let address = std::ptr::from_ref(member.topics);
        sharing.entry(address).or_default().push(index);
    }
    let classes: Vec<Vec<usize>> = sharing.into_values().collect();
    let mut classes_of: BTreeMap<TopicShape, Vec<usize>> = BTreeMap::new();
    for (class, indexes) in classes.iter().enumerate() {
        for topic in members[indexes[0]].topics {
            classes_of.entry(*topic).or_default().push(class);
        }
    }
    let mut by_classes = Pools::new();
    for (topic, classes) in classes_of {
        by_classes.entry(classes).or_default().push(topic);
    }
    let pools = by_classes.into_iter().map(|(of, topics)| {
        let mut members: Vec<usize> = of.iter().flat_map(|it| &classes[*it]).copied().collect();
        members.sort_unstable();
        (members, topics)
    });
    pools.collect_map()
}

fn partitions_of(topic: TopicShape) -> impl Iterator<Item = TopicPartition> {
    let indexes = (0..).map_while(PartitionIndex::new);
    let indexes = indexes.take(topic.partition_count);
    indexes.map(move |partition| TopicPartition {
        topic: topic.id,
        partition,
    })
}

fn range(count: usize, pools: &Pools) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); count];
    for (members, topics) in pools {
        for topic in topics {
            let mut partitions = partitions_of(*topic);
            let share = topic.partition_count / members.len();
            let extra = topic.partition_count % members.len();
            for (rank, &member) in members.iter().enumerate().take(topic.partition_count) {
                let count = share + usize::from(rank < extra);
                assigned[member].extend(partitions.by_ref().take(count));
            }
        }
    }
    assigned
}

/// Balances each pool on its own, so that a member gets a partition from each of its pools.
fn simple(members: &[Candidate<'_>], pools: &Pools) -> Vec<Partitions> {
    let mut holders: BTreeMap<TopicPartition, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for partition in member.previous.into_iter().flatten() {
            holders.entry(*partition).or_default().push(index);
        }
    }
    let mut assigned = vec![Partitions::new(); members.len()];
    for (subscribers, topics) in pools {
        let partitions: Vec<_> = topics.iter().flat_map(|it| partitions_of(*it)).collect();
        let mut previous = vec![Vec::new(); subscribers.len()];
        for (index, partition) in partitions.iter().enumerate() {
            let holders = holders.get(partition).into_iter().flatten();
            for rank in holders.filter_map(|it| subscribers.binary_search(it).ok()) {
                previous[rank].push(index);
            }
        }
        for (member, held) in subscribers.iter().zip(spread(&previous, partitions.len())) {
            assigned[*member].extend(held.into_iter().map(|it| partitions[it]));
        }
    }
    assigned
}

/// Gives each of `count` partitions the same number of members, the lowest with which every member
/// has one. Members keep what they can of their `previous` partitions.
fn spread(previous: &[Vec<usize>], count: usize) -> Vec<Vec<usize>> {
    let mut held = vec![Vec::new(); previous.len()];
    let sharers = previous.len().div_ceil(count.max(1));
    let (least, extra) = (sharers * count / held.len(), sharers * count % held.len());
    let mut vacancies = vec![sharers; count];
    // Members that have no choice go first.
    let mut order: Vec<usize> = (0..held.len()).collect();
    order.sort_by_key(|it| previous[*it].len());
    for (size, mut budget) in [(least, usize::MAX), (least + 1, extra)] {
        for &member in &order {
            let held = &mut held[member];
            // Those before the last one that it has kept are kept or taken.
            for &index in &previous[member] {
                let is_next = held.last().is_none_or(|last| *last < index);
                if is_next && held.len() < size && vacancies[index] > 0 && budget > 0 {
                    held.push(index);
                    (vacancies[index], budget) = (vacancies[index] - 1, budget - 1);
                }
            }
        }
    }
    let mut vacant = (0..count).flat_map(|it| std::iter::repeat_n(it, vacancies[it]));
    let mut short: VecDeque<usize> = (0..held.len())
        .filter(|it| held[*it].len() < least)
        .collect();
    while let Some(member) = short.pop_front() {
        held[member].extend(vacant.next());
        short.extend((held[member].len() < least).then_some(member));
    }
    let mut takers: Vec<usize> = (0..held.len())
        .filter(|it| held[*it].len() == least)
        .collect();
    for index in vacant {
        // With several sharers a member has one or two partitions, and there are enough takers.
        let rank = takers
            .iter()
            .rposition(|it| held[*it].first() != Some(&index));
        held[takers.swap_remove(rank.expect("some member lacks this partition"))].push(index);
    }
    held
}

/// Keeps what members have, hands out the rest, and then moves partitions until none can go to a
/// subscriber that has at least two fewer.
fn uniform(members: &[Candidate<'_>], pools: &Pools) -> Vec<Partitions> {
    let mut owners = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        owners.extend(member.previous.into_iter().flatten().map(|it| (*it, index)));
    }
    let mut loads = vec![0; members.len()];
    let mut pools: Vec<Pool> = (pools.iter())
        .map(|(subscribers, topics)| Pool::new(subscribers, topics, &owners, &mut loads))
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
    free: Vec<TopicPartition>,
    /// The partitions of each member. It gives up the last ones first.
    held: BTreeMap<usize, Vec<TopicPartition>>,
}

impl Pool {
    fn new(
        subscribers: &[usize],
        topics: &[TopicShape],
        owners: &BTreeMap<TopicPartition, usize>,
        loads: &mut [usize],
    ) -> Self {
        let mut free = Vec::new();
        let mut held: BTreeMap<_, _> = subscribers.iter().map(|&it| (it, Vec::new())).collect_map();
        for partition in topics.iter().flat_map(|it| partitions_of(*it)) {
            let kept = owners.get(&partition).and_then(|it| held.get_mut(it));
            kept.unwrap_or(&mut free).push(partition);
        }
        for (&member, kept) in &mut held {
            loads[member] += kept.len();
            interleave_topics(kept, member);
        }
        Self { free, held }
    }

    /// Returns whether any partition got a new owner.
    fn balance(&mut self, loads: &mut [usize]) -> bool {
        let mut by_load: BTreeSet<(usize, usize)> =
            self.held.keys().map(|&it| (loads[it], it)).collect();
        let mut takers = Vec::new();
        while let Some(&(least, taker)) = by_load.first() {
            if takers.len() == self.free.len() {
                let mut givers = by_load.iter().rev().take_while(|it| it.0 >= least + 2);
                let giver = givers.find(|it| !self.held[&it.1].is_empty());
                let Some(&(most, giver)) = giver else {
                    break;
                };
                self.free
                    .extend(self.held.get_mut(&giver).and_then(Vec::pop));
                loads[giver] -= 1;
                by_load.remove(&(most, giver));
                by_load.insert((most - 1, giver));
            }
            takers.push(taker);
            loads[taker] += 1;
            by_load.remove(&(least, taker));
            by_load.insert((least + 1, taker));
        }
        // The takers alternate, so in this order each gets a share of every topic.
        self.free.sort_unstable();
        for (partition, taker) in self.free.drain(..).zip(&takers) {
            self.held.entry(*taker).or_default().push(partition);
        }
        !takers.is_empty()
    }
}

/// Reorders sorted partitions so that the last ones are of the topics of which the member has the
/// most. Each member starts with another topic, so that they do not all give up the same one.
fn interleave_topics(partitions: &mut Vec<TopicPartition>, member: usize) {
    let topics = || partitions.chunk_by(|left, right| left.topic == right.topic);
    let count = topics().count();
    let ranked = topics().enumerate().flat_map(|(index, topic)| {
        let turn = (index + member) % count;
        (topic.iter().enumerate()).map(move |(rank, it)| (rank, turn, *it))
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_unstable();
    *partitions = ranked.into_iter().map(|it| it.2).collect();
}
