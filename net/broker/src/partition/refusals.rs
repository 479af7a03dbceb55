//! The batches that a shard has refused and that their producers will repeat.
//!
//! They are kept apart from the partitions, because a batch can also be refused while its partition
//! is not open yet, or does not have the leader's role.

use std::cell::RefCell;
use std::collections::BTreeMap;

use transaction::RefusedSequences;
use types::limits::CLUSTER_PARTITIONS_MAX;
use types::{LeaderEpoch, TopicPartition};

/// Has an entry only for the partitions with a refused batch.
#[derive(Debug, Default)]
pub(crate) struct Refusals(RefCell<BTreeMap<TopicPartition, RefusedSequences>>);

impl Refusals {
    pub(crate) fn has_any(&self, partition: TopicPartition) -> bool {
        self.0.borrow().contains_key(&partition)
    }

    /// Runs `step` on the refusals that apply to a batch for this leader epoch.
    pub(crate) fn with<T>(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        step: impl FnOnce(&mut RefusedSequences) -> T,
    ) -> T {
        let mut all = self.0.borrow_mut();
        let mut refused = all.remove(&partition).unwrap_or_default();
        let result = if refused.enter(epoch) {
            step(&mut refused)
        } else {
            step(&mut RefusedSequences::default())
        };
        if !refused.is_empty() {
            // Only the entries of deleted topics can exceed the limit.
            if all.len() >= CLUSTER_PARTITIONS_MAX {
                all.pop_first();
            }
            all.insert(partition, refused);
        }
        result
    }
}
