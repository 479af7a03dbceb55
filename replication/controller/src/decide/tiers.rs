//! Creates and removes the tiers of topics, and commits their objects and the cluster's claim.
//!
//! A topic has a tier exactly while its `remote.storage.enable` is true, because both change in one
//! decision.

use std::collections::BTreeMap;

use tier::{Claim, ClaimName, Commit, Refusal, Tier, TierId};
use types::limits::METADATA_RECORD_SIZE_MAX;
use types::{BrokerEpoch, NodeId, TopicId, TopicName, TopicPartition};

use crate::decide::draft::{Context, Draft, check_epoch};
use crate::error::DecideError;
use crate::image::{Configs, LEVEL_TIERS, REMOTE_STORAGE_ENABLE};
use crate::record::Record;
use crate::request::{Decision, Mode, Reply};
use crate::schema::ConfigRefusal;

/// The topic config that allows a topic to lose its tier.
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// The maximum number of tiers in one record, each of which takes less than 128 bytes.
const RECORD_TIERS_MAX: usize = 3_000;
const _: () = assert!(RECORD_TIERS_MAX as u64 * 128 <= METADATA_RECORD_SIZE_MAX.0);

/// Checks the configs that a topic is about to have. Returns whether it will be tiered, or `None` if
/// that does not change.
pub(super) fn check_configs(
    context: &Context<'_>,
    name: &TopicName,
    configs: &Configs,
) -> Result<Option<bool>, DecideError> {
    let image = context.image;
    let topic = image.topic_named(name.as_str());
    let was_tiered = topic.is_some_and(|it| image.tier_id(it.id).is_some());
    let is_true = |name: &str| configs.get(name).is_some_and(|value| value == "true");
    let is_tiered = is_true(REMOTE_STORAGE_ENABLE);
    let (have, want) = (image.level(), LEVEL_TIERS);
    let reason = match (was_tiered, is_tiered) {
        (false, false) | (true, true) => return Ok(None),
        // Coordinators load only local records.
        (false, true) if context.schema.is_internal(name.as_str()) => {
            "an internal topic cannot be tiered"
        }
        (false, true) if have < want => return Err(DecideError::LevelTooLow { have, want }),
        (true, false) if !is_true(DELETE_ON_DISABLE) => {
            "disabling it deletes the tiered records, so also set remote.log.delete.on.disable=true, or stop only the uploads with remote.log.copy.disable=true"
        }
        (false, true) | (true, false) => return Ok(Some(is_tiered)),
    };
    Err(DecideError::ConfigRefused {
        name: REMOTE_STORAGE_ENABLE.to_owned(),
        refusal: ConfigRefusal::Conflict { reason },
    })
}

/// Adds the record for the result of [`check_configs`].
pub(super) fn push_change(draft: &mut Draft<'_>, topic: TopicId, change: Option<bool>) {
    if let Some(is_tiered) = change {
        let tier = is_tiered.then(|| TierId(draft.image().next_incarnation().0));
        draft.push(Record::TierChanged { topic, tier });
    }
}

/// Applies a leader's commits in order. A partition may have several.
pub(crate) fn advance(
    context: &Context<'_>,
    (node, epoch): (NodeId, BrokerEpoch),
    commits: &[(TopicPartition, Commit)],
) -> Result<Decision, DecideError> {
    let image = context.image;
    check_epoch(image, node, epoch)?;
    let mut changed: BTreeMap<TopicPartition, Tier> = BTreeMap::new();
    let apply = |&(id, commit): &(TopicPartition, Commit)| -> Result<(), Refusal> {
        let current = changed.get(&id).copied().or_else(|| image.tier(id));
        let current = current.ok_or(Refusal::OtherTier)?;
        let led = image.partition(id).filter(|it| it.leader == Some(node));
        let next = current.after(&commit, led.map(|it| it.leader_epoch))?;
        if next != current {
            changed.insert(id, next);
        }
        Ok(())
    };
    let results = commits.iter().map(apply).collect();
    let changed: Vec<_> = changed.into_iter().collect();
    let chunks = changed.chunks(RECORD_TIERS_MAX);
    let records = chunks.map(|it| Record::TiersAdvanced(it.to_vec()));
    let mut draft = Draft::new(context);
    draft.push_independent(records.collect());
    Ok(draft.finish(Mode::Commit, Reply::AdvanceTiers(results)))
}

pub(crate) fn change_claim(context: &Context<'_>, previous: Claim, name: ClaimName) -> Decision {
    let image = context.image;
    let is_next = image.claim() == previous
        && image.check_claim(name.number).is_ok()
        && (!previous.is_moved_by(name.number) || image.may_move_claim());
    let mut draft = Draft::new(context);
    if is_next {
        draft.push(Record::ClaimChanged { name });
    }
    draft.finish(Mode::Commit, Reply::ChangeClaim(is_next))
}
