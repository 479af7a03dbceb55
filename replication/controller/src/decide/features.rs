//! Raises the metadata level.

use crate::decide::draft::{Context, Draft};
use crate::error::DecideError;
use crate::image::{LEVEL_CLUSTER, LEVEL_NEWEST};
use crate::record::Record;
use crate::request::{Decision, Mode, Reply};

/// Raises the metadata level if all registered brokers support it. Requesting the current level is
/// a no-op.
pub(crate) fn update(
    context: &Context<'_>,
    level: i16,
    mode: Mode,
) -> Result<Decision, DecideError> {
    let (have, newest) = (context.image.level(), LEVEL_NEWEST);
    let wanted = u16::try_from(level).ok().filter(|&it| it <= newest);
    let wanted = wanted.ok_or(DecideError::LevelUnsupported { level, newest })?;
    if wanted < have {
        return Err(DecideError::LevelLowered { have, level });
    }
    let mut draft = Draft::new(context);
    if wanted > have {
        // At level 1 the broker does not record which levels it supports, but it is this same
        // process.
        let mut brokers = context.image.brokers().filter(|_| have >= LEVEL_CLUSTER);
        if let Some((node, broker)) = brokers.find(|(_, broker)| broker.level_max < wanted) {
            let newest = broker.level_max;
            return Err(DecideError::LevelUnsupportedByBroker { node, newest });
        }
        draft.push(Record::LevelRaised { level: wanted });
    }
    Ok(draft.finish(mode, Reply::UpdateFeatures))
}
