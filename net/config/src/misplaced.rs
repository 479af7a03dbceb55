//! Finds settings that have no effect on the node whose file has them, or that protect the cluster
//! only if every node has them.

use controller::image::MIN_INSYNC_REPLICAS;

use super::node::{self, NodeConfig};
use super::topic_keys;

/// The prefixes of the node keys that only brokers read, in addition to the topic defaults.
const BROKER_PREFIXES: &[&str] = &[
    "auto.create.topics.",
    "group.",
    "log.",
    "offsets.retention.",
    "offsets.topic.num.",
    "producer.id",
    "replica.",
    "transaction.max.",
    "transaction.state.log.num.",
    "transactional.",
];

/// The keys that only the active controller reads.
const CONTROLLER_KEYS: &[&str] = &[
    "auto.leader.rebalance.enable",
    "leader.imbalance.check.interval.ms",
];

/// The security setting that only the active controller reads.
const FIRST_USERS: &str = "sasl.scram.bootstrap.file";

/// The protections that any node can defeat by lacking them, each with its bit between nodes.
const SAFEGUARDS: [(i32, &str); 2] = [
    (1, "authorizer.class.name"),
    (2, "features.auto.finalize=false"),
];

/// Set in every [`NodeConfig::safeguards`], because earlier releases send zero.
const SAFEGUARDS_KNOWN: i32 = 1 << 30;

impl NodeConfig {
    /// Returns the changed settings that a node never reads because it is a dedicated controller.
    pub fn settings_for_brokers(&self) -> Vec<&'static str> {
        let is_for_brokers = |name: &&str| {
            (topic_keys::find_by_key(name).is_some() && *name != MIN_INSYNC_REPLICAS)
                || BROKER_PREFIXES.iter().any(|it| name.starts_with(it))
        };
        self.changed().filter(is_for_brokers).collect()
    }

    /// Returns the changed settings that a node never reads unless it is a voter.
    pub fn settings_for_voters(&self) -> Vec<&'static str> {
        let changed = self.changed().filter(|it| CONTROLLER_KEYS.contains(it));
        let has_users = self.security.given().any(|it| it.0 == FIRST_USERS);
        changed.chain(has_users.then_some(FIRST_USERS)).collect()
    }

    pub(super) fn changed(&self) -> impl Iterator<Item = &'static str> {
        let is_changed = |&(name, text): &(&str, &str)| {
            node::find(name).is_some_and(|key| key.parse(text).ok() != key.default_value())
        };
        self.all_given().filter(is_changed).map(|(name, _)| name)
    }

    /// Returns the protections that this node has, in the form that nodes exchange.
    pub fn safeguards(&self) -> i32 {
        let has = [self.has_authorizer(), !self.auto_finalizes];
        let present = SAFEGUARDS.iter().zip(has).filter(|(_, has)| *has);
        present.fold(SAFEGUARDS_KNOWN, |bits, ((bit, _), _)| bits | bit)
    }
}

/// Returns the protections that one node has and another is known to lack.
pub fn missing_safeguards(own: i32, other: i32) -> Vec<&'static str> {
    let is_missing = |bit: i32| other & SAFEGUARDS_KNOWN != 0 && own & !other & bit != 0;
    let missing = SAFEGUARDS.iter().filter(|(bit, _)| is_missing(*bit));
    missing.map(|(_, name)| *name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(settings: &[&str]) -> NodeConfig {
        NodeConfig::parse("", settings).unwrap()
    }

    #[test]
    fn settings_are_assigned_to_the_role_that_reads_them() {
        let config = config(&[
            "log.retention.ms=-1",
            "auto.create.topics.enable=false",
            "auto.leader.rebalance.enable=false",
            "min.insync.replicas=2",
            "authorizer.class.name=",
            "super.users=User:admin",
            "allow.everyone.if.no.acl.found=true",
            "durability=group",
            "logging.level=debug",
        ]);
        assert_eq!(
            config.settings_for_brokers(),
            ["auto.create.topics.enable", "log.retention.ms"]
        );
        assert_eq!(
            config.settings_for_voters(),
            ["auto.leader.rebalance.enable"]
        );
    }

    #[test]
    fn a_safeguard_is_missing_only_on_a_node_that_reports_its_own() {
        let guarded = config(&["features.auto.finalize=false"]).safeguards();
        let plain = config(&[]).safeguards();
        assert_eq!(
            missing_safeguards(guarded, plain),
            ["features.auto.finalize=false"]
        );
        for (own, other) in [(plain, guarded), (guarded, guarded), (guarded, 0)] {
            assert!(missing_safeguards(own, other).is_empty());
        }
    }
}
