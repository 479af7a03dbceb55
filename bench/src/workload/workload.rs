//! Workloads, which describe the load of a run in a file that can be shared.

use std::collections::BTreeMap;
use std::fmt;
use std::num::{NonZeroU16, NonZeroU32, NonZeroUsize};
use std::str::FromStr;
use std::time::Duration;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use types::ByteCount;

use crate::batches::Acks;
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
        rate.map_err(|_| "a rate is a number of records per second from 1 to 4294967295, or max")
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
        f.write_str("a number, or text")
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
            Rate::Max => write!(f, "as many records as are taken")?,
        }
        write!(f, " of {}", self.record_size)?;
        match (self.rate, self.linger_ms) {
            (Rate::PerSecond(_), 0) => write!(f, ", one a request")?,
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
