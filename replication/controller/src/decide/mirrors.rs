//! The rules for `mirror.source`, the topic config that makes a topic a mirror.
//!
//! A topic is a mirror from its creation until its promotion, and never again. A leader with stale
//! metadata can therefore only err by refusing a producer for a moment longer.

use types::mirror::SOURCE_KEY;

use crate::error::DecideError;
use crate::image::{Configs, Image, LEVEL_MIRRORS};
use crate::request::ConfigChanges;
use crate::schema::ConfigRefusal;

/// Checks the configs of a new topic. An empty source is the default, and is not stored.
pub(super) fn check_creation(image: &Image, configs: &mut Configs) -> Result<(), DecideError> {
    configs.retain(|name, value| name != SOURCE_KEY || !value.is_empty());
    let (have, want) = (image.level(), LEVEL_MIRRORS);
    if configs.contains_key(SOURCE_KEY) && have < want {
        return Err(DecideError::LevelTooLow { have, want });
    }
    Ok(())
}

/// Checks the planned changes to a topic with the `current` configs. Only an explicit empty value
/// promotes it, so that a tool which removes the configs that it does not know cannot.
pub(super) fn check_changes(
    current: &Configs,
    requested: &ConfigChanges,
    changes: &mut Vec<(String, Option<String>)>,
) -> Result<(), DecideError> {
    let Some(index) = changes.iter().position(|(name, _)| name == SOURCE_KEY) else {
        return Ok(());
    };
    match changes[index].1.as_ref() {
        value if value == current.get(SOURCE_KEY) => {}
        Some(value) if value.is_empty() => changes[index].1 = None,
        None if matches!(requested, ConfigChanges::Replace(_)) => drop(changes.remove(index)),
        Some(_) | None => {
            return Err(DecideError::ConfigRefused {
                name: SOURCE_KEY.to_owned(),
                refusal: ConfigRefusal::MirrorSourceFixed,
            });
        }
    }
    Ok(())
}
