//! Feature levels, and the UpdateFeatures handler.
//!
//! A Kafka feature is advertised only if this broker provides everything that its level implies,
//! and only at that single level. The exception is `share.version`, which follows the metadata
//! level. A cluster also has [`LEVEL_FEATURE`], its metadata level, which
//! rises after an upgrade, on first use (see `levels`) or at an operator's request.

use std::collections::BTreeMap;

use controller::image::{LEVEL_CLUSTER, LEVEL_DEAD_LETTERS, LEVEL_FEATURE, LEVEL_NEWEST};
use server::Request;
use types::{CollectMap, ErrorCode, Monotonic};
use wire::messages::api_versions::{FinalizedFeature, SupportedFeature};
use wire::messages::update_features as update;

use super::client::{ControllerClient, mode};
use super::error::ControlError;
use super::forwarding::deadline;
use crate::api::{
    Failure, HandlerResult, RequestContext, decode, error_text, on, op, outcome, refusal_text,
    respond,
};
use crate::shard::Shard;

/// The first version of UpdateFeatures whose response has no per-feature results.
const NO_RESULTS_VERSION: i16 = 2;

const SHARE_FEATURE: &str = "share.version";

/// The level of [`SHARE_FEATURE`] without dead-letter topics.
const SHARE_LEVEL_MIN: i16 = 1;

/// A feature and its highest level.
struct Feature {
    name: &'static str,
    level: i16,
}

/// The Kafka features that this broker advertises.
///
/// Tools use `metadata.version` to identify the release. Level 33 is Kafka 4.4, whose APIs this
/// broker serves. The feature for streams groups is omitted, because it implies APIs that are not
/// implemented.
const FEATURES: &[Feature] = &[
    Feature {
        name: "metadata.version",
        level: 33,
    },
    Feature {
        name: "group.version",
        level: 1,
    },
    Feature {
        name: SHARE_FEATURE,
        level: 2,
    },
    Feature {
        name: "transaction.version",
        level: 2,
    },
];

impl Feature {
    fn level_min(&self) -> i16 {
        if self.name == SHARE_FEATURE {
            SHARE_LEVEL_MIN
        } else {
            self.level
        }
    }

    fn finalized(&self, shard: &Shard) -> i16 {
        if shard.image().level() < LEVEL_DEAD_LETTERS {
            self.level_min()
        } else {
            self.level
        }
    }
}

/// A standalone node advertises its metadata level only while there is a higher one to raise it to.
fn has_level_feature(shard: &Shard) -> bool {
    !shard.config.quorum_voters.is_empty()
        || (shard.is_ready() && shard.image().level() < LEVEL_NEWEST)
}

/// Returns the supported features for ApiVersions.
pub(crate) fn supported(shard: &Shard) -> Vec<SupportedFeature> {
    let supported = FEATURES.iter().map(|feature| SupportedFeature {
        name: feature.name.to_owned(),
        min_version: feature.level_min(),
        max_version: feature.level,
    });
    let level = has_level_feature(shard).then(|| SupportedFeature {
        name: LEVEL_FEATURE.to_owned(),
        min_version: if shard.config.quorum_voters.is_empty() {
            1
        } else {
            LEVEL_CLUSTER.cast_signed()
        },
        max_version: LEVEL_NEWEST.cast_signed(),
    });
    supported.chain(level).collect()
}

/// Returns the finalized features for ApiVersions.
pub(crate) fn finalized(shard: &Shard) -> Vec<FinalizedFeature> {
    let level =
        has_level_feature(shard).then(|| (LEVEL_FEATURE, shard.image().level().cast_signed()));
    let features = FEATURES
        .iter()
        .map(|it| (it.name, it.finalized(shard)))
        .chain(level);
    let finalized = features.map(|(name, level)| FinalizedFeature {
        name: name.to_owned(),
        max_version_level: level,
        min_version_level: level,
    });
    finalized.collect()
}

/// Raises the metadata level, directly or through `share.version`. Other features accept only their
/// current level. One error fails all updates.
pub(crate) async fn update_features(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: update::Request = decode(request)?;
    let deadline = deadline(request, body.timeout_ms);
    let result = match context.authorize(op::Alter, on::Cluster) {
        Ok(_) => update_for(context, controller, &body, deadline).await,
        Err(code) => Err((code, refusal_text(code))),
    };
    if result.is_ok() && !body.validate_only {
        let level = shard.image().level();
        context.audit_change(
            op::Alter,
            on::Cluster,
            format_args!("updated features; the metadata level is {level}"),
        );
    }
    let response = match result {
        Err((code, reason)) => update::Response {
            error_code: code.code(),
            error_message: Some(reason),
            ..Default::default()
        },
        Ok(()) => update::Response {
            results: feature_results(body.feature_updates, request.version),
            ..Default::default()
        },
    };
    let codes = outcome([response.error_code]);
    respond(&response, request.version, codes)
}

pub(super) async fn update_all(
    shard: &Shard,
    controller: &ControllerClient,
    body: &update::Request,
    deadline: Monotonic,
) -> Result<(), Failure> {
    // As in Kafka, the last update wins if a feature is listed twice.
    let updates = body.feature_updates.iter();
    let by_feature: BTreeMap<&str, &update::Update> = updates
        .map(|update| (update.feature.as_str(), update))
        .collect_map();
    for update in by_feature.values() {
        check(shard, update).map_err(|reason| invalid(update, &reason))?;
    }
    let of_shares = by_feature.get(SHARE_FEATURE).filter(|it| {
        it.max_version_level > SHARE_LEVEL_MIN && shard.image().level() < LEVEL_DEAD_LETTERS
    });
    let of_shares = of_shares.map(|it| (it, LEVEL_DEAD_LETTERS.cast_signed()));
    let own = (by_feature.get(LEVEL_FEATURE)).map(|it| (it, it.max_version_level));
    let Some((update, level)) = own.into_iter().chain(of_shares).max_by_key(|it| it.1) else {
        return Ok(());
    };
    let voters = check_voters(shard, controller).await;
    voters.map_err(|reason| invalid(update, &reason))?;
    let raise = controller::Request::UpdateFeatures {
        level,
        mode: mode(body.validate_only),
    };
    match controller.execute(raise, deadline).await {
        Ok(_) => Ok(()),
        Err(ControlError::Refused(refusal)) => Err(invalid(update, &error_text(&refusal))),
        Err(error) => Err(error.into()),
    }
}

/// Like [`update_all`], with an audit line if the result is unknown.
async fn update_for(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    body: &update::Request,
    deadline: Monotonic,
) -> Result<(), Failure> {
    let change = context.begin_change(deadline, || format!("{body:?}")).await;
    let change = change.map_err(|stalled| (ErrorCode::RequestTimedOut, stalled.to_string()))?;
    let result = update_all(context.shard, controller, body, deadline).await;
    change.finish(result.as_ref().err().map_or(0, |it| it.0.code()));
    result
}

fn invalid(update: &update::Update, reason: &str) -> Failure {
    let (level, feature) = (update.max_version_level, &update.feature);
    let text = format!(
        "The update failed for all features since the following feature had an error: \
         Invalid update version {level} for feature {feature}. {reason}"
    );
    (ErrorCode::InvalidUpdateVersion, text)
}

/// Checks that every voter is registered, because a node's supported levels are known only from its
/// registration.
async fn check_voters(shard: &Shard, controller: &ControllerClient) -> Result<(), String> {
    let Some(status) = controller.quorum_status().await else {
        return Err(error_text(&ControlError::Stopping));
    };
    let image = shard.image();
    let mut voters = status.voters.iter().map(|voter| voter.id.node());
    match voters.find(|&node| image.broker(node).is_none()) {
        Some(node) => Err(format!("Voter {node} is not registered.")),
        None => Ok(()),
    }
}

fn feature_results(updates: Vec<update::Update>, version: i16) -> Vec<update::FeatureResult> {
    let count = if version < NO_RESULTS_VERSION {
        usize::MAX
    } else {
        0
    };
    let result = |update: update::Update| update::FeatureResult {
        feature: update.feature,
        error_code: ErrorCode::None.code(),
        error_message: Some(ErrorCode::None.name().to_owned()),
    };
    updates.into_iter().take(count).map(result).collect()
}

/// Validates an update. The checks are in the same order as in Kafka's `FeatureControlManager`.
fn check(shard: &Shard, update: &update::Update) -> Result<(), String> {
    let kinds = [
        update::UPGRADE,
        update::DOWNGRADE_SAFE,
        update::DOWNGRADE_UNSAFE,
    ];
    if !kinds.contains(&update.upgrade_type) {
        return Err("The controller does not support the given upgrade type.".to_owned());
    }
    let level = update.max_version_level;
    if level < 0 {
        return Err("A feature version cannot be less than 0.".to_owned());
    }
    let (name, node) = (&update.feature, shard.node());
    if name == LEVEL_FEATURE {
        return Ok(());
    }
    match FEATURES.iter().find(|feature| feature.name == name) {
        Some(it) if (it.finalized(shard)..=it.level).contains(&level) => Ok(()),
        Some(it) if level == it.level_min() => {
            Err("It follows the metadata level, which cannot be lowered.".to_owned())
        }
        Some(it) => Err(format!(
            "Local controller {node} only supports versions {}-{}",
            it.level_min(),
            it.level
        )),
        None if level == 0 => Err(format!("Feature {name} not found.")),
        None if name == "streams.version" => Err("Streams groups are not supported.".to_owned()),
        None => Err(format!(
            "Local controller {node} does not support this feature."
        )),
    }
}
