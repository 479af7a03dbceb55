//! Assigns replicas to brokers.
//!
//! Among the partitions that are placed together, the replica counts of any two brokers differ by
//! at most one, as do their leader counts. The replicas of a partition span as many racks as
//! possible, even if racks of unequal size then unbalance the brokers.
//!
//! A broker that is fenced or shutting down gets a replica only if there are too few active
//! brokers, and is never the initial leader.

use std::collections::{BTreeMap, VecDeque};

use types::NodeId;

use crate::error::DecideError;
use crate::image::{Image, Partition};

/// The registered brokers that are not drained. Brokers and racks are identified by index.
pub(crate) struct Placer {
    brokers: Vec<Candidate>,
    rack_count: usize,
}

struct Candidate {
    node: NodeId,
    rack: usize,
    is_active: bool,
    /// The number of replicas on this broker, across all topics.
    replicas: usize,
    /// The number of partitions with this broker as preferred leader, across all topics.
    leaders: usize,
}

/// The distribution of one topic's replicas over brokers and racks.
pub(crate) struct Spread {
    replicas: Vec<usize>,
    leaders: Vec<usize>,
    racks: Vec<usize>,
    /// The number of partitions shared by each pair of brokers. Keeping this even spreads the load
    /// of a failed broker over all others.
    common: Vec<Vec<usize>>,
}

/// The brokers chosen so far for one partition.
struct Group {
    members: Vec<usize>,
    is_member: Vec<bool>,
    racks: Vec<usize>,
    /// The number of partitions that each broker shares with the members.
    common: Vec<usize>,
}

impl Placer {
    pub(crate) fn new(image: &Image) -> Self {
        let mut racks = BTreeMap::new();
        let mut brokers = Vec::new();
        for (node, broker) in image.candidates() {
            let (next, load) = (racks.len(), image.loads.of(node));
            brokers.push(Candidate {
                node,
                rack: *racks.entry(broker.rack.as_deref()).or_insert(next),
                is_active: broker.is_active(),
                replicas: load.replicas,
                leaders: load.leaders,
            });
        }
        let rack_count = racks.len();
        Self {
            brokers,
            rack_count,
        }
    }

    /// Returns the distribution of a topic's existing partitions.
    pub(crate) fn spread(&self, partitions: &[Partition]) -> Spread {
        let brokers = self.brokers.len();
        let mut spread = Spread {
            replicas: vec![0; brokers],
            leaders: vec![0; brokers],
            racks: vec![0; self.rack_count],
            common: vec![vec![0; brokers]; brokers],
        };
        for partition in partitions {
            let members = self.members(partition);
            for &member in &members {
                self.add(&mut spread, member, &members);
            }
            if let Some(&leader) = members.first() {
                spread.leaders[leader] += 1;
            }
        }
        spread
    }

    /// Assigns new partitions of a topic. Returns the distinct brokers of each partition, with the
    /// preferred leader first. Placing one replica takes time linear in the number of brokers.
    pub(crate) fn place(
        &mut self,
        spread: &mut Spread,
        count: usize,
        factor: usize,
    ) -> Result<Vec<Vec<NodeId>>, DecideError> {
        let has_leader = self.brokers.iter().any(|it| it.is_active);
        let brokers = if has_leader { self.brokers.len() } else { 0 };
        if factor == 0 || factor > brokers {
            return Err(DecideError::TooFewBrokers { factor, brokers });
        }
        let (replicas, leaders) = (spread.replicas.clone(), spread.leaders.clone());
        let mut placed = Vec::with_capacity(count);
        for _ in 0..count {
            let mut group = Group::new(self);
            while group.members.len() < factor {
                let next = self.choose(spread, &group);
                let next = next.expect("there are as many brokers as replicas");
                group.add(self, spread, next);
            }
            let mut members = group.members;
            for &member in &members {
                self.add(spread, member, &members);
            }
            let work = |&(_, &it): &(usize, &usize)| (spread.leaders[it], self.brokers[it].leaders);
            let active = members.iter().enumerate();
            let leader = active
                .filter(|&(_, &it)| self.brokers[it].is_active)
                .min_by_key(work);
            let (position, &leader) = leader.expect("an active broker is chosen first");
            members[..=position].rotate_right(1);
            spread.leaders[leader] += 1;
            placed.push(members);
        }
        balance_leaders(&self.brokers, &mut placed, &mut spread.leaders);
        for (index, broker) in self.brokers.iter_mut().enumerate() {
            broker.replicas += spread.replicas[index] - replicas[index];
            broker.leaders += spread.leaders[index] - leaders[index];
        }
        let nodes = |members: Vec<usize>| members.iter().map(|&it| self.brokers[it].node).collect();
        Ok(placed.into_iter().map(nodes).collect())
    }

    /// Chooses additional brokers for a partition, keeping its existing replicas.
    pub(crate) fn extend(
        &self,
        spread: &mut Spread,
        partition: &Partition,
        count: usize,
    ) -> Vec<NodeId> {
        let mut group = Group::new(self);
        for member in self.members(partition) {
            group.add(self, spread, member);
        }
        let mut additional = Vec::with_capacity(count);
        while additional.len() < count
            && let Some(next) = self.choose(spread, &group)
        {
            group.add(self, spread, next);
            self.add(spread, next, &group.members);
            additional.push(self.brokers[next].node);
        }
        additional
    }

    /// Chooses the next member of a group. Prefers active brokers, then the least used rack, then
    /// the fewest replicas of this topic, and finally the fewest replicas overall.
    fn choose(&self, spread: &Spread, group: &Group) -> Option<usize> {
        let free = (0..self.brokers.len()).filter(|&it| !group.is_member[it]);
        free.min_by_key(|&it| {
            let Candidate {
                rack,
                is_active,
                replicas,
                ..
            } = self.brokers[it];
            (
                !is_active,
                group.racks[rack],
                spread.replicas[it],
                spread.racks[rack],
                group.common[it],
                replicas,
            )
        })
    }

    /// Adds one replica to the counts in `spread`.
    fn add(&self, spread: &mut Spread, member: usize, members: &[usize]) {
        spread.replicas[member] += 1;
        spread.racks[self.brokers[member].rack] += 1;
        for &other in members {
            spread.common[member][other] += 1;
        }
    }

    fn members(&self, partition: &Partition) -> Vec<usize> {
        let replicas = partition.replicas.iter();
        replicas.filter_map(|it| self.index(it.node)).collect()
    }

    fn index(&self, node: NodeId) -> Option<usize> {
        let found = self.brokers.binary_search_by_key(&node, |it| it.node);
        found.ok()
    }
}

impl Group {
    fn new(placer: &Placer) -> Self {
        Self {
            members: Vec::new(),
            is_member: vec![false; placer.brokers.len()],
            racks: vec![0; placer.rack_count],
            common: vec![0; placer.brokers.len()],
        }
    }

    fn add(&mut self, placer: &Placer, spread: &Spread, member: usize) {
        self.members.push(member);
        self.is_member[member] = true;
        self.racks[placer.brokers[member].rack] += 1;
        for (sum, common) in self.common.iter_mut().zip(&spread.common[member]) {
            *sum += common;
        }
    }
}

/// Shifts leaderships along chains of partitions until no broker leads two more partitions than any
/// broker that it could pass one to. `placed` lists the members of each partition, leader first.
fn balance_leaders(brokers: &[Candidate], placed: &mut [Vec<usize>], leaders: &mut [usize]) {
    loop {
        let mut led = vec![Vec::new(); leaders.len()];
        for (partition, members) in placed.iter().enumerate() {
            led[members[0]].push(partition);
        }
        let chain =
            (0..leaders.len()).find_map(|from| find_chain(brokers, placed, leaders, &led, from));
        let Some(chain) = chain else {
            return;
        };
        for (partition, leader) in chain {
            let members = &mut placed[partition];
            let position = members.iter().position(|&it| it == leader);
            leaders[members[0]] -= 1;
            leaders[leader] += 1;
            members.swap(0, position.expect("the new leader holds the partition"));
        }
    }
}

/// Finds a chain of partitions and new leaders that moves one leadership from `from` to a broker
/// that leads at least two fewer partitions.
fn find_chain(
    brokers: &[Candidate],
    placed: &[Vec<usize>],
    leaders: &[usize],
    led: &[Vec<usize>],
    from: usize,
) -> Option<Vec<(usize, usize)>> {
    let mut through: Vec<Option<usize>> = vec![None; leaders.len()];
    let mut queue = VecDeque::from([from]);
    while let Some(leader) = queue.pop_front() {
        for &partition in &led[leader] {
            for &next in &placed[partition][1..] {
                if next == from || through[next].is_some() || !brokers[next].is_active {
                    continue;
                }
                through[next] = Some(partition);
                if leaders[next] + 2 <= leaders[from] {
                    let mut chain = Vec::new();
                    let mut last = next;
                    while let Some(partition) = through[last] {
                        chain.push((partition, last));
                        last = placed[partition][0];
                    }
                    return Some(chain);
                }
                queue.push_back(next);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placer(racks: usize, of: usize) -> Placer {
        let brokers = (0..racks * of).zip(0..).map(|(index, node)| Candidate {
            node: NodeId(node),
            rack: index / of,
            is_active: true,
            replicas: 0,
            leaders: 0,
        });
        Placer {
            brokers: brokers.collect(),
            rack_count: racks,
        }
    }

    fn difference(counts: &[usize]) -> usize {
        let most = counts.iter().max().unwrap();
        most - counts.iter().min().unwrap()
    }

    #[test]
    fn replica_leader_and_rack_counts_differ_by_at_most_one() {
        for (racks, of) in (1..=5).flat_map(|racks| (1..=4).map(move |of| (racks, of))) {
            for factor in 1..=(racks * of).min(6) {
                let mut placer = placer(racks, of);
                for count in 1..=25 {
                    let mut spread = placer.spread(&[]);
                    let placed = placer.place(&mut spread, count, factor).unwrap();
                    let case = format!("{racks} x {of}, {count} x {factor}: {placed:?}");
                    assert!(difference(&spread.replicas) <= 1, "{case}");
                    assert!(difference(&spread.leaders) <= 1, "{case}");
                    assert!(difference(&spread.racks) <= 1, "{case}");
                    for nodes in &placed {
                        let mut found = vec![0; racks];
                        for &node in nodes {
                            found[placer.brokers[placer.index(node).unwrap()].rack] += 1;
                        }
                        assert!(difference(&found) <= 1, "{case}");
                    }
                }
            }
        }
    }

    #[test]
    fn many_small_topics_are_spread_like_one_large_topic() {
        let mut placer = placer(1, 5);
        for _ in 0..123 {
            let mut spread = placer.spread(&[]);
            placer.place(&mut spread, 1, 3).unwrap();
        }
        let replicas: Vec<usize> = placer.brokers.iter().map(|it| it.replicas).collect();
        let leaders: Vec<usize> = placer.brokers.iter().map(|it| it.leaders).collect();
        assert!(difference(&replicas) <= 1, "{replicas:?}");
        assert!(difference(&leaders) <= 1, "{leaders:?}");
    }

    /// This spreads the leaderships of a failed broker over as many others as possible.
    #[test]
    fn broker_pairs_share_partitions_evenly() {
        let mut placer = placer(1, 6);
        let mut spread = placer.spread(&[]);
        placer.place(&mut spread, 60, 3).unwrap();
        for (broker, common) in spread.common.iter().enumerate() {
            let others = common.iter().enumerate().filter(|&(it, _)| it != broker);
            let others: Vec<usize> = others.map(|(_, &count)| count).collect();
            assert!(difference(&others) <= 4, "{others:?}");
        }
    }
}
