//! Generates docs/config.md from the tables of keys, and checks that the file is up to date.

use std::path::Path;

use super::document::default_text;
use super::kafka_names::{Fact, KAFKA_NAMES, NO_ENCRYPTION};
use super::key::Key;
use super::{broker_keys, node, topic_keys};

/// Renders the contents of docs/config.md.
fn markdown() -> String {
    let mut text = String::from(INTRODUCTION);
    for key in node::keys() {
        let default = default_text(key).replace("(not set)", "not set");
        text += &line(key.name, key, &default);
    }
    text += TOPICS;
    for row in topic_keys::rows() {
        let key = node::find(row.key.name);
        let key = key.map_or_else(|| "no key".to_owned(), |key| format!("`{}`", key.name));
        text += &line(row.name, &row.key, &key);
    }
    text += BROKERS;
    for row in broker_keys::rows() {
        text += &[
            "| `",
            row.name,
            "` | the same, set at runtime. ",
            row.key.doc,
            " |\n",
        ]
        .concat();
    }
    for row in KAFKA_NAMES {
        let stands = match row.fact {
            Fact::Key(key) | Fact::Listener(key) => format!("`{key}`"),
            Fact::Shards => "the number of shards".to_owned(),
            Fact::Protocols => format!("`PLAINTEXT` for each listener. {NO_ENCRYPTION}"),
            Fact::Fixed { value: "", why, .. } => format!("Empty. {why}"),
            Fact::Fixed { value, why, .. } => format!("`{value}`. {why}"),
        };
        text += &["| `", row.name, "` | ", &stands, " |\n"].concat();
    }
    text += OTHERS;
    text
}

const INTRODUCTION: &str = "\
# Configuration

Generated from the tables in `net/broker/src/config/`; a test compares them (`UPDATE_DOCS=1 cargo test config` writes this file).

## Configuration file

`riverrun serve --config FILE` reads a TOML file: `log.retention.ms = 60000`, or `[log]` and `retention.ms = 60000`.
Environment variables take precedence over the file, and `--set key=value` over both. Each key has a variable:
`RIVERRUN_LOG_RETENTION_MS=60000`. `riverrun config check FILE` checks a file and shows what it sets.

Times and sizes can have units, here and in `riverrun config set`: `7d`, `1h30m`, `256MiB`, `1.5GB` (1 MiB is
1024 KiB, 1 MB is 1000 kB). Quotes are optional, and the case of keys and keywords does not matter. If the file has a
Kafka key that riverrun does not have, the error message says what to use instead.

A file whose name ends in `.properties` is read as Kafka's `server.properties`. Its keys are translated, and the log lists
those without an effect. A file that asks for TLS, SASL or access control is refused, because there is none yet.

## Listeners

Clients connect to the address in `listen`, and are told to use the one in `advertised`. Clients inside and outside of a
network may need different ones. Give each listener a name, and each client is told the address with the name of the
listener that it came through:

```
listen = \"inside://0.0.0.0:9092, outside://0.0.0.0:9094\"
advertised = \"inside://node-1:9092, outside://broker.example.com:9094\"
```

## Keys of a node

`riverrun config explain KEY` prints the same descriptions.

| key | default | range | unit | description |
|---|---|---|---|---|
";

const TOPICS: &str = "
## Configs of a topic

These are the topic configs of Kafka 4.3, validated as in Kafka, and `durability`. Set them when you create a topic, or
later with AlterConfigs or IncrementalAlterConfigs; they take effect at once. A topic without a value uses the node's
key, which can also be changed at runtime, for one broker or for all of them. Any other name is refused with
INVALID_CONFIG.

| topic config | node's key | range | unit | description |
|---|---|---|---|---|
";

const BROKERS: &str = "
## Broker configs of Kafka

For a broker, DescribeConfigs returns every key of the node, and the following configs of Kafka, which tools ask for.
Kafka's other broker configs have no equivalent and are not returned.

| config in Kafka | equivalent in riverrun |
|---|---|
";

const OTHERS: &str = "
Consumer groups and client metrics have no configs. All loggers of a broker have the level in `logging.level`.
";

fn line(name: &str, key: &Key, second: &str) -> String {
    let second = if second.contains(['`', ' ']) {
        second.to_owned()
    } else {
        format!("`{second}`")
    };
    let unit = key.unit.name().unwrap_or_default();
    let (range, doc) = (key.kind.range(), key.doc.trim());
    format!("| `{name}` | {second} | {range} | {unit} | {doc} |\n")
}

#[test]
fn the_documentation_is_what_the_table_says() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/config.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, markdown()).unwrap();
    }
    let kept = std::fs::read_to_string(&path).unwrap();
    assert!(
        kept == markdown(),
        "docs/config.md is out of date: UPDATE_DOCS=1 cargo test config"
    );
}
