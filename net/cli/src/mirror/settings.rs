//! Compares the broker configs that give ACLs their meaning, which `access` cannot copy.

use std::collections::BTreeSet;

use client::admin::{Config, ConfigResource};
use client::blocking::{Admin, Cluster};
use mirror::Side;

use super::pair::Pair;
use crate::failure::{Failure, print_stderr};

/// The configs that turn a client into a principal, with their defaults.
const PRINCIPAL_KEYS: [(&str, &str); 2] = [
    ("ssl.principal.mapping.rules", "DEFAULT"),
    (
        "principal.builder.class",
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    ),
];

const AUTHORIZER_KEYS: [(&str, &str); 2] = [
    ("allow.everyone.if.no.acl.found", "false"),
    ("super.users", ""),
];

/// Warns of each difference, and returns whether a client may have another principal on the target.
pub(super) fn compare(pair: &mut Pair) -> Result<bool, Failure> {
    let source = pair.on(Side::Source, broker_configs)?;
    let target = pair.on(Side::Target, broker_configs)?;
    let mut changes_principals = false;
    for (key, default) in PRINCIPAL_KEYS.into_iter().chain(AUTHORIZER_KEYS) {
        let theirs = values(&source, key, default);
        let ours = values(&target, key, default);
        if theirs != ours {
            print_stderr(&format!(
                "warning: {key} is {theirs} on the source, and {ours} on the target"
            ));
            changes_principals |= PRINCIPAL_KEYS.contains(&(key, default));
        }
    }
    Ok(changes_principals)
}

fn broker_configs(cluster: &mut Cluster) -> Result<Vec<Config>, Failure> {
    let node = cluster.metadata().brokers.keys().next().copied();
    let node = node.ok_or("the cluster has no running broker")?;
    Ok(Admin::new(cluster).configs(&ConfigResource::Broker(node))?)
}

/// Describes the values of a key for all listeners, whose names may differ between the clusters.
fn values(configs: &[Config], key: &str, default: &str) -> String {
    let mut values: BTreeSet<&str> = BTreeSet::new();
    for it in configs {
        if it.name == key || (it.name.starts_with("listener.name.") && it.name.ends_with(key)) {
            let hidden = it.is_secret.then_some("set to a hidden value");
            values.extend(
                it.value
                    .as_deref()
                    .or(hidden)
                    .filter(|&value| value != default),
            );
        }
    }
    if values.is_empty() {
        return "the default".to_owned();
    }
    Vec::from_iter(values).join(" and ")
}
