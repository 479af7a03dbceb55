//! Workloads, which describe the load of a run in a file that can be shared.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::num::{NonZeroU16, NonZeroU32, NonZeroUsize};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use types::ByteCount;

use crate::batches::Acks;
use crate::error::Error;
use crate::units::Size;

/// The rate at which records are produced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rate {
    /// A fixed number of records per second (open loop).
    PerSecond(NonZeroU32),
    /// As fast as the broker acknowledges them (closed loop).
    Max,
}

impl FromStr for Rate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        if text == "max" {
            return Ok(Self::Max);
        }
        let rate = text.parse().map(Self::PerSecond);
        rate.map_err(|_| "expected a number of records per second from 1 to 4294967295, or max")
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PerSecond(rate) => write!(f, "{rate}"),
            Self::Max => f.write_str("max"),
        }
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::PerSecond(rate) => serializer.serialize_u32(rate.get()),
            Self::Max => serializer.serialize_str("max"),
        }
    }
}

/// Deserializes a number or a string through `FromStr`.
struct Text<T>(std::marker::PhantomData<T>);

impl<T: FromStr<Err: fmt::Display>> Visitor<'_> for Text<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number or a string")
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<T, E> {
        number.to_string().parse().map_err(E::custom)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
}

fn text<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(
    deserializer: D,
) -> Result<T, D::Error> {
    deserializer.deserialize_any(Text(std::marker::PhantomData))
}

/// The topics, producers and consumers of a run.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"), deny_unknown_fields, default)]
pub(crate) struct Workload {
    /// The name shown in reports. Defaults to the file name.
    pub(crate) name: String,
    pub(crate) topics: NonZeroU16,
    /// Partitions per topic.
    pub(crate) partitions: NonZeroU32,
    pub(crate) replication_factor: NonZeroU16,
    pub(crate) topic_config: BTreeMap<String, String>,
    /// Producers per topic. Each has its own connections.
    pub(crate) producers: NonZeroU16,
    /// The total rate of all producers.
    #[serde(deserialize_with = "text")]
    pub(crate) rate: Rate,
    /// The size of each record's value.
    #[serde(deserialize_with = "text")]
    pub(crate) record_size: Size,
    /// A batch is sent when it reaches this size.
    #[serde(deserialize_with = "text")]
    pub(crate) batch_size: Size,
    /// A batch is also sent when its first record has waited this long. With 0, every record is
    /// sent on its own.
    pub(crate) linger_ms: u32,
    /// The number of distinct keys, or 0 for records without keys.
    pub(crate) keys: u32,
    #[serde(deserialize_with = "text")]
    pub(crate) acks: Acks,
    /// Requests in flight per connection. Only used with `rate = "max"`.
    pub(crate) in_flight: NonZeroUsize,
    /// Subscriptions per topic. Each one reads every record.
    pub(crate) subscriptions: u16,
    /// Consumers per subscription. They divide the partitions among themselves.
    pub(crate) consumers: NonZeroU16,
    /// The warm-up time, in seconds.
    pub(crate) warm_up: u32,
    /// The measured time, in seconds.
    pub(crate) duration: NonZeroU32,
}

impl Default for Workload {
    fn default() -> Self {
        let one = NonZeroU16::MIN;
        Self {
            name: String::new(),
            topics: one,
            partitions: NonZeroU32::MIN,
            replication_factor: one,
            topic_config: BTreeMap::new(),
            producers: one,
            rate: Rate::PerSecond(NonZeroU32::MIN.saturating_add(999)),
            record_size: Size(ByteCount(100)),
            batch_size: Size(ByteCount::kib(16)),
            linger_ms: 0,
            keys: 0,
            acks: Acks::All,
            in_flight: NonZeroUsize::MIN.saturating_add(4),
            subscriptions: 0,
            consumers: one,
            warm_up: 5,
            duration: NonZeroU32::MIN.saturating_add(29),
        }
    }
}

impl Workload {
    pub(crate) fn linger(&self) -> Duration {
        Duration::from_millis(self.linger_ms.into())
    }

    pub(crate) fn warm_up(&self) -> Duration {
        Duration::from_secs(self.warm_up.into())
    }

    pub(crate) fn duration(&self) -> Duration {
        Duration::from_secs(self.duration.get().into())
    }
}

impl fmt::Display for Workload {
    /// Summarizes the workload in one line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.rate {
            Rate::PerSecond(rate) => write!(f, "{rate} records/s")?,
            Rate::Max => write!(f, "maximum rate, records")?,
        }
        write!(f, " of {}", self.record_size)?;
        match (self.rate, self.linger_ms) {
            (Rate::PerSecond(_), 0) => write!(f, ", one per request")?,
            (Rate::PerSecond(_), linger) => {
                write!(f, ", batches of {} or {linger} ms", self.batch_size)?;
            }
            (Rate::Max, _) => write!(f, ", batches of {}", self.batch_size)?,
        }
        let (topics, partitions) = (self.topics, self.partitions);
        write!(f, "; topics {topics}, partitions {partitions}")?;
        write!(f, ", replicas {}", self.replication_factor)?;
        let acks = match self.acks {
            Acks::None => "0",
            Acks::Leader => "1",
            Acks::All => "all",
        };
        write!(f, ", acks {acks}, producers {}", self.producers)?;
        if self.subscriptions > 0 {
            write!(f, ", subscriptions {}", self.subscriptions)?;
        }
        Ok(())
    }
}

/// Loads a workload from our TOML format or from OpenMessaging Benchmark YAML.
///
/// Also returns a warning for each ignored key.
pub(crate) fn load(path: &Path) -> Result<(Workload, Vec<String>), Error> {
    let text = fs::read_to_string(path).map_err(|source| Error::System {
        action: format!("cannot read {}", path.display()),
        source,
    })?;
    let invalid = |line, message: String| Error::Workload {
        file: path.display().to_string(),
        line,
        message,
    };
    let is_yaml = path
        .extension()
        .is_some_and(|extension| extension == "yaml" || extension == "yml");
    let (mut workload, ignored) = if is_yaml {
        parse_open_messaging(&text).map_err(|(line, message)| invalid(line, message))?
    } else {
        let read = toml::from_str(&text).map_err(|error| {
            let before = error.span().map_or("", |span| &text[..span.start]);
            let line = before.matches('\n').count() + 1;
            invalid(line, error.message().replace('\n', ", "))
        });
        (read?, Vec::new())
    };
    if workload.name.is_empty() {
        let stem = path.file_stem().unwrap_or_default();
        workload.name = stem.to_string_lossy().into_owned();
    }
    Ok((workload, ignored))
}

/// The OpenMessaging Benchmark's Kafka drivers send batches of up to 1 MiB and linger for 1 ms.
const OPEN_MESSAGING_BATCH_SIZE: Size = Size(ByteCount::mib(1));
const OPEN_MESSAGING_LINGER_MS: u32 = 1;

/// The number of distinct keys for an OpenMessaging workload that uses keys.
const OPEN_MESSAGING_KEYS: u32 = 10_000;

/// A line number, starting at 1, and an error message.
type ParseError = (usize, String);

/// Parses an OpenMessaging Benchmark workload, and returns a warning for each ignored key.
///
/// Only flat YAML with one key per line is supported. The keys are the fields of `Workload.java` in
/// openmessaging/benchmark.
fn parse_open_messaging(text: &str) -> Result<(Workload, Vec<String>), ParseError> {
    let mut workload = Workload {
        batch_size: OPEN_MESSAGING_BATCH_SIZE,
        linger_ms: OPEN_MESSAGING_LINGER_MS,
        ..Workload::default()
    };
    let mut ignored = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.split_once(" #").map_or(line, |(line, _)| line);
        let line = line.trim_end();
        if line.is_empty() || line.starts_with('#') || line == "---" {
            continue;
        }
        let error = |message: &str| (index + 1, format!("{message}: {line}"));
        let (key, value) = line
            .split_once(':')
            .filter(|(key, _)| !key.starts_with([' ', '-']))
            .ok_or_else(|| error("expected `key: value`"))?;
        let value = value.trim().trim_matches(['"', '\'']);
        let known = set_open_messaging_key(&mut workload, key, value)
            .map_err(|()| error("invalid value"))?;
        if !known {
            ignored.push(format!("ignored: {key}: {value}{}", ignore_reason(key)));
        }
    }
    Ok((workload, ignored))
}

/// Applies one OpenMessaging key and returns whether it is supported.
fn set_open_messaging_key(workload: &mut Workload, key: &str, value: &str) -> Result<bool, ()> {
    fn number<T: FromStr>(value: &str) -> Result<T, ()> {
        value.parse().map_err(|_| ())
    }
    let minutes = |value| number::<u32>(value)?.checked_mul(60).ok_or(());
    match key {
        "name" => value.clone_into(&mut workload.name),
        "topics" => workload.topics = number(value)?,
        "partitionsPerTopic" => workload.partitions = number(value)?,
        "messageSize" => workload.record_size = number(value)?,
        "producersPerTopic" => workload.producers = number(value)?,
        "subscriptionsPerTopic" => workload.subscriptions = number(value)?,
        "consumerPerSubscription" => {
            workload.consumers = NonZeroU16::new(number(value)?).unwrap_or(NonZeroU16::MIN);
        }
        // In OpenMessaging, 0 means a search for the highest rate.
        "producerRate" => {
            let rate = NonZeroU32::new(number(value)?);
            workload.rate = rate.map_or(Rate::Max, Rate::PerSecond);
        }
        "testDurationMinutes" => {
            workload.duration = NonZeroU32::new(minutes(value)?).ok_or(())?;
        }
        "warmupDurationMinutes" => workload.warm_up = minutes(value)?,
        "keyDistributor" => {
            workload.keys = if value == "NO_KEY" {
                0
            } else {
                OPEN_MESSAGING_KEYS
            }
        }
        // A backlog of zero needs no support.
        "consumerBacklogSizeGB" if value == "0" => {}
        _ => return Ok(false),
    }
    Ok(true)
}

fn ignore_reason(key: &str) -> &'static str {
    match key {
        "payloadFile"
        | "useRandomizedPayloads"
        | "randomBytesRatio"
        | "randomizedPayloadPoolSize" => " (values are random bytes)",
        "consumerBacklogSizeGB" | "backlogDrainRatio" => " (`riverrun-bench cold` reads a backlog)",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bundled_workloads_are_valid() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("workloads");
        let mut names = Vec::new();
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let (workload, ignored) = load(&path).unwrap();
            assert_eq!(ignored, [""; 0], "{}", path.display());
            names.push(workload.name);
        }
        assert!(names.len() >= 5, "{names:?}");
    }

    #[test]
    fn a_toml_error_names_its_line() {
        let path = std::env::temp_dir().join(format!("bench-fault-{}.toml", std::process::id()));
        for (text, line, word) in [
            ("producers = 1\nrates = 5\n", 2, "rates"),
            ("producers = 1\n\nrate = \"fast\"\n", 3, "max"),
            ("partitions = 0\n", 1, "nonzero"),
        ] {
            fs::write(&path, text).unwrap();
            let error = load(&path).unwrap_err().line();
            assert!(error.contains(&format!("line {line}: ")), "{error}");
            assert!(error.contains(word), "{error}");
            assert!(!error.contains('\n'), "{error}");
        }
        fs::remove_file(&path).unwrap();
    }

    #[test]
    fn open_messaging_keys_are_mapped_or_reported_as_ignored() {
        let text = "# Licensed\n---\nname: \"1 topic / 16 partitions\"\n\ntopics: 1\n\
            partitionsPerTopic: 16 # many\nmessageSize: 1024\nuseRandomizedPayloads: true\n\
            payloadFile: \"payload/payload-1Kb.data\"\nsubscriptionsPerTopic: 1\n\
            consumerPerSubscription: 4\nproducersPerTopic: 2\nproducerRate: 50000\n\
            consumerBacklogSizeGB: 0\nkeyDistributor: \"NO_KEY\"\ntestDurationMinutes: 15\n";
        let (workload, ignored) = parse_open_messaging(text).unwrap();
        assert_eq!(workload.name, "1 topic / 16 partitions");
        assert_eq!(workload.partitions.get(), 16);
        assert_eq!(workload.record_size.0, ByteCount::kib(1));
        assert_eq!(workload.rate.to_string(), "50000");
        assert_eq!(workload.duration.get(), 900);
        assert_eq!((workload.consumers.get(), workload.keys), (4, 0));
        assert_eq!(ignored.len(), 2, "{ignored:?}");
        assert!(ignored[0].contains("useRandomizedPayloads"), "{ignored:?}");
    }

    #[test]
    fn an_open_messaging_error_names_its_line() {
        for (text, line) in [
            ("topics: 1\ntopics: none", 2),
            ("name: x\n  - nested: 1", 2),
            ("testDurationMinutes: 0", 1),
            ("words", 1),
        ] {
            assert_eq!(parse_open_messaging(text).unwrap_err().0, line, "{text:?}");
        }
    }
}
