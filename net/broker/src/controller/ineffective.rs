//! Warns about settings in this node's file that have no effect in its cluster.

use std::rc::Rc;

use config::missing_safeguards;
use controller::image::MIN_INSYNC_REPLICAS;
use types::NodeId;

use crate::rpc::ClusterSettings;
use crate::shard::Shard;

/// Warns about the settings that this node's roles do not read, and then whenever its
/// `min.insync.replicas` is not the cluster's.
pub(crate) async fn warn_about_settings(shard: Rc<Shard>, is_voter: bool) {
    let config = &shard.config;
    let settings = config.settings_for_brokers().join(", ");
    if !config.is_broker() && !settings.is_empty() {
        tracing::warn!(
            settings,
            "these settings have no effect on a dedicated controller: the brokers need them in their own files"
        );
    }
    let settings = config.settings_for_voters().join(", ");
    if !is_voter && !settings.is_empty() {
        tracing::warn!(
            settings,
            "these settings have no effect on a node that is not a voter: the voters need them in their own files"
        );
    }
    let configured = config.given(MIN_INSYNC_REPLICAS);
    let Some(configured) = configured.and_then(|it| it.parse::<usize>().ok()) else {
        return;
    };
    let mut reported = configured;
    loop {
        let changed = shard.metadata_changed();
        let value = shard
            .image()
            .all_brokers_configs()
            .get(MIN_INSYNC_REPLICAS)
            .cloned();
        let default = || shard.image().default_min_isr().with_replicas(usize::MAX);
        let effective = value.and_then(|it| it.parse().ok()).unwrap_or_else(default);
        if effective != reported && effective != configured {
            tracing::warn!(
                configured,
                effective,
                "min.insync.replicas of the configuration file has no effect, because the cluster has one value for all \
                 brokers: give every voter's file the same value, or run `riverrun config set --brokers \
                 min.insync.replicas={configured}`"
            );
        }
        reported = effective;
        changed.await;
    }
}

/// Warns about the stored defaults that differ from this node's file.
pub(crate) fn warn_about_defaults(shard: &Shard) {
    for (key, configured, effective) in shard.config.overruled_defaults(&shard.image()) {
        tracing::warn!(
            key,
            configured,
            effective,
            "the cluster's stored value applies in place of the configuration file's, until every broker's file has a \
             new value"
        );
    }
}

/// Describes the protections of this node that another node defeats, if there are any.
pub(super) fn safeguards_mismatch(
    own: &ClusterSettings,
    theirs: i32,
    other: NodeId,
) -> Option<String> {
    let missing = missing_safeguards(own.safeguards, theirs).join(" and ");
    (!missing.is_empty()).then(|| {
        format!("{missing} is not set on node {other}, so it has no effect on the requests that this other node handles")
    })
}
