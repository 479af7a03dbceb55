//! Requests for the topic and broker configs that both Kafka and riverrun support.

use wire::api::ApiKey;
use wire::messages::incremental_alter_configs::{OPERATION_DELETE, OPERATION_SET};

use super::state::{BAD_NAMES, Generator};
use crate::script::Nodes;
use crate::tree::{Tree, body};

/// Topic configs with valid and invalid values.
const CONFIGS: &[(&str, &[&str])] = &[
    ("retention.ms", &["1000000", "-1", "-2", "soon", ""]),
    ("retention.bytes", &["1000000", "-1", "all"]),
    ("segment.bytes", &["1048576", "2097152", "-1", "9999999999"]),
    ("segment.ms", &["100000", "0", "-1"]),
    ("index.interval.bytes", &["4096", "0", "-1"]),
    ("max.message.bytes", &["100000", "0", "-1"]),
    (
        "compression.type",
        &["producer", "zstd", "gzip", "none", "bzip2"],
    ),
    (
        "message.timestamp.type",
        &["CreateTime", "LogAppendTime", "Never"],
    ),
    ("min.insync.replicas", &["1", "0", "2"]),
    (
        "cleanup.policy",
        &["delete", "compact,delete", "", "forget"],
    ),
    ("min.cleanable.dirty.ratio", &["0.3", "0", "2", "half"]),
    ("min.compaction.lag.ms", &["1000", "-1"]),
    ("max.compaction.lag.ms", &["1000000", "0"]),
    ("delete.retention.ms", &["1000", "-1"]),
    ("segment.jitter.ms", &["1000", "-1"]),
    ("segment.index.bytes", &["1048576", "3"]),
    ("file.delete.delay.ms", &["1000", "-1"]),
    ("flush.messages", &["9223372036854775807", "0"]),
    ("flush.ms", &["9223372036854775807", "-1"]),
    ("preallocate", &["false", "maybe"]),
    ("unclean.leader.election.enable", &["false", "maybe"]),
    ("compression.gzip.level", &["-1", "99"]),
    ("compression.lz4.level", &["9", "99"]),
    ("compression.zstd.level", &["3", "99"]),
    ("remote.storage.enable", &["false", "maybe"]),
    ("local.retention.ms", &["-2", "-3"]),
    ("local.retention.bytes", &["-2", "-3"]),
    ("leader.replication.throttled.replicas", &["", "one"]),
    ("follower.replication.throttled.replicas", &["", "one"]),
    (
        "max.decompressed.message.bytes",
        &["2147483639", "100000", "0", "2147483640"],
    ),
    ("remote.copy.lag.ms", &["0", "-1", "-2"]),
    ("remote.copy.lag.bytes", &["0", "-1", "-2"]),
    ("no.such.config", &["1"]),
    ("", &["1"]),
];

/// Broker configs with values that cannot stall a script. Unknown keys are omitted, because Kafka
/// accepts them for use by plugins.
const BROKER_CONFIGS: &[(&str, &[&str])] = &[
    ("log.retention.bytes", &["1000000", "-1", "all"]),
    ("log.segment.bytes", &["1048576", "2097152", "-1"]),
    ("log.index.interval.bytes", &["4096", "0", "-1"]),
    ("message.max.bytes", &["100000", "200000", "-1"]),
    ("compression.type", &["producer", "zstd", "bzip2"]),
    ("log.message.timestamp.type", &["CreateTime", "Never"]),
    ("min.insync.replicas", &["1", "0", "2"]),
    ("max.decompressed.message.bytes", &["2000000", "0"]),
    ("log.remote.copy.lag.ms", &["0", "-2"]),
    (READ_ONLY, &["2"]),
];

/// A broker config that cannot be changed at run time.
const READ_ONLY: &str = "num.partitions";

/// Resource types. `KINDS` also contains invalid ones.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const KINDS: [i8; 10] = [TOPIC, TOPIC, TOPIC, TOPIC, BROKER, BROKER, 0, 1, 99, -1];

impl Generator {
    /// Adds a random config request.
    pub(super) fn config_step(&mut self) {
        match self.rng.below(8) {
            0..=2 => self.describe_configs(),
            3 | 4 => self.alter_configs(),
            5 | 6 => self.incremental_alter_configs(),
            _ => self.list_config_resources(),
        }
    }

    /// Returns a random topic config and value.
    pub(super) fn config(&mut self) -> (&'static str, Option<&'static str>) {
        let (name, values) = self.rng.choose(CONFIGS);
        let value = self.rng.choose(values);
        (name, (!self.rng.once_in(12)).then_some(value))
    }

    /// Returns a random config and value for a resource type.
    fn config_of(&mut self, kind: i8) -> (&'static str, Option<&'static str>) {
        if kind != BROKER {
            return self.config();
        }
        let (name, values) = self.rng.choose(BROKER_CONFIGS);
        let value = self.rng.choose(values);
        (name, (!self.rng.once_in(12)).then_some(value))
    }

    /// Deletes the dynamic broker configs, so that the next script starts from the same state.
    pub(super) fn reset_configs(&mut self) {
        let names = BROKER_CONFIGS.iter().map(|(name, _)| *name);
        let names = names.filter(|name| *name != READ_ONLY);
        let deletion = |name: &str| body! { name: name, config_operation: OPERATION_DELETE };
        let configs: Vec<Tree> = names.map(deletion).collect();
        let resource = |name: &str| {
            body! { resource_type: BROKER, resource_name: name, configs: configs.clone() }
        };
        let resources: Vec<Tree> = ["1", ""].map(resource).into();
        self.send_admin(
            ApiKey::IncrementalAlterConfigs,
            body! { resources: resources },
        );
    }

    fn resources(
        &mut self,
        mut of: impl FnMut(&mut Self, i8, &str) -> (&'static str, Tree),
    ) -> Vec<Tree> {
        let count = self.rng.choose(&[0, 1, 1, 1, 2]);
        // CreateTopics returns the configs of the controller's node, and the two clusters may elect
        // different controllers.
        let own = if self.nodes == Nodes::One { "1" } else { "" };
        let mut one = |generator: &mut Self| {
            let kind = generator.rng.choose(&KINDS);
            let name = match kind {
                BROKER => generator.rng.choose(&[own, own, "", "9", "one"]).to_owned(),
                _ => generator.any_topic(),
            };
            let (field, value) = of(generator, kind, &name);
            Tree::Fields(vec![
                ("resource_type", kind.into()),
                ("resource_name", name.into()),
                (field, value),
            ])
        };
        let mut resources: Vec<Tree> = (0..count).map(|_| one(self)).collect();
        if count > 0 && self.rng.once_in(12) {
            resources.push(resources[0].clone());
        }
        resources
    }

    fn describe_configs(&mut self) {
        let mut resources = self.resources(|generator, kind, _| {
            // Never request all keys, because Kafka has more than riverrun.
            let count = generator.rng.choose(&[1, 2, 3]);
            let keys: Vec<&str> = (0..count).map(|_| generator.config_of(kind).0).collect();
            ("configuration_keys", keys.into())
        });
        // Send other resource types alone, because Kafka rejects the whole request if one type is
        // unknown.
        let is_topic = |resource: &Tree| resource.int_at("resource_type") == Some(TOPIC.into());
        if !resources.iter().all(is_topic) {
            resources.truncate(1);
        }
        let body = body! {
            resources: resources,
            include_synonyms: self.rng.once_in(2),
            include_documentation: self.rng.once_in(2),
        };
        self.send_admin(ApiKey::DescribeConfigs, body);
    }

    fn alter_configs(&mut self) {
        let mut resources = self.resources(|generator, kind, _| {
            let count = generator.rng.choose(&[0, 1, 1, 2]);
            let config = |generator: &mut Self| {
                let (name, value) = generator.config_of(kind);
                body! { name: name, value: value }
            };
            let configs: Vec<Tree> = (0..count).map(|_| config(generator)).collect();
            ("configs", configs.into())
        });
        // Send only one resource, because Kafka never responds if an unknown type appears twice.
        resources.truncate(1);
        let validate_only = self.rng.once_in(3);
        self.send_admin(
            ApiKey::AlterConfigs,
            body! { resources: resources, validate_only: validate_only },
        );
    }

    fn incremental_alter_configs(&mut self) {
        let resources = self.resources(|generator, kind, resource| {
            let count = generator.rng.choose(&[0, 1, 1, 2]);
            // Avoid unknown operations, for which Kafka returns only a generic error. Use only SET
            // with an invalid topic name, because Kafka checks the name last.
            let operations: &[i8] = if BAD_NAMES.contains(&resource) {
                &[OPERATION_SET]
            } else {
                &[OPERATION_SET, OPERATION_SET, OPERATION_SET, 1, 2, 3]
            };
            let change = |generator: &mut Self| {
                let (name, value) = generator.config_of(kind);
                let operation = generator.rng.choose(operations);
                body! { name: name, config_operation: operation, value: value }
            };
            let configs: Vec<Tree> = (0..count).map(|_| change(generator)).collect();
            ("configs", configs.into())
        });
        let validate_only = self.rng.once_in(3);
        let body = body! { resources: resources, validate_only: validate_only };
        self.send_admin(ApiKey::IncrementalAlterConfigs, body);
    }

    fn list_config_resources(&mut self) {
        let kinds: [&[i8]; 6] = [&[2], &[4], &[16], &[32], &[2, 4], &[1]];
        let kinds = self.rng.choose(&kinds).to_vec();
        self.send_admin(ApiKey::ListConfigResources, body! { resource_types: kinds });
    }
}
