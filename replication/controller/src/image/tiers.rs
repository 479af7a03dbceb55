//! The tiers of partitions, and the cluster's claim on the object store.

use tier::{Claim, Fate, Tier, TierId, TierName};
use types::{Incarnation, TopicId, TopicPartition};

use crate::image::Image;

impl Image {
    /// Returns the tier of a partition, or `None` if its topic is not tiered.
    pub fn tier(&self, id: TopicPartition) -> Option<Tier> {
        let initial = self.tiered_topics.get(&id.topic)?;
        let own = self.tiers.get(&id);
        own.or_else(|| self.partition(id).map(|_| initial)).copied()
    }

    pub fn tier_id(&self, topic: TopicId) -> Option<TierId> {
        self.tiered_topics.get(&topic).map(|initial| initial.id)
    }

    pub fn has_tiers(&self) -> bool {
        self.tiered_topics.len() > 0
    }

    /// Returns whether the claim may move to another store. This may visit the tiered partitions.
    pub fn may_move_claim(&self) -> bool {
        let has_objects = || self.tiers.iter().any(|(_, tier)| tier.head.is_some());
        Claim::may_move(self.brokers.len(), has_objects)
    }

    pub fn claim(&self) -> Claim {
        self.claim
    }

    /// Decides about a tier that is in the store.
    pub fn tier_fate(&self, name: TierName) -> Fate {
        let was_removed = || self.removed_tiers.iter().any(|it| it.1 == name);
        name.fate(self.tier_id(name.topic), was_removed)
    }

    /// Returns whether this metadata has used an ID, for a tier or for anything else.
    pub fn was_allocated(&self, TierId(id): TierId) -> bool {
        let mut unused = self.unused_incarnations();
        id < self.next_incarnation && !unused.any(|it| it.contains(&Incarnation(id)))
    }
}
