//! The batches that a shard has refused and that their producers will repeat.
//!
//! They are kept apart from the partitions, because a batch can also be refused while its partition
//! is not open yet, or does not have the leader's role.

use std::cell::RefCell;
use std::collections::BTreeMap;

use transaction::RefusedSequences;
use types::{LeaderEpoch, TopicPartition};

/// The maximum number of refusals per shard. Nothing else removes those of deleted topics, or of
/// producers that never return.
const REFUSALS_MAX: usize = 16_384;

/// Has an entry only for the partitions with a refused batch.
#[derive(Debug, Default)]
pub(crate) struct Refusals(RefCell<State>);

/// Invariant: `by_age` has the keys of `partitions`, and `count` is the sum of their refusals.
#[derive(Debug, Default)]
struct State {
    /// Each entry has its key in `by_age`.
    partitions: BTreeMap<TopicPartition, (u64, RefusedSequences)>,
    /// The partitions in the order in which they last gained a refusal.
    by_age: BTreeMap<u64, TopicPartition>,
    count: usize,
}

impl Refusals {
    pub(crate) fn has_any(&self, partition: TopicPartition) -> bool {
        self.0.borrow().partitions.contains_key(&partition)
    }

    /// Runs `step` on the refusals that apply to a batch for this leader epoch.
    pub(crate) fn with<T>(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        step: impl FnOnce(&mut RefusedSequences) -> T,
    ) -> T {
        let mut state = self.0.borrow_mut();
        let (mut key, mut refused) = state.remove(partition).unwrap_or_default();
        if !refused.enter(epoch) {
            state.insert(partition, key, refused);
            return step(&mut RefusedSequences::default());
        }
        let before = refused.len();
        let result = step(&mut refused);
        if refused.len() > before {
            key = state
                .by_age
                .last_key_value()
                .map_or(0, |(&last, _)| last + 1);
        }
        state.insert(partition, key, refused);
        result
    }
}

impl State {
    fn insert(&mut self, partition: TopicPartition, key: u64, refused: RefusedSequences) {
        if refused.is_empty() {
            return;
        }
        self.count += refused.len();
        while self.count > REFUSALS_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.remove(oldest);
        }
        self.by_age.insert(key, partition);
        self.partitions.insert(partition, (key, refused));
    }

    fn remove(&mut self, partition: TopicPartition) -> Option<(u64, RefusedSequences)> {
        let (key, refused) = self.partitions.remove(&partition)?;
        self.by_age.remove(&key);
        self.count -= refused.len();
        Some((key, refused))
    }
}

#[cfg(test)]
mod tests {
    use transaction::{Producer, ProducerView};
    use types::{PartitionIndex, Sequence, TopicId};

    use super::*;

    fn partition(index: i32) -> TopicPartition {
        TopicPartition {
            topic: TopicId::ZERO,
            partition: PartitionIndex::new(index).unwrap(),
        }
    }

    #[test]
    fn a_shard_keeps_only_its_latest_refusals() {
        let refusals = Refusals::default();
        for index in (0..40).rev() {
            for id in 0..1_000 {
                let batch = (Producer::new(id, 0), Sequence::ZERO);
                refusals.with(partition(index), LeaderEpoch::ZERO, |it| {
                    it.refused(batch, ProducerView::default());
                });
            }
            // Other batches do not make a partition's refusals any newer.
            refusals.with(partition(39), LeaderEpoch::ZERO, |_| ());
        }
        let kept = (0..40).filter(|&index| refusals.has_any(partition(index)));
        assert_eq!(kept.collect::<Vec<_>>(), (0..16).collect::<Vec<_>>());
        assert_eq!(refusals.0.borrow().count, 16_000);
    }
}
