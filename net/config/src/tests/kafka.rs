//! Compares the configs with those of a Kafka 4.4 broker.

use std::collections::BTreeSet;
use std::sync::Arc;

use controller::image::Configs;
use controller::{ConfigRefusal, ConfigSchema as _, Image, ResourceKind};

use crate::ConfigText;
use crate::describe::describe_topic;
use crate::key::ConfigType;
use crate::layers::ConfigSource;
use crate::node::NodeConfig;
use crate::schema::Schema;
use crate::unused_keys::{self, KAFKA_CONFIGS, UNUSED_GROUP_KEYS};

/// The recorded behavior of one config on a Kafka broker.
struct Row {
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    /// The broker config that supplies the default.
    source: Option<&'static str>,
    kept: Vec<(&'static str, &'static str)>,
    refused: Vec<&'static str>,
}

fn rows() -> Vec<Row> {
    let lines = include_str!("kafka_topic_configs.txt").lines();
    let lines: Vec<_> = lines.filter(|line| !line.starts_with('#')).collect();
    let row = |lines: &[&'static str; 3]| {
        let quoted = |line: &'static str| line.split('"').skip(1).step_by(2);
        let words: Vec<_> = lines[0].split(' ').collect();
        let kept: Vec<_> = quoted(lines[1]).collect();
        Row {
            name: words[0],
            kind: match words[1] {
                "boolean" => ConfigType::Boolean,
                "string" => ConfigType::String,
                "int" => ConfigType::Int,
                "long" => ConfigType::Long,
                "double" => ConfigType::Double,
                "list" => ConfigType::List,
                other => panic!("{other}"),
            },
            default: quoted(lines[0]).next().unwrap(),
            source: words.last().copied().filter(|&word| word != "nowhere"),
            kept: kept
                .as_chunks::<2>()
                .0
                .iter()
                .map(|pair| (pair[0], pair[1]))
                .collect(),
            refused: quoted(lines[2]).collect(),
        }
    };
    lines.as_chunks::<3>().0.iter().map(row).collect()
}

fn schema() -> Schema {
    Schema::new(Arc::new(NodeConfig::default()))
}

#[test]
fn values_are_accepted_or_rejected_as_in_kafka() {
    for row in rows() {
        let check = |value| schema().check(ResourceKind::Topic, row.name, value);
        for (value, kept) in row.kept {
            assert_eq!(check(value).as_deref(), Ok(kept), "{}={value:?}", row.name);
        }
        assert_eq!(
            check(row.default).as_deref(),
            Ok(row.default),
            "{}",
            row.name
        );
        for value in row.refused {
            assert!(check(value).is_err(), "{}={value:?}", row.name);
        }
    }
}

#[test]
fn configs_are_described_as_in_kafka() {
    let entries = describe_topic(&NodeConfig::default(), &Image::empty(), &Configs::new(), 1);
    let rows = rows();
    for row in &rows {
        let entry = entries.iter().find(|entry| entry.name == row.name);
        let entry = entry.unwrap_or_else(|| panic!("{} is not described", row.name));
        assert_eq!(entry.value.as_deref(), Some(row.default), "{}", row.name);
        assert_eq!(entry.kind, row.kind, "{}", row.name);
        assert_eq!(entry.source, ConfigSource::Default, "{}", row.name);
        let synonyms = entry.synonyms.iter().map(|synonym| &*synonym.name);
        // Kafka's defaults for these are in hours, and it reports no synonyms for them.
        if !["retention.ms", "segment.ms", "segment.jitter.ms"].contains(&row.name) {
            let want: Vec<_> = row.source.into_iter().collect();
            assert_eq!(synonyms.collect::<Vec<_>>(), want, "{}", row.name);
        }
        assert!(
            !entry.read_only && !entry.documentation.is_empty(),
            "{}",
            row.name
        );
    }
    let known: BTreeSet<_> = rows.iter().map(|row| row.name).collect();
    let own = entries.iter().map(|entry| &*entry.name);
    let own: Vec<_> = own.filter(|name| !known.contains(name)).collect();
    assert_eq!(own, ["durability"]);
}

/// Returns the name and default of each of Kafka's configs for these resources.
fn kafka_configs(resources: &[&str]) -> Vec<(&'static str, Option<&'static str>)> {
    let rows = KAFKA_CONFIGS.lines().filter_map(|it| it.split_once(' '));
    let rows = rows.filter(|(resource, _)| resources.contains(resource));
    let split = |(_, setting): (_, &'static str)| match setting.split_once('=') {
        Some((name, default)) => (name, Some(default)),
        None => (setting, None),
    };
    rows.map(split).collect()
}

#[test]
fn every_topic_and_group_config_of_kafka_is_accepted() {
    for (kind, resource, count) in [
        (ResourceKind::Topic, "topic", 38),
        (ResourceKind::Group, "group", 27),
    ] {
        let configs = kafka_configs(&[resource]);
        assert_eq!(configs.len(), count);
        for (name, default) in configs {
            let value = default.unwrap_or("1");
            assert_eq!(
                schema().check(kind, name, value).as_deref(),
                Ok(value),
                "{name}"
            );
        }
    }
}

#[test]
fn every_broker_config_of_kafka_is_known_in_a_file_and_at_runtime() {
    let load = |name: &str, value: &str| {
        let file = format!("log.dirs=/data\n{name}={value}\n");
        let loaded = NodeConfig::load::<&str>(ConfigText::Properties(file.as_bytes()), &[], &[]);
        loaded.map(|it| format!("{it:?}").contains("no such key"))
    };
    assert!(load("my.own", "5").unwrap());
    let configs = kafka_configs(&["static", "dynamic"]);
    assert_eq!(configs.len(), 379);
    for (name, default) in configs {
        let value = default.unwrap_or_default();
        match load(name, value) {
            Ok(is_unknown) => assert!(!is_unknown, "{name}"),
            // Its default turns Kerberos on.
            Err(error) => assert_eq!(name, "sasl.enabled.mechanisms", "{error}"),
        }
        let checked = schema().check(ResourceKind::Broker, name, value);
        let is_unknown = matches!(checked, Err(ConfigRefusal::Unknown { .. }));
        // The refusal of a key such as `log.retention.hours` names the one to use.
        assert!(
            !is_unknown || crate::advice::in_another_unit(name).is_some(),
            "{name}"
        );
    }
}

#[test]
fn configs_without_an_effect_have_kafkas_defaults_and_warn_of_other_values() {
    let kafka = kafka_configs(&["group", "dynamic"]);
    let brokers = unused_keys::of_brokers().map(|row| (ResourceKind::Broker, &row.key));
    let groups = UNUSED_GROUP_KEYS
        .iter()
        .map(|key| (ResourceKind::Group, key));
    for (kind, key) in brokers.chain(groups) {
        let name = key.name;
        let warning = |value| match kind {
            ResourceKind::Group => crate::group_config_warning(name, value),
            _ => crate::broker_config_warning(name, value),
        };
        if let Some(default) = kafka.iter().find(|it| it.0 == name).unwrap().1 {
            assert_eq!(key.default, Some(default), "{name}");
            assert_eq!(warning(default), None);
        }
        let mut others = ["true", "false", "7", "0.5", "600000"].into_iter();
        let is_other =
            |it: &&str| key.default != Some(it) && schema().check(kind, name, it).is_ok();
        let warning = warning(others.find(is_other).unwrap());
        assert!(warning.unwrap().contains("has no effect"), "{name}");
    }
}

#[test]
fn the_minimum_compaction_lag_cannot_exceed_the_maximum() {
    let together = |node: &[&str], configs: &[(&str, &str)]| {
        let schema = Schema::new(Arc::new(NodeConfig::parse("", node).unwrap()));
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let configs: Configs = configs.iter().map(pair).collect();
        schema.check_together(&Image::empty(), ResourceKind::Topic, &configs)
    };
    let (min, max) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
    assert_eq!(together(&[], &[(min, "5"), (max, "5")]), Ok(()));
    assert_eq!(together(&[], &[(max, "5")]), Ok(()));
    let refusal = ConfigRefusal::MoreThan {
        value: 10,
        other: max,
        max: 5,
    };
    let refused = Err((min, refusal));
    assert_eq!(together(&[], &[(min, "10"), (max, "5")]), refused);
    let of_the_broker = ["log.cleaner.max.compaction.lag.ms=5"];
    assert_eq!(together(&of_the_broker, &[(min, "10")]), refused);
}

#[test]
fn a_topic_cannot_be_tiered_unless_the_node_allows_it() {
    let check = |value| schema().check(ResourceKind::Topic, "remote.storage.enable", value);
    let reason = "tiered storage is disabled; set remote.log.storage.system.enable on every node";
    assert_eq!(check("true"), Err(ConfigRefusal::Conflict { reason }));
    assert_eq!(check("false").as_deref(), Ok("false"));
}
