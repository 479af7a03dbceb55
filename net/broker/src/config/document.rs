//! The table of keys for people: `config explain`, and docs/config.md.

use super::advice;
use super::broker_keys;
use super::kafka_names::{Fact, KAFKA_NAMES, NO_ENCRYPTION};
use super::key::{Key, UnknownKey, nearest};
use super::node;
use super::topic_keys;

/// Explains one key of the node, or one topic config.
///
/// *Errors*: there is none of this name.
pub fn explain(name: &str) -> Result<String, UnknownKey> {
    if let Some(key) = node::find(name) {
        return Ok(explain_key(key));
    }
    if let Some(row) = topic_keys::find(name) {
        let lead = match node::find(row.key.name) {
            Some(key) => format!(
                "{name} (topic config; the default is the node's key {})\n",
                key.name
            ),
            None => format!("{name} (topic config)\n"),
        };
        return Ok(lead + &facts(&row.key, "at once"));
    }
    if let Some(row) = broker_keys::find(name) {
        return Ok(format!("{name} (broker config)\n") + &facts(&row.key, "at once"));
    }
    if let Some(advice) = advice::instead(name, "") {
        return Ok(format!("{name} (not a key of riverrun)\n  {advice}\n"));
    }
    let names = node::keys()
        .map(|key| key.name)
        .chain(topic_keys::rows().map(|row| row.name));
    let nearest = nearest(name, names);
    let name = name.to_owned();
    Err(UnknownKey { name, nearest })
}

/// Explains every key of the node.
pub fn explain_all() -> String {
    let texts: Vec<String> = node::keys().map(explain_key).collect();
    texts.join("\n")
}

fn explain_key(key: &Key) -> String {
    match topic_keys::find_by_key(key.name) {
        None => format!("{}\n", key.name) + &facts(key, "at a restart"),
        Some(row) => {
            let lead = format!("{} (default of the topic config {})\n", key.name, row.name);
            lead + &facts(
                key,
                "at a restart, or at once through AlterConfigs on a broker",
            )
        }
    }
}

fn facts(key: &Key, takes_effect: &str) -> String {
    let unit = key
        .unit
        .name()
        .map_or_else(String::new, |unit| format!("  unit     {unit}\n"));
    format!(
        "  {}\n{unit}  default  {}\n  range    {}\n  changes  {takes_effect}\n",
        key.doc.trim(),
        default_text(key),
        key.kind.range(),
    )
}

fn default_text(key: &Key) -> &'static str {
    match key.default {
        None => "(not set)",
        Some("") => "(empty)",
        Some(default) => default,
    }
}

/// Returns docs/config.md.
pub fn markdown() -> String {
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

Generated from the tables in `src/config/`; a test compares them (`UPDATE_DOCS=1 cargo test config` writes this file).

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

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_documentation_is_what_the_table_says() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/config.md");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(&path, markdown()).unwrap();
        }
        let kept = std::fs::read_to_string(&path).unwrap();
        assert!(
            kept == markdown(),
            "docs/config.md is out of date: UPDATE_DOCS=1 cargo test config"
        );
    }

    #[test]
    fn a_key_is_explained_with_all_that_its_row_says() {
        assert_eq!(
            explain("num.partitions").unwrap(),
            "num.partitions\n\
             \u{20} The number of partitions of a new topic, unless its creator specifies one.\n\
             \u{20} default  1\n\
             \u{20} range    1 to 10000\n\
             \u{20} changes  at a restart\n"
        );
        let text = explain("log.retention.ms").unwrap();
        for part in [
            "default of the topic config retention.ms",
            "milliseconds",
            "604800000",
        ] {
            assert!(text.contains(part), "{text}");
        }
        assert!(
            explain("retention.ms")
                .unwrap()
                .contains("log.retention.ms")
        );
        assert_eq!(
            explain("log.retention.hours").unwrap(),
            "log.retention.hours (not a key of riverrun)\n  use log.retention.ms\n"
        );
        assert_eq!(
            explain("num.partition").unwrap_err().nearest,
            Some("num.partitions")
        );
        assert_eq!(
            explain_all().matches("  default  ").count(),
            node::keys().count()
        );
    }
}
