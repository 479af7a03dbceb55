//! Compares the topic configs with those of a Kafka 4.3 broker.

use std::collections::BTreeSet;
use std::sync::Arc;

use controller::image::Configs;
use controller::{ConfigRefusal, ConfigSchema as _, Image, ResourceKind};

use crate::describe::describe_topic;
use crate::key::ConfigType;
use crate::layers::ConfigSource;
use crate::node::NodeConfig;
use crate::schema::Schema;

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
    let row = |lines: &[&'static str]| {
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
                .chunks_exact(2)
                .map(|pair| (pair[0], pair[1]))
                .collect(),
            refused: quoted(lines[2]).collect(),
        }
    };
    lines.chunks_exact(3).map(row).collect()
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
    let entries = describe_topic(&NodeConfig::default(), &Image::empty(), &Configs::new());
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
    assert_eq!(own[0], "durability");
    assert_eq!(own[1..], NEW_IN_4_4.map(|it| it.0));
}

/// The topic configs that Kafka 4.4 has added, each with its default and another value.
const NEW_IN_4_4: [(&str, &str, &str); 4] = [
    ("remote.copy.lag.ms", "0", "60000"),
    ("remote.copy.lag.bytes", "-1", "1024"),
    ("max.decompressed.message.bytes", "2147483639", "1024"),
    ("errors.deadletterqueue.group.enable", "false", "true"),
];

#[test]
fn the_configs_of_kafka_4_4_are_accepted_with_a_warning() {
    for (name, default, other) in NEW_IN_4_4 {
        let check = |value| schema().check(ResourceKind::Topic, name, value);
        let warning =
            |value: &str| crate::topic_config_warning("t", name, &|_| Some(value.to_owned()));
        assert_eq!(check(default).as_deref(), Ok(default));
        assert_eq!(check(other).as_deref(), Ok(other));
        assert!(check("-2").is_err(), "{name}");
        assert_eq!(warning(default), None);
        assert!(warning(other).unwrap().contains("has no effect"), "{name}");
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
