//! Generates docs/config.md from the tables of keys, and checks that the file is up to date.

use std::path::Path;

use super::document::{default_text, needs_restart};
use super::kafka_names::{Equivalent, KAFKA_NAMES, PROTOCOLS_DOC};
use super::key::Key;
use super::{broker_keys, node, security, topic_keys};

/// Renders the contents of docs/config.md.
fn markdown() -> String {
    let mut text = String::from(INTRODUCTION);
    for key in node::keys() {
        let default = default_text(key).replace("(not set)", "not set");
        let restart = if needs_restart(key) { "yes" } else { "no" };
        text += &line(key.name, key, &default).replacen(" | ", &format!(" | {restart} | "), 1);
    }
    text += SECURITY;
    for row in security::keys() {
        let default = default_text(&row.key).replace("(not set)", "not set");
        text += &line(row.key.name, &row.key, &default);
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
            "` | Can only be set at runtime. ",
            row.key.doc,
            " |\n",
        ]
        .concat();
    }
    for row in KAFKA_NAMES {
        let equivalent = match row.equivalent {
            Equivalent::Key(key) | Equivalent::Listener(key) => format!("`{key}`"),
            Equivalent::Shards => "The number of shards.".to_owned(),
            Equivalent::Protocols => PROTOCOLS_DOC.to_owned(),
            Equivalent::Fixed { value: "", why, .. } => format!("Empty. {why}"),
            Equivalent::Fixed { value, why, .. } => format!("`{value}`. {why}"),
        };
        text += &["| `", row.name, "` | ", &equivalent, " |\n"].concat();
    }
    text += UNUSED;
    for row in crate::unused_keys::of_brokers() {
        let why = crate::advice::no_effect(row.key.name).unwrap();
        text += &["| `", row.key.name, "` | broker | ", &why, " |\n"].concat();
    }
    for key in crate::unused_keys::UNUSED_GROUP_KEYS {
        text += &[
            "| `",
            key.name,
            "` | group | ",
            key.no_effect().unwrap(),
            " |\n",
        ]
        .concat();
    }
    text += OTHERS;
    text
}

const INTRODUCTION: &str = "\
# Configuration

This page is generated from the tables in `net/config/src/`. To update it, run
`UPDATE_DOCS=1 cargo test -p riverrun-config reference_is_up_to_date`.

## Configuration file

`riverrun serve --config FILE` reads a TOML file. Write a key in full (`log.retention.ms = 60000`) or in a table
(`retention.ms = 60000` under `[log]`). Every key also has an environment variable, such as
`RIVERRUN_LOG_RETENTION_MS=60000`. Environment variables override the file, and `--set key=value` overrides both.
`riverrun config check FILE` validates a file and shows what it sets.

Durations and sizes can have units, both here and in `riverrun config set`: `7d`, `1h30m`, `256MiB`, `1.5GB` (1 MiB is
1024 KiB, and 1 MB is 1000 kB). Quotes are optional, and keys and keywords are case-insensitive. If the file contains a Kafka
key that riverrun does not have, the error message suggests what to use instead.

A number without a unit is in the unit that the tables below name. A value with two common readings, such as `6M` for
minutes or months, gives a warning at startup; see [Units](apply.md#units).

A file whose name ends in `.properties` is read as Kafka's `server.properties`. Its keys are translated, and those that have
no effect are logged. A security setting that riverrun does not support stops the start. The `KAFKA_*` variables of container
images work too; see [Using an existing Kafka setup](kafka-setups.md).

## Listeners

The broker accepts clients on the address in `listen`, and advertises the address in `advertised` to them. Clients inside and
outside a network may need different addresses. In that case, give each listener a name. A client then gets the advertised
address of the listener that it connected through:

```
listen = \"inside://0.0.0.0:9092, outside://0.0.0.0:9094\"
advertised = \"inside://node-1:9092, outside://broker.example.com:9094\"
```

[Networks and load balancers](networks.md) covers IPv6, health checks and the PROXY protocol.

## Node keys

`riverrun config explain KEY` prints the same descriptions. A key that needs no restart can also be
[changed while the node runs](incidents.md#change-a-setting-without-a-restart).

| key | needs a restart | default | range | unit | description |
|---|---|---|---|---|---|
";

const SECURITY: &str = "
## TLS and SASL keys

[security.md](security.md) shows how to use these keys. The prefix `listener.name.NAME.` sets a key for one listener, and
`listener.name.NAME.MECHANISM.` sets it for one SASL mechanism of that listener. The prefix `admin.` sets an `ssl.` key for
the admin port. Passwords, keys and JAAS entries are read verbatim and never shown. Changing any of these keys needs a restart.

| key | default | range | unit | description |
|---|---|---|---|---|
";

const TOPICS: &str = "
## Topic configs

riverrun accepts the topic configs of Kafka 4.4, validated as in Kafka, and adds `durability` and `mirror.source`. Set
them when you create a topic, or later with AlterConfigs or IncrementalAlterConfigs. Changes take effect immediately. If a
topic does not set a config, the node key in the second column applies. These node keys can also be changed at runtime,
for one broker or for all brokers. Any other topic config is rejected with INVALID_CONFIG.

| topic config | node key | range | unit | description |
|---|---|---|---|---|
";

const BROKERS: &str = "
## Kafka broker configs

For a broker, DescribeConfigs returns every node key, and also the following configs, most of which Kafka tools look for.
Kafka's other broker configs have no equivalent, and are returned only if they were set at runtime.

| config | meaning in riverrun |
|---|---|
";

const UNUSED: &str = "
## Configs without an effect

These configs of Kafka can be set at runtime, and are stored and reported. Any value but the default causes a warning.
Kafka's remaining broker configs are read-only: a request that changes one fails with INVALID_CONFIG.

| config | resource | why it has no effect |
|---|---|---|
";

const OTHERS: &str = "
Consumer groups have [three configs](groups.md), share groups have [eleven](queues.md#configure-a-group), and client
metrics have none. The [loggers](incidents.md#log-more) of a broker start at the level in `logging.level`.
";

fn line(name: &str, key: &Key, second: &str) -> String {
    let second = if second.contains(['`', ' ']) {
        second.to_owned()
    } else if let Some(readable) = key.unit.format(second) {
        format!("`{readable}`")
    } else {
        format!("`{second}`")
    };
    let unit = key.unit.name().unwrap_or_default();
    let (range, doc) = (key.range(), key.doc.trim());
    format!("| `{name}` | {second} | {range} | {unit} | {doc} |\n")
}

#[test]
fn the_config_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/config.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, markdown()).unwrap();
    }
    let kept = std::fs::read_to_string(&path).unwrap();
    assert!(
        kept == markdown(),
        "docs/config.md is out of date: UPDATE_DOCS=1 cargo test -p riverrun-config reference_is_up_to_date"
    );
}
