//! The stored form of tiers, which records and snapshots share.

use rkyv::{Archive, Deserialize, Serialize};
use tier::Tier;
use types::{PartitionIndex, TopicId, TopicPartition};

use crate::archive::FieldError;

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct TierV1 {
    topic: [u8; 16],
    index: i32,
    tier: Vec<u8>,
}

pub(crate) fn stored_tiers<'a>(
    tiers: impl IntoIterator<Item = &'a (TopicPartition, Tier)>,
) -> Vec<TierV1> {
    let stored = |(id, tier): &(TopicPartition, Tier)| TierV1 {
        topic: id.topic.0,
        index: id.partition.get(),
        tier: tier.to_bytes(),
    };
    tiers.into_iter().map(stored).collect()
}

pub(crate) fn tiers(stored: Vec<TierV1>) -> Result<Vec<(TopicPartition, Tier)>, FieldError> {
    let convert = |stored: TierV1| {
        let id = TopicPartition {
            topic: TopicId(stored.topic),
            partition: PartitionIndex::new(stored.index)?,
        };
        Some((id, Tier::from_bytes(&stored.tier).ok()?))
    };
    let tiers: Option<Vec<_>> = stored.into_iter().map(convert).collect();
    tiers.ok_or(FieldError { field: "tiers" })
}
