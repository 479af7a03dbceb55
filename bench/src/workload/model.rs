//! The settings of a workload, with their names in TOML files and in results.

use std::collections::BTreeMap;
use std::fmt;
use std::num::{NonZeroU16, NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use record::Compression;
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use types::ByteCount;

use super::acks::Acks;
use super::lines::Lines;
use super::requirement::Requirement;
use super::sizes::RecordSizes;
use crate::error::Error;
use crate::units::{self, Size};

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

/// The way in which clients form their requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Style {
    /// One partition in each Produce request, and full fetches
    Simple,
    /// Many partitions in a Produce request, and fetch sessions, as in Kafka's Java clients
    Java,
}

impl fmt::Display for Style {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Simple => "simple",
            Self::Java => "java",
        })
    }
}

/// The clients of a workload that one process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Both,
    Producer,
    Consumer,
}

/// Reads a number or a string as text.
struct Text;

impl Visitor<'_> for Text {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number or a string")
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }
}

fn text<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(from: D) -> Result<T, D::Error> {
    from.deserialize_any(Text)?
        .parse()
        .map_err(de::Error::custom)
}

fn seconds<'de, D: Deserializer<'de>, T: FromStr>(from: D) -> Result<T, D::Error> {
    units::seconds(&from.deserialize_any(Text)?).map_err(de::Error::custom)
}

fn millis<'de, D: Deserializer<'de>, T: FromStr>(from: D) -> Result<T, D::Error> {
    units::millis(&from.deserialize_any(Text)?).map_err(de::Error::custom)
}

fn as_text<S: Serializer>(value: &impl fmt::Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

/// The fetch and commit settings of consumers.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"), deny_unknown_fields, default)]
pub(crate) struct Consumer {
    #[serde(deserialize_with = "text")]
    pub(crate) partition_max: Size,
    #[serde(deserialize_with = "text")]
    pub(crate) fetch_max: Size,
    #[serde(deserialize_with = "text")]
    pub(crate) fetch_min: Size,
    /// The time for which a broker may wait for `fetch_min` bytes.
    #[serde(deserialize_with = "millis")]
    pub(crate) wait_ms: u16,
    /// With 0, members of groups commit after every fetch.
    #[serde(deserialize_with = "millis")]
    pub(crate) commit_interval_ms: u32,
}

impl Default for Consumer {
    fn default() -> Self {
        Self {
            partition_max: Size(ByteCount::mib(1)),
            fetch_max: Size(ByteCount::mib(16)),
            fetch_min: Size(ByteCount(1)),
            wait_ms: 500,
            commit_interval_ms: 0,
        }
    }
}

/// Every sender thread keeps a batch in memory, and Kafka's requests are limited to this size.
const BATCH_SIZE_MAX: ByteCount = ByteCount::mib(100);

const HEADER_SIZE_MAX: ByteCount = ByteCount::kib(64);
const TOPICS_MAX: u32 = 10_000_000;

/// The topics, producers and consumers of a run.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"), deny_unknown_fields, default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is an independent key of a file"
)]
pub(crate) struct Workload {
    /// The name shown in reports. Defaults to the file name.
    pub(crate) name: String,
    pub(crate) style: Style,
    pub(crate) role: Role,
    /// Whether the consumer role starts at the beginning of each log instead of its end.
    pub(crate) from_beginning: bool,
    pub(crate) topics: NonZeroU32,
    /// Partitions per topic.
    pub(crate) partitions: NonZeroU32,
    pub(crate) replication_factor: NonZeroU16,
    pub(crate) topic_config: BTreeMap<String, String>,
    /// Producers per topic. Each has its own connections.
    pub(crate) producers: NonZeroU16,
    /// The total rate of all producers.
    #[serde(deserialize_with = "text")]
    pub(crate) rate: Rate,
    /// Replaces a numeric `rate`, which is then only its rounded value.
    #[serde(skip)]
    pub(crate) fractional_rate: Option<f64>,
    /// Unless this is 0, it is the rate of the warm-up, which then changes evenly to `rate`.
    pub(crate) ramp_from: u32,
    /// Whether to search for the highest sustainable rate, starting at `rate`, and measure at that.
    pub(crate) search: bool,
    /// The size of each record's value.
    #[serde(deserialize_with = "text")]
    pub(crate) record_size: Size,
    /// If this is set, `record_size` becomes its mean.
    pub(crate) record_sizes: Option<RecordSizes>,
    /// The number of headers in each record, and the size of each one's value.
    pub(crate) headers: u8,
    #[serde(deserialize_with = "text")]
    pub(crate) header_size: Size,
    /// A batch is sent when it reaches this size.
    #[serde(deserialize_with = "text")]
    pub(crate) batch_size: Size,
    /// A batch is also sent when its first record has waited this long. With 0, every record is
    /// sent on its own.
    #[serde(deserialize_with = "millis")]
    pub(crate) linger_ms: u32,
    /// The number of distinct keys, or 0 for records without keys.
    pub(crate) keys: u32,
    /// The exponent of the keys' Zipf distribution. With 0, all are equally frequent.
    pub(crate) key_skew: f64,
    #[serde(deserialize_with = "text")]
    pub(crate) acks: Acks,
    /// Requests in flight per connection. Only used with `rate = "max"` or `adaptive`.
    pub(crate) in_flight: NonZeroUsize,
    /// Whether batches grow while requests are in flight, as those of Kafka's producer do.
    pub(crate) adaptive: bool,
    pub(crate) idempotent: bool,
    #[serde(deserialize_with = "text", serialize_with = "as_text")]
    pub(crate) compression: Compression,
    /// A file with the contents of every value.
    pub(crate) payload_file: Option<PathBuf>,
    /// The values to choose from, in place of all other settings for values.
    #[serde(skip)]
    pub(crate) lines: Option<Arc<Lines>>,
    /// Otherwise, whether values consist of random capital letters.
    #[serde(skip)]
    pub(crate) letters: bool,
    /// Otherwise, the share of each value that is random. The rest is zeros.
    pub(crate) random_ratio: f64,
    /// The number of distinct values, apart from their first bytes, or 0 for no limit.
    pub(crate) payload_pool: u32,
    /// If unset, one batch is repeated, and so compressed only once.
    pub(crate) distinct: bool,
    /// Subscriptions per topic. Each one reads every record.
    pub(crate) subscriptions: u16,
    /// Consumers per subscription. They divide the partitions among themselves.
    pub(crate) consumers: NonZeroU16,
    /// Whether each subscription is a consumer group.
    pub(crate) groups: bool,
    pub(crate) consumer: Consumer,
    /// After the warm-up, consumers pause until they are this far behind in total.
    #[serde(deserialize_with = "text")]
    pub(crate) backlog: Size,
    /// The share of the backlog that consumers must read before the run can end.
    pub(crate) backlog_drain_ratio: f64,
    /// The thresholds that each run must meet.
    pub(crate) require: Vec<Requirement>,
    /// Differences from the client whose settings the workload was made from.
    #[serde(skip)]
    pub(crate) notes: Vec<String>,
    /// The warm-up time, in seconds.
    #[serde(deserialize_with = "seconds")]
    pub(crate) warm_up: u32,
    /// Set if an OpenMessaging workload leaves the warm-up to the benchmark.
    #[serde(skip)]
    pub(crate) has_default_warm_up: bool,
    /// The measured time, in seconds.
    #[serde(deserialize_with = "seconds")]
    pub(crate) duration: NonZeroU32,
}

impl Default for Workload {
    fn default() -> Self {
        let one = NonZeroU16::MIN;
        Self {
            name: String::new(),
            style: Style::Simple,
            role: Role::Both,
            from_beginning: false,
            topics: NonZeroU32::MIN,
            partitions: NonZeroU32::MIN,
            replication_factor: one,
            topic_config: BTreeMap::new(),
            producers: one,
            rate: Rate::PerSecond(NonZeroU32::MIN.saturating_add(999)),
            fractional_rate: None,
            ramp_from: 0,
            record_size: Size(ByteCount(100)),
            record_sizes: None,
            headers: 0,
            header_size: Size(ByteCount(16)),
            batch_size: Size(ByteCount::kib(16)),
            linger_ms: 0,
            keys: 0,
            key_skew: 0.0,
            acks: Acks::All,
            in_flight: NonZeroUsize::MIN.saturating_add(4),
            subscriptions: 0,
            consumers: one,
            search: false,
            adaptive: false,
            idempotent: false,
            compression: Compression::None,
            payload_file: None,
            lines: None,
            random_ratio: 1.0,
            payload_pool: 0,
            letters: false,
            distinct: true,
            groups: false,
            consumer: Consumer::default(),
            backlog: Size(ByteCount(0)),
            backlog_drain_ratio: 1.0,
            require: Vec::new(),
            notes: Vec::new(),
            warm_up: 5,
            has_default_warm_up: false,
            duration: NonZeroU32::MIN.saturating_add(29),
        }
    }
}

impl Workload {
    /// Derives the settings that follow from others, so that results show what was run.
    pub(crate) fn settle(&mut self) {
        if let Some(sizes) = &self.record_sizes {
            self.record_size = sizes.mean();
        }
        self.adaptive = self.is_adaptive();
        match self.role {
            Role::Both => {}
            Role::Producer => self.subscriptions = 0,
            Role::Consumer => {
                self.subscriptions = self.subscriptions.max(1);
                // Consumers read whatever arrives.
                self.rate = Rate::Max;
                self.ramp_from = 0;
                self.key_skew = 0.0;
                self.search = false;
                if self.from_beginning {
                    self.warm_up = 0;
                }
            }
        }
    }

    /// Fails if settings conflict or are out of range.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let is_share = |it: f64| (0.0..=1.0).contains(&it);
        let problem = if self.record_size.0.0 < 8 {
            "the record size must be at least 8 bytes"
        } else if self.record_size.max(self.batch_size).0 > BATCH_SIZE_MAX {
            "records and batches must not be larger than 100 MiB"
        } else if self.header_size.0 > HEADER_SIZE_MAX {
            "a header must not be larger than 64 KiB"
        } else if self.topics.get() > TOPICS_MAX {
            "a workload must not have more than 10,000,000 topics"
        } else if self.record_sizes.is_some() && self.payload_file.is_some() {
            "a payload file has one size, so it conflicts with record-sizes"
        } else if !(0.0..=10.0).contains(&self.key_skew) {
            "key-skew must be from 0 to 10"
        } else if self.key_skew > 0.0 && (self.keys == 0 || self.rate == Rate::Max) {
            "key-skew needs keys and a numeric rate; search finds the highest one"
        } else if self.ramp_from > 0
            && (self.rate == Rate::Max || self.search || self.has_backlog())
        {
            "a ramp needs a numeric rate, and no search or backlog"
        } else if !self.distinct
            && (self.keys > 0
                || self.subscriptions > 0
                || self.role != Role::Both
                || self.record_sizes.is_some())
        {
            "distinct = false repeats one batch, so it allows no keys, record-sizes, consumers or role"
        } else if self.role == Role::Producer && self.record_size.0.0 < 16 {
            "the producer role needs records of at least 16 bytes"
        } else if self.role != Role::Both && self.has_backlog() {
            "a backlog needs both roles; to read an existing one, use from-beginning"
        } else if self.role != Role::Consumer && self.from_beginning {
            "from-beginning needs the consumer role"
        } else if self.has_backlog() && self.subscriptions == 0 {
            "a backlog needs a subscription with a consumer"
        } else if self.search && self.rate == Rate::Max {
            "the search needs a numeric starting rate, not max"
        } else if self.idempotent && (self.acks != Acks::All || self.in_flight.get() > 5) {
            "idempotent producers need acks = \"all\" and in-flight of at most 5"
        } else if self.idempotent && !self.is_adaptive() && self.rate != Rate::Max {
            "idempotent producers need adaptive = true, which limits the requests in flight"
        } else if !is_share(self.random_ratio) || !is_share(self.backlog_drain_ratio) {
            "random-ratio and backlog-drain-ratio must be from 0 to 1"
        } else {
            return Ok(());
        };
        Err(Error::Usage(problem))
    }

    /// Notes where a workload that imitates Kafka's clients differs from them.
    pub(crate) fn note_differences(&mut self) {
        let differences = [
            (
                self.role == Role::Consumer,
                "latency counts from when a batch was ready to be sent, by the clock of its producer's machine",
            ),
            (
                self.adaptive && self.rate == Rate::Max && self.role != Role::Consumer,
                "the rate is unlimited, so latency counts from when a batch is sent, without time in a producer's buffer",
            ),
            (
                self.adaptive
                    && self.keys > 0
                    && self.style == Style::Simple
                    && self.role != Role::Consumer,
                "each partition's batch is a request of its own, whereas Kafka's producer and --style java combine them",
            ),
            (
                self.search,
                "the rate is the highest that a search found sustainable, and stays constant during the measurement",
            ),
        ];
        self.notes.extend(
            differences
                .iter()
                .filter(|it| it.0)
                .map(|it| it.1.to_owned()),
        );
    }

    /// Returns the same workload at a fixed rate.
    pub(crate) fn at_rate(&self, rate: NonZeroU32) -> Self {
        Self {
            rate: Rate::PerSecond(rate),
            search: false,
            ramp_from: 0,
            ..self.clone()
        }
    }

    pub(crate) fn is_adaptive(&self) -> bool {
        self.adaptive || self.style == Style::Java
    }

    pub(crate) fn sends_single_records(&self) -> bool {
        self.rate != Rate::Max && self.linger_ms == 0 && !self.is_adaptive()
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.backlog.0.0 > 0
    }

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
        if self.role == Role::Consumer {
            return write!(
                f,
                "consumers only; topics {}, partitions {}, subscriptions {}; style {}",
                self.topics, self.partitions, self.subscriptions, self.style
            );
        }
        if self.ramp_from > 0 {
            write!(f, "{} to ", self.ramp_from)?;
        }
        match self.rate {
            Rate::PerSecond(rate) => write!(f, "{rate} records/s")?,
            Rate::Max => write!(f, "maximum rate, records")?,
        }
        write!(f, " of {}", self.record_size)?;
        if self.record_sizes.is_some() {
            write!(f, " on average")?;
        }
        match (self.rate, self.linger_ms) {
            (Rate::PerSecond(_), 0) if !self.adaptive => write!(f, ", one per request")?,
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
        if self.idempotent {
            write!(f, " (idempotent)")?;
        }
        if self.compression != Compression::None {
            write!(f, ", {}", self.compression)?;
        }
        if self.subscriptions > 0 {
            let kind = if self.groups {
                "consumer groups"
            } else {
                "subscriptions"
            };
            write!(f, ", {kind} {}", self.subscriptions)?;
        }
        if self.headers > 0 {
            write!(f, ", headers {}", self.headers)?;
        }
        if self.key_skew > 0.0 {
            write!(f, ", key skew {}", self.key_skew)?;
        }
        write!(f, "; style {}", self.style)
    }
}
