//! Identifies a run by the broker and its version, the date and the command.

use std::fmt;
use std::fs;
use std::process::Command;

use serde::Serialize;
use time::UtcDateTime;
use wire::api::ApiKey;
use wire::messages::{api_versions, describe_configs, metadata};

use crate::args::Arguments;
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;

/// The lowest level of the feature `metadata.version` in each release of Kafka.
const KAFKA_LEVELS: [(i16, &str); 12] = [
    (4, "3.3"),
    (8, "3.4"),
    (9, "3.5"),
    (12, "3.6"),
    (15, "3.7"),
    (20, "3.8"),
    (21, "3.9"),
    (22, "4.0"),
    (26, "4.1"),
    (28, "4.2"),
    (30, "4.3"),
    (31, "4.4"),
];

/// The read-only broker config in which riverrun states its version.
const VERSION_KEY: &str = "riverrun.version";

/// The software that a cluster runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Software {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The number of brokers.
    brokers: usize,
}

impl Software {
    /// Asks the broker, and inspects the first of `pids`, which gives an exact version. Whatever
    /// cannot be found out is reported as unknown.
    pub(crate) fn find(connection: &mut Connection, pids: &[u32]) -> Self {
        let request = metadata::Request {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        let cluster = connection.call(&request).unwrap_or_default();
        let found = pids.first().and_then(|&pid| of_process(pid));
        let (name, version) = found.unwrap_or_else(|| of_protocol(connection, &cluster));
        // The text comes from the network and is printed on terminals.
        let version = version
            .chars()
            .filter(|it| !it.is_control())
            .take(64)
            .collect();
        Self {
            name: name.to_owned(),
            version,
            brokers: cluster.brokers.len(),
        }
    }
}

impl fmt::Display for Software {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.brokers == 1 { "" } else { "s" };
        write!(
            f,
            "{} {}, {} broker{plural}",
            self.name, self.version, self.brokers
        )
    }
}

fn of_process(pid: u32) -> Option<(&'static str, String)> {
    let program = format!("/proc/{pid}/exe");
    if fs::read_link(&program)
        .ok()?
        .file_name()?
        .to_str()?
        .trim_end_matches(" (deleted)")
        == "riverrun"
    {
        let output = Command::new(program).arg("--version").output().ok()?;
        let output = String::from_utf8(output.stdout).ok()?;
        return Some(("riverrun", output.split_whitespace().nth(1)?.to_owned()));
    }
    // A JVM keeps its jars open.
    let files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    let mut files = files.filter_map(|it| fs::read_link(it.path()).ok());
    files.find_map(|path| {
        Some((
            "Kafka",
            kafka_version(path.file_name()?.to_str()?)?.to_owned(),
        ))
    })
}

/// Returns the version in a file name such as `kafka_2.13-4.3.0.jar`.
fn kafka_version(file: &str) -> Option<&str> {
    let (_scala, version) = file
        .strip_prefix("kafka_")?
        .strip_suffix(".jar")?
        .split_once('-')?;
    Some(version)
}

fn of_protocol(
    connection: &mut Connection,
    cluster: &metadata::Response,
) -> (&'static str, String) {
    let unknown = || "of unknown version".to_owned();
    let node = cluster
        .brokers
        .iter()
        .find(|it| connection.is_to(&it.host, it.port));
    let node = node
        .or_else(|| cluster.brokers.first())
        .map_or(0, |it| it.node_id);
    let configs = broker_configs(connection, node).unwrap_or_default();
    let config = |name| configs.iter().find(|it| it.name == name);
    if let Some(version) = config(VERSION_KEY).and_then(|it| it.value.clone()) {
        return ("riverrun", version);
    }
    if cluster
        .cluster_id
        .as_ref()
        .is_some_and(|it| it.starts_with("redpanda."))
    {
        return ("Redpanda", unknown());
    }
    let features = connection.call(&api_versions::Request {
        client_software_name: "riverrun-bench".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    });
    let features = features.unwrap_or_default().supported_features;
    let level = features.iter().find(|it| it.name == "metadata.version");
    let level = level.map_or(0, |it| it.max_version);
    let release = KAFKA_LEVELS.iter().rfind(|(lowest, _)| *lowest <= level);
    // Other brokers advertise Kafka's levels too, but they have none of its log cleaner threads.
    match (release, config("log.cleaner.threads")) {
        (Some((_, release)), Some(_)) => ("Kafka", format!("{release} (metadata.version {level})")),
        (Some(_), None) => (
            "Kafka-compatible broker",
            format!("with metadata.version {level}"),
        ),
        (None, _) => ("Kafka-compatible broker", unknown()),
    }
}

fn broker_configs(
    connection: &mut Connection,
    node: i32,
) -> Result<Vec<describe_configs::ConfigResult>, Error> {
    let keys = [VERSION_KEY, "log.cleaner.threads"];
    let response = connection.call(&describe_configs::Request {
        resources: vec![describe_configs::Resource {
            resource_type: describe_configs::RESOURCE_BROKER,
            resource_name: node.to_string(),
            configuration_keys: Some(keys.map(str::to_owned).to_vec()),
        }],
        ..Default::default()
    })?;
    let result = response.results.into_iter().next().unwrap_or_default();
    Error::check(ApiKey::DescribeConfigs, result.error_code)?;
    Ok(result.configs)
}

/// The origin of a result.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Origin {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<Software>,
    /// The end of the run, in UTC.
    date: String,
    /// The command line, quoted for a shell and without secrets.
    command: String,
}

impl Origin {
    pub(crate) fn now(cluster: Option<Software>) -> Self {
        Self {
            cluster,
            date: date(clock::wall().0 / 1000),
            command: joined(&Arguments::recorded()),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(cluster) = &self.cluster {
            writeln!(f, "  cluster    {cluster}")?;
        }
        write!(
            f,
            "  date       {}\n  command    {}",
            self.date, self.command
        )
    }
}

/// Removes the secrets from a saved command line, in which earlier releases recorded them.
pub(crate) fn without_secrets(command: &str) -> String {
    let words = unquoted(command);
    let hidden = Arguments::without_secrets(&words);
    if hidden == words {
        command.to_owned()
    } else {
        joined(&hidden)
    }
}

fn joined(words: &[String]) -> String {
    let words: Vec<_> = words.iter().map(|it| quoted(it)).collect();
    words.join(" ")
}

/// The inverse of [`joined`].
fn unquoted(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut is_quoted = false;
    let mut characters = command.chars();
    while let Some(it) = characters.next() {
        match it {
            '\'' => is_quoted = !is_quoted,
            '\\' if !is_quoted => word.extend(characters.next()),
            ' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            _ => word.push(it),
        }
    }
    words.push(word);
    words
}

fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

/// Formats seconds since the Unix epoch as in RFC 3339.
fn date(seconds: i64) -> String {
    let at = UtcDateTime::from_unix_timestamp(seconds).unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second) = at.as_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", at.date())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_follow_the_calendar() {
        assert_eq!(date(0), "1970-01-01T00:00:00Z");
        assert_eq!(date(951_868_799), "2000-02-29T23:59:59Z");
        assert_eq!(date(1_735_689_600), "2025-01-01T00:00:00Z");
    }

    #[test]
    fn a_command_can_be_pasted_into_a_shell() {
        assert_eq!(
            ["a=1,b", "", "it's $x"].map(quoted),
            ["a=1,b", "''", "'it'\\''s $x'"]
        );
    }

    #[test]
    fn a_saved_command_loses_only_its_secrets() {
        let start = "riverrun-bench producer-perf --topic 'it'\\''s' --producer-props";
        assert_eq!(
            without_secrets(&format!(
                "{start} 'sasl.jaas.config=M password='\\''a b'\\'';' acks=1"
            )),
            format!("{start} 'sasl.jaas.config=[hidden]' acks=1")
        );
    }

    #[test]
    fn kafkas_version_is_in_the_name_of_its_core_jar() {
        assert_eq!(kafka_version("kafka_2.13-7.6.0-ccs.jar"), Some("7.6.0-ccs"));
        assert_eq!(kafka_version("kafka-clients-4.3.0.jar"), None);
    }
}
