//! Applies the records of tiered storage.

use tier::{Claim, ClaimName, Tier, TierId, TierName};
use types::{Incarnation, PartitionIndex, TopicId, TopicPartition};

use crate::apply::error::ApplyError;
use crate::image::{Image, REMOVED_TIERS_MAX};

impl Image {
    pub(super) fn check_tier(&self, id: TopicId, tier: Option<TierId>) -> Result<(), ApplyError> {
        self.topic(id).ok_or(ApplyError::UnknownTopic { id })?;
        if self.tier_id(id).is_some() == tier.is_some() {
            return Err(ApplyError::Tier);
        }
        let want = self.next_incarnation();
        match tier.map(|it| Incarnation(it.0)) {
            Some(got) if got != want => Err(ApplyError::IncarnationOrder { want, got }),
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn change_tier(&mut self, topic: TopicId, tier: Option<TierId>) {
        self.remove_tier(topic);
        if let Some(id) = tier {
            self.tiered_topics.insert(topic, Tier::new(id));
            self.next_incarnation += 1;
        }
    }

    pub(super) fn remove_tier(&mut self, topic: TopicId) {
        let Some(Tier { id, .. }) = self.tiered_topics.remove(&topic) else {
            return;
        };
        let oldest = self.removed_tiers.iter().next().map(|it| it.0);
        if let Some(oldest) = oldest.filter(|_| self.removed_tiers.len() >= REMOVED_TIERS_MAX) {
            self.removed_tiers.remove(&oldest);
        }
        (self.removed_tiers).insert(self.revision, TierName { id, topic });
        let partition = PartitionIndex::ZERO;
        let ids = self.tiers.iter_from(&TopicPartition { topic, partition });
        let ids = ids.map(|&(id, _)| id).take_while(|id| id.topic == topic);
        let ids: Vec<TopicPartition> = ids.collect();
        for id in &ids {
            self.tiers.remove(id);
        }
    }

    pub(super) fn check_advances(
        &self,
        tiers: &[(TopicPartition, Tier)],
    ) -> Result<(), ApplyError> {
        if tiers.is_empty() || !tiers.is_sorted_by(|left, right| left.0 < right.0) {
            return Err(ApplyError::PartitionsOrder);
        }
        let follows = |(id, tier): &(TopicPartition, Tier)| {
            self.tier(*id).is_some_and(|it| tier.may_follow(&it))
        };
        let all_follow = tiers.iter().all(follows);
        all_follow.then_some(()).ok_or(ApplyError::Tier)
    }

    pub(super) fn advance_tiers(&mut self, tiers: &[(TopicPartition, Tier)]) {
        for &(id, tier) in tiers {
            self.tiers.insert(id, tier);
        }
    }

    pub(crate) fn check_claim(&self, number: u64) -> Result<(), ApplyError> {
        let is_valid = self.claim.precedes(number) && number <= self.revision;
        is_valid.then_some(()).ok_or(ApplyError::Claim { number })
    }

    pub(super) fn change_claim(&mut self, name: ClaimName) {
        self.claim = Claim {
            name,
            is_committed: true,
        };
    }
}
