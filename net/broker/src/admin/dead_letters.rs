//! Checks and authorizes the choice of a share group's dead-letter topic.
//!
//! The topics that a group reads can change at any time, so no check at this point can keep a client
//! from copying records that it may not read. The group's configs therefore name the client, and
//! `share` checks its permissions before each copy.

use config::dead_letters::{self, COPY_RECORD, OWNER, TOPIC_NAME};
use controller::DecideError;
use controller::request::{ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource};
use types::ErrorCode;

use crate::api::{Caller, Failure, RequestContext, error_text, on, op};

/// Checks that the client may write to the dead-letter topic that it chooses or sends records to,
/// and that a new one can take dead letters. Adds the change of the owner.
///
/// A request that names the owner copies the configs of another cluster. It may come before the
/// topic's mirror, so the topic is not checked.
pub(super) fn authorize(
    context: &RequestContext<'_>,
    alteration: &mut ConfigAlteration,
) -> Result<(), Failure> {
    let ConfigResource::Group(group) = &alteration.resource else {
        return Ok(());
    };
    let change = &mut alteration.change;
    let named_owner = new_value(change, OWNER).map(str::to_owned);
    let is_copy = new_value(change, TOPIC_NAME).is_some() && context.is_unrestricted();
    if let Some(owner) = &named_owner {
        let is_valid =
            owner.is_empty() || Caller::of_stored(&context.shard.config, owner).is_some();
        if !is_copy || !is_valid {
            let text = format!(
                "only a super user can set {OWNER}, to User:NAME@ADDRESS and together with \
                 {TOPIC_NAME}"
            );
            return Err((ErrorCode::InvalidConfig, text));
        }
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
        let is_new = dead_letters::topic_name(image.group_configs(group)) != Some(name);
        if is_new && named_owner.is_none() {
            let found = dead_letters::find_topic(&context.shard.config, &image, name);
            found.map_err(|why| (ErrorCode::InvalidConfig, format!("{TOPIC_NAME}: {why}")))?;
        }
    }
    // A concurrent request may choose a topic, so one that only turns copying on has an owner too.
    let has_owner = (copies || !name.is_empty()) && !context.is_unrestricted();
    let owner = has_owner.then(|| context.caller().to_stored());
    let owner = owner.or_else(|| named_owner.filter(|it| !it.is_empty()));
    match change {
        ConfigChanges::Replace(all) => {
            all.retain(|it| it.0 != OWNER);
            all.extend(owner.map(|it| (OWNER.to_owned(), it)));
        }
        ConfigChanges::Edit(all) => {
            all.retain(|it| it.0 != OWNER);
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
