//! Assigns replicas to brokers, spreading them across racks and evenly across brokers.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::PartitionKey;
use types::{CollectMap, NodeId};

/// The replicas of each partition, with the preferred leader first.
pub(crate) type Replicas = BTreeMap<PartitionKey, Vec<NodeId>>;

/// A replica assignment that is being planned.
#[derive(Clone, Debug)]
pub(crate) struct Placement {
    /// The brokers that may receive replicas, and their racks.
    brokers: BTreeMap<NodeId, Option<String>>,
    replicas: Replicas,
    /// The number of replicas on each of `brokers`.
    counts: BTreeMap<NodeId, usize>,
}

impl Placement {
    pub(crate) fn new(brokers: BTreeMap<NodeId, Option<String>>, replicas: Replicas) -> Self {
        let counts = brokers.keys().map(|&node| (node, 0)).collect_map();
        let mut placement = Self {
            brokers,
            replicas: Replicas::new(),
            counts,
        };
        for (key, nodes) in replicas {
            placement.set(key, nodes);
        }
        placement
    }

    pub(crate) fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// Gives a partition `count` replicas, all on nodes in `allowed`. Existing replicas on those
    /// nodes stay, even if the broker is down, and a new replica takes the list position of the one
    /// it replaces. Returns `false` and changes nothing if there are too few brokers.
    pub(crate) fn assign(
        &mut self,
        key: &PartitionKey,
        allowed: &BTreeSet<NodeId>,
        count: usize,
    ) -> bool {
        let Some(mut nodes) = self.replicas.get(key).cloned() else {
            return false;
        };
        // Remove surplus replicas first, starting with those that are not allowed.
        while nodes.len() > count {
            let leaving = nodes.iter().rposition(|node| !allowed.contains(node));
            nodes.remove(leaving.unwrap_or(nodes.len() - 1));
        }
        for index in 0..count {
            if nodes.get(index).is_some_and(|node| allowed.contains(node)) {
                continue;
            }
            let staying = nodes.iter().copied().filter(|node| allowed.contains(node));
            let Some(chosen) = self.choose(allowed, &staying.collect::<Vec<_>>()) else {
                return false;
            };
            match nodes.get_mut(index) {
                Some(node) => *node = chosen,
                None => nodes.push(chosen),
            }
        }
        self.set(key.clone(), nodes);
        true
    }

    fn set(&mut self, key: PartitionKey, nodes: Vec<NodeId>) {
        for node in &nodes {
            self.counts.entry(*node).and_modify(|count| *count += 1);
        }
        for node in self.replicas.insert(key, nodes).unwrap_or_default() {
            self.counts.entry(node).and_modify(|count| *count -= 1);
        }
    }

    /// Chooses the broker for a new replica, preferring the least used rack, then the broker with
    /// the fewest replicas.
    fn choose(&self, allowed: &BTreeSet<NodeId>, assigned: &[NodeId]) -> Option<NodeId> {
        let known = self.brokers.keys().copied();
        let free = known.filter(|node| allowed.contains(node) && !assigned.contains(node));
        free.min_by_key(|node| {
            let sharing = assigned.iter().filter(|it| self.share_rack(**it, *node));
            (sharing.count(), self.counts.get(node).copied(), *node)
        })
    }

    fn share_rack(&self, one: NodeId, other: NodeId) -> bool {
        let rack = |node| self.brokers.get(&node).and_then(Option::as_ref);
        rack(one).is_some() && rack(one) == rack(other)
    }

    /// Balances replicas and then preferred leaders, using few moves.
    pub(crate) fn balance(&mut self) {
        self.balance_replicas();
        self.balance_leaders();
    }

    /// Moves one replica at a time from a broker to one that has at least two fewer.
    fn balance_replicas(&mut self) {
        let keys: Vec<PartitionKey> = self.replicas.keys().cloned().collect();
        loop {
            let mut is_even = true;
            for key in &keys {
                while let Some((from, to)) = self.find_move(key, &self.counts) {
                    let moved = |&node: &NodeId| if node == from { to } else { node };
                    let nodes = self.replicas[key].iter().map(moved).collect();
                    self.set(key.clone(), nodes);
                    is_even = false;
                }
            }
            if is_even {
                return;
            }
        }
    }

    /// Finds a replica move that improves the balance without reducing rack diversity.
    fn find_move(
        &self,
        key: &PartitionKey,
        counts: &BTreeMap<NodeId, usize>,
    ) -> Option<(NodeId, NodeId)> {
        let nodes = self.replicas.get(key)?;
        let mut from = nodes.clone();
        from.retain(|node| counts.contains_key(node));
        from.sort_by_key(|node| std::cmp::Reverse((counts.get(node), *node)));
        // The most loaded broker may be alone in its rack, so try the others too.
        (from.into_iter()).find_map(|from| self.find_move_from(from, nodes, counts))
    }

    fn find_move_from(
        &self,
        from: NodeId,
        nodes: &[NodeId],
        counts: &BTreeMap<NodeId, usize>,
    ) -> Option<(NodeId, NodeId)> {
        let rest: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != from).collect();
        let sharing = |node: NodeId| rest.iter().filter(|it| self.share_rack(**it, node)).count();
        let free = counts.iter().filter(|(node, _)| !nodes.contains(node));
        let fitting = free.filter(|(node, _)| sharing(**node) <= sharing(from));
        let (to, count) = fitting.min_by_key(|(node, count)| (**count, **node))?;
        (count + 2 <= counts.get(&from).copied()?).then_some((from, *to))
    }

    /// Changes the preferred leader of a partition wherever that improves the balance.
    fn balance_leaders(&mut self) {
        let mut led: BTreeMap<NodeId, usize> = BTreeMap::new();
        for first in self.replicas.values().filter_map(|nodes| nodes.first()) {
            *led.entry(*first).or_default() += 1;
        }
        let mut is_even = false;
        while !is_even {
            is_even = true;
            for nodes in self.replicas.values_mut() {
                let count = |node: &NodeId| led.get(node).copied().unwrap_or(0);
                let least = (nodes.iter().enumerate()).min_by_key(|(at, node)| (count(node), *at));
                let (Some((at, least)), Some(first)) = (least, nodes.first()) else {
                    continue;
                };
                if count(least) + 2 > count(first) {
                    continue;
                }
                let (least, first) = (*least, *first);
                *led.entry(first).or_default() -= 1;
                *led.entry(least).or_default() += 1;
                nodes.swap(0, at);
                is_even = false;
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn nodes(ids: &[i32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn key(partition: i32) -> PartitionKey {
        ("t".to_owned(), partition)
    }

    /// Creates brokers 1 to `count`, which alternate between two racks if `has_racks` is set.
    fn placement(count: i32, has_racks: bool, replicas: &[&[i32]]) -> Placement {
        let rack = |id: i32| has_racks.then(|| (id % 2).to_string());
        let brokers = (1..=count).map(|id| (NodeId(id), rack(id))).collect();
        let replicas = (0..).zip(replicas);
        let replicas = replicas.map(|(index, ids)| (key(index), nodes(ids)));
        Placement::new(brokers, replicas.collect())
    }

    fn allowed(ids: &[i32]) -> BTreeSet<NodeId> {
        nodes(ids).into_iter().collect()
    }

    #[test]
    fn a_new_broker_shares_the_replicas_of_its_rack() {
        // Brokers 1 and 3 share a rack.
        let mut placement = placement(3, true, &[&[1, 2], &[1, 2], &[2, 1], &[2, 1]]);
        placement.balance();
        let counts: Vec<usize> = placement.counts.into_values().collect();
        assert_eq!(counts, [2, 4, 2]);
    }

    #[test]
    fn a_new_replica_takes_the_position_of_the_one_it_replaces() {
        let mut placement = placement(4, false, &[&[1, 2, 3], &[4, 1, 2]]);
        assert!(placement.assign(&key(0), &allowed(&[2, 3, 4]), 3));
        assert_eq!(placement.replicas()[&key(0)], nodes(&[4, 2, 3]));
        assert_eq!(placement.replicas()[&key(1)], nodes(&[4, 1, 2]));
    }

    #[test]
    fn existing_replicas_are_kept() {
        let mut placement = placement(4, false, &[&[1, 2, 3]]);
        assert!(placement.assign(&key(0), &allowed(&[3, 4]), 1));
        assert_eq!(placement.replicas()[&key(0)], nodes(&[3]));
        assert!(placement.assign(&key(0), &allowed(&[1, 2, 3, 4]), 4));
        assert_eq!(placement.replicas()[&key(0)], nodes(&[3, 1, 2, 4]));
    }

    #[test]
    fn too_few_brokers_change_nothing() {
        let mut placement = placement(3, false, &[&[1, 2, 3]]);
        assert!(!placement.assign(&key(0), &allowed(&[1, 2]), 3));
        assert!(!placement.assign(&key(0), &allowed(&[1, 2, 9]), 3));
        assert_eq!(placement.replicas()[&key(0)], nodes(&[1, 2, 3]));
    }

    #[test]
    fn a_rack_without_a_replica_comes_first() {
        let mut placement = placement(4, true, &[&[1], &[2], &[2], &[4]]);
        assert!(placement.assign(&key(0), &allowed(&[1, 2, 3, 4]), 2));
        // Broker 3 has no replicas, but shares a rack with broker 1.
        assert_eq!(placement.replicas()[&key(0)], nodes(&[1, 4]));
    }

    #[test]
    fn an_added_broker_gets_its_share_of_replicas_and_leaders() {
        for has_racks in [false, true] {
            let old: Vec<&[i32]> = (0..8)
                .flat_map(|_| [&[1, 2][..], &[2, 3], &[3, 2]])
                .collect();
            let mut placement = placement(4, has_racks, &old);
            let racks =
                |placement: &Placement, nodes: &[NodeId]| !placement.share_rack(nodes[0], nodes[1]);
            let apart = |placement: &Placement| {
                let all = placement.replicas().values();
                all.filter(|nodes| racks(placement, nodes)).count()
            };
            let before = apart(&placement);
            placement.balance();
            assert!(apart(&placement) >= before);
            let counts = &placement.counts;
            let (min, max) = (counts.values().min(), counts.values().max());
            assert!(max.unwrap() - min.unwrap() <= 1, "{counts:?}");
            let leads = |id| {
                let all = placement.replicas().values();
                all.filter(|nodes| nodes[0] == NodeId(id)).count()
            };
            assert_eq!([1, 2, 3, 4].map(leads).iter().sum::<usize>(), 24);
            assert!([1, 2, 3, 4].map(leads).iter().all(|&count| count >= 4));
            for nodes in placement.replicas().values() {
                assert_ne!(nodes[0], nodes[1]);
            }
        }
    }

    #[test]
    fn a_balanced_assignment_is_unchanged() {
        let mut placement = placement(3, false, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]);
        let before = placement.replicas().clone();
        placement.balance();
        assert_eq!(*placement.replicas(), before);
    }
}
