//! Raises the metadata level when a feature that needs a higher one is first used.
//!
//! An upgraded cluster keeps its level until then, so that it can still be downgraded.

use controller::image::LEVEL_FEATURE;
use types::{ErrorCode, NodeId};
use wire::messages::update_features as update;

use super::client::ControllerClient;
use super::driver::CONTROLLER_WAIT;
use super::{features, forwarding};
use crate::api::{Failure, error_text};
use crate::shard::Shard;

/// The reason why the metadata level is too low for a request. The client may retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LevelError {
    #[error(
        "this needs metadata level {level}, and features.auto.finalize is false: run `riverrun cluster upgrade`"
    )]
    Manual { level: u16 },
    #[error("this needs metadata level {level}, which node {node} does not support: upgrade it")]
    NodeBehind { level: u16, node: NodeId },
    #[error("this needs metadata level {level}, which could not be set: {reason}")]
    NotRaised { level: u16, reason: String },
}

impl From<LevelError> for Failure {
    /// The error code is retriable in every client.
    fn from(error: LevelError) -> Self {
        (ErrorCode::CoordinatorNotAvailable, error_text(&error))
    }
}

/// Makes sure that this shard's image has at least `level`, and raises the level if necessary.
pub(crate) async fn require_level(
    shard: &Shard,
    controller: &ControllerClient,
    level: u16,
) -> Result<(), LevelError> {
    if shard.image().level() >= level {
        return Ok(());
    }
    let raised = Box::pin(raise(shard, controller, level)).await;
    let warnings = &controller.level_warnings;
    raised.inspect_err(|error| warnings.warn(&shard.node(), error.to_string()))
}

/// Fails as [`require_level`] would before it asks the controller, and changes nothing.
pub(crate) fn check_level_in_reach(shard: &Shard, level: u16) -> Result<(), LevelError> {
    if shard.image().level() >= level {
        return Ok(());
    }
    if !shard.config.auto_finalizes {
        return Err(LevelError::Manual { level });
    }
    // The controller checks this too, but it may run the older release.
    let behind = shard.image().brokers_below(level).map(|it| it.0).next();
    behind.map_or(Ok(()), |node| Err(LevelError::NodeBehind { level, node }))
}

async fn raise(shard: &Shard, controller: &ControllerClient, level: u16) -> Result<(), LevelError> {
    check_level_in_reach(shard, level)?;
    let body = update::Request {
        feature_updates: vec![update::Update {
            feature: LEVEL_FEATURE.to_owned(),
            max_version_level: level.cast_signed(),
            upgrade_type: update::UPGRADE,
            ..Default::default()
        }],
        ..Default::default()
    };
    let deadline = runtime::now().after(CONTROLLER_WAIT);
    let reason = match forwarding::update_features(shard, controller, &body, deadline).await {
        Some(response) => response.error_message,
        None => features::update_all(shard, controller, &body, deadline)
            .await
            .err()
            .map(|it| it.1),
    };
    // A concurrent request may have raised it further, in which case this one has failed.
    if shard.image().level() >= level {
        return Ok(());
    }
    let reason = reason.unwrap_or_else(|| "this node has not seen the change yet".to_owned());
    Err(LevelError::NotRaised { level, reason })
}
