//! Authorizes the choice of a share group's dead-letter topic.
//!
//! The topics that a group reads can change at any time, so no check at this point can keep a client
//! from copying records that it may not read. The group's configs therefore name the client, and
//! `share` checks its permissions before each copy.

use config::dead_letters::{self, COPY_RECORD, OWNER, TOPIC_NAME};
use controller::DecideError;
use controller::request::{ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource};
use types::ErrorCode;

use crate::api::{Failure, RequestContext, error_text, on, op};

/// Checks that the client may write to the dead-letter topic that it chooses or sends records to,
/// and adds the change of the owner.
pub(super) fn authorize(
    context: &RequestContext<'_>,
    alteration: &mut ConfigAlteration,
) -> Result<(), Failure> {
    let ConfigResource::Group(group) = &alteration.resource else {
        return Ok(());
    };
    let change = &mut alteration.change;
    if new_value(change, OWNER).is_some() {
        let text = format!("only the broker can change {OWNER}");
        return Err((ErrorCode::InvalidConfig, text));
    }
    let copies = new_value(change, COPY_RECORD).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let image = context.shard.image();
    let name = match (new_value(change, TOPIC_NAME), &*change) {
        (Some(name), _) => name,
        (None, ConfigChanges::Edit(_)) if copies => {
            dead_letters::topic_name(image.group_configs(group)).unwrap_or_default()
        }
        (None, _) => return Ok(()),
    };
    if !name.is_empty() {
        let allowed = context.authorize(op::Write, on::Topic(name));
        allowed.map_err(|code| (code, "the dead-letter topic needs Write".to_owned()))?;
        // The controller checks this too, but only after the metadata level has risen for good.
        let checked = dead_letters::check_name(&context.shard.config, &image, name);
        checked.map_err(|refusal| {
            let name = TOPIC_NAME.to_owned();
            let text = error_text(&DecideError::ConfigRefused { name, refusal });
            (ErrorCode::InvalidConfig, text)
        })?;
    }
    // A concurrent request may choose a topic, so one that only turns copying on has an owner too.
    let has_owner = (copies || !name.is_empty()) && !context.is_unrestricted();
    let owner = has_owner.then(|| context.caller().to_stored());
    match change {
        ConfigChanges::Replace(all) => all.extend(owner.map(|it| (OWNER.to_owned(), it))),
        ConfigChanges::Edit(all) => {
            let operation = owner.map_or(ConfigOperation::Delete, ConfigOperation::Set);
            all.push((OWNER.to_owned(), operation));
        }
    }
    Ok(())
}

/// Returns the value that a change gives to a config, which is empty unless it sets one.
fn new_value<'a>(change: &'a ConfigChanges, name: &str) -> Option<&'a str> {
    match change {
        ConfigChanges::Replace(all) => Some(all.iter().find(|it| it.0 == name)?.1.trim()),
        ConfigChanges::Edit(all) => match &all.iter().find(|it| it.0 == name)?.1 {
            ConfigOperation::Set(value) => Some(value.trim()),
            _ => Some(""),
        },
    }
}
