//! The guarantees, for all offsets from the highest log start offset that was ever committed:
//!
//! 1. A tiered record stays in the store, can be reached from the head, and never changes.
//! 2. The leader serves one history without gaps, which agrees with the tier and has every
//!    acknowledged record. Its followers agree with it, and none of them stops.
//! 3. Only a request or retention advances the log start offset, and retention never too far.
//! 4. A tier that nobody has removed stays in the store.
//! 5. A cluster that runs from an old backup does not change the store.
//! 6. After the last fault, everything is tiered, and the store has only what the heads reach.

use std::collections::BTreeSet;

use tier::{Key, Retention, TierName};

use super::log::Batches;
use super::world::{World, index_of};
use crate::cluster::P0;

impl World {
    pub(super) fn observe_commit(&mut self) {
        if self.is_restored {
            return;
        }
        let (tier, truth) = (self.harness.image().tier(P0).unwrap(), &mut self.truth);
        let (head, earlier) = (tier.head, truth.tier.replace(tier).and_then(|it| it.head));
        let has_grown = head.map(|it| it.key.end) >= earlier.map(|it| it.key.end);
        assert!(has_grown, "the tiered end has decreased");
        let start = tier.start_or_zero().get();
        assert!(start <= truth.requested, "records are deleted unasked");
        truth.deleted_below = truth.deleted_below.max(start);
        self.counts.objects += u64::from(head != earlier);
        for (offset, batch) in self.store.read(&tier, truth.deleted_below) {
            let known = truth.tiered.entry(offset).or_insert(batch);
            assert_eq!(*known, batch, "the tiered offset {offset} has changed");
        }
    }

    fn remote(&self) -> Batches {
        let from = self.truth.deleted_below;
        let batches = self.truth.tier.map(|tier| self.store.read(&tier, from));
        batches.unwrap_or_default()
    }

    /// Returns what a leader serves.
    fn served(&self, index: usize, mut remote: Batches) -> Batches {
        let log = &self.nodes[index].log;
        remote.retain(|&offset, _| offset < log.start);
        remote.extend(log.batches.range(self.truth.deleted_below..));
        remote
    }

    pub(super) fn check(&self) {
        let (truth, remote) = (&self.truth, self.remote());
        let head = truth.tier.and_then(|it| it.head).map(|it| it.key);
        let has_head = head.is_none_or(|key| self.store.objects.contains_key(&key));
        assert!(has_head, "the head is missing");
        let tiered_end = head.map_or(0, |key| key.end.get());
        for offset in truth.deleted_below..tiered_end {
            let found = remote.get(&offset);
            let is_kept = found.is_some() && found == truth.tiered.get(&offset);
            assert!(is_kept, "the tiered offset {offset} is lost");
        }
        assert!(truth.kept.is_subset(&self.store.others), "a tier is lost");
        let leader = index_of(self.partition().leader.unwrap());
        if self.is_current(leader) && !self.is_restored {
            let end = self.nodes[leader].log.end;
            assert!(end >= tiered_end, "the leader reuses tiered offsets");
            self.check_replicas(end, &self.served(leader, remote));
        }
    }

    fn check_replicas(&self, end: i64, served: &Batches) {
        let (truth, from) = (&self.truth, self.truth.deleted_below);
        for offset in from..end {
            let batch = served.get(&offset).expect("the log has no gap");
            let is_same = truth.tiered.get(&offset).is_none_or(|it| it == batch);
            assert!(is_same, "the leader contradicts the tier at {offset}");
            if let (Some(previous), Some(before)) = (batch.previous, served.get(&(offset - 1))) {
                assert_eq!(previous, before.value, "two histories join at {offset}");
            }
        }
        let acknowledged = truth.acknowledged.iter().flat_map(|it| it.range(from..));
        for (offset, batch) in acknowledged {
            assert_eq!(served.get(offset), Some(batch), "{offset} was acknowledged");
        }
        let epoch = Some(self.partition().leader_epoch);
        let followers = self.nodes.iter().filter(|it| it.followed == epoch);
        for (offset, batch) in followers.flat_map(|it| it.log.batches.range(from..)) {
            assert_eq!(served.get(offset), Some(batch), "a follower's {offset}");
        }
    }

    pub(super) fn check_retention(&self, index: usize, to: i64, retention: &Retention) {
        if to <= self.truth.deleted_below || !self.is_up_to_date(index) {
            return;
        }
        let served = self.served(index, self.remote());
        let size: u64 = served.range(to..).map(|it| it.1.size()).sum();
        let newest = served[&(to - 1)].timestamp;
        let is_large = retention.size_max.is_some_and(|max| size >= max.0);
        let is_old = retention.oldest.is_some_and(|oldest| newest < oldest.0);
        assert!(is_large || is_old, "retention deletes too much, to {to}");
    }

    pub(super) fn is_settled(&self) -> bool {
        let leader = index_of(self.partition().leader.unwrap());
        let (image, tier) = (self.harness.image(), self.tier_of(leader));
        let start = tier.start_or_zero().get();
        let mut needed: BTreeSet<Key> = self.store.reachable(&tier, start).into_iter().collect();
        needed.extend(tier.head.filter(|it| it.is_empty).map(|it| it.key));
        let is_removed = |name: &TierName| {
            let mut images = self.images.iter();
            image.tier_id(name.topic) != Some(name.id)
                && images.any(|it| it.tier_id(name.topic) == Some(name.id))
        };
        self.is_up_to_date(leader)
            && start >= self.truth.deleted_below
            && self.nodes.iter().all(|it| it.log.end == tier.end().get())
            && self.store.objects.keys().eq(&needed)
            && !self.store.others.iter().any(is_removed)
            && self.store.claims.len() <= 3
    }
}
