//! Options of the subcommands that produce or fetch records without a workload file, and of `idle`.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::units::{self, Size};
use crate::workload::{Acks, Consumer};

use super::shared::{Run, Target, TopicOptions};

/// Options of `produce`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Produce {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) run: Run,
    /// Stop after this many bytes of batches, or after --seconds if that comes first
    #[arg(long, value_name = "SIZE")]
    pub(crate) bytes: Option<Size>,
    /// Maximum batch size; a batch always holds at least one record
    #[arg(long, value_name = "SIZE", default_value = "64KiB")]
    pub(crate) batch_size: Size,
    /// Size of each record's value
    #[arg(long, value_name = "SIZE", default_value = "1KiB")]
    pub(crate) record_size: Size,
    /// The number of connections; partitions are divided among them
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(crate) connections: NonZeroUsize,
    /// Requests in flight per connection
    #[arg(long, value_name = "COUNT", default_value = "5")]
    pub(crate) in_flight: NonZeroUsize,
    /// Batches per request, each for a different partition
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(crate) batches_per_request: NonZeroUsize,
    /// Which acknowledgement to wait for
    #[arg(long, value_enum, default_value = "all")]
    pub(crate) acks: Acks,
}

/// The assignment of partitions to fetch connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Reads {
    /// Each connection reads its share of the partitions.
    Share,
    /// Each connection reads every partition.
    Whole,
}

/// Size limits for fetch requests.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct FetchSizes {
    /// Maximum bytes to fetch from each partition
    #[arg(long, value_name = "SIZE", default_value = "1MiB")]
    pub(crate) partition_max: Size,
    /// Maximum bytes in each fetch response
    #[arg(long, value_name = "SIZE", default_value = "16MiB")]
    pub(crate) answer_max: Size,
}

impl FetchSizes {
    pub(crate) fn consumer(&self) -> Consumer {
        Consumer {
            partition_max: self.partition_max,
            fetch_max: self.answer_max,
            ..Consumer::default()
        }
    }
}

/// Options of `fetch`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Fetch {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    /// The topic to read
    #[arg(long)]
    pub(crate) topic: String,
    /// Read the topic repeatedly for this long [default: read it once]
    #[arg(long, value_parser = units::seconds::<u32>)]
    pub(crate) seconds: Option<u32>,
    /// The number of connections
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(crate) connections: NonZeroUsize,
    /// Which partitions each connection reads
    #[arg(long, value_enum, default_value = "share")]
    pub(crate) reads: Reads,
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) sizes: FetchSizes,
    /// Verify the checksum of every batch during the measurement [default: in one more pass after it]
    #[arg(long)]
    pub(crate) verify: bool,
    /// Evict the files under this directory from the page cache before reading
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) cold: Option<PathBuf>,
}

/// Options of `unbatched`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Unbatched {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) run: Run,
    /// The number of connections, each with one request in flight
    #[arg(long, value_name = "COUNT", default_value = "64")]
    pub(crate) connections: NonZeroUsize,
    /// Threads to divide the connections among [default: one per core]
    #[arg(long, value_name = "COUNT")]
    pub(crate) threads: Option<NonZeroUsize>,
    /// Size of each record's value
    #[arg(long, value_name = "SIZE", default_value = "100")]
    pub(crate) record_size: Size,
    /// Which acknowledgement to wait for
    #[arg(long, value_enum, default_value = "all")]
    pub(crate) acks: Acks,
}

/// Options of `transactions`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Transactions {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) run: Run,
    /// The number of producers, each with its own thread and transactional ID
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(crate) producers: NonZeroUsize,
    /// Records per transaction, which are spread over all partitions
    #[arg(long, value_name = "COUNT", default_value = "100")]
    pub(crate) records: NonZeroU32,
    /// Size of each record's value
    #[arg(long, value_name = "SIZE", default_value = "100")]
    pub(crate) record_size: Size,
    /// The highest version of the transaction protocol to use; most clients other than Java use 1
    #[arg(long, value_name = "VERSION", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=2))]
    pub(crate) protocol: u8,
}

/// The rate and size of the records in an open loop.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Pace {
    /// Records per second; each record is a separate request
    #[arg(long, value_name = "PER_SECOND", default_value = "1000")]
    pub(crate) rate: NonZeroU32,
    /// The number of connections to spread the records over
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(crate) connections: NonZeroUsize,
    /// Size of each record's value; at least 8 bytes, which identify the record
    #[arg(long, value_name = "SIZE", default_value = "100")]
    pub(crate) record_size: Size,
}

/// Options of `open-loop`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct OpenLoop {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) run: Run,
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) pace: Pace,
    /// Which acknowledgement to wait for, 1 or all
    #[arg(long, value_enum, default_value = "all")]
    pub(crate) acks: Acks,
    /// Also consume at the tail, and report the latency from due time to delivery
    #[arg(long)]
    pub(crate) end_to_end: bool,
}

/// Options of `capacity`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Capacity {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    /// All rates are measured on the same topic.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) topic: TopicOptions,
    /// The search starts at this rate.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) pace: Pace,
    /// Which acknowledgement to wait for, 1 or all
    #[arg(long, value_enum, default_value = "all")]
    pub(crate) acks: Acks,
    /// The target for p99 latency, measured from due time to acknowledgement
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 10.0)]
    pub(crate) p99_ms: f64,
    /// How long to measure each rate
    #[arg(long, default_value_t = 3, value_parser = units::seconds::<u32>)]
    pub(crate) seconds: u32,
}

/// Options of `idle`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Idle {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    /// The number of connections to open
    #[arg(long, value_name = "COUNT", default_value = "10000")]
    pub(crate) connections: NonZeroUsize,
    /// How long to keep them open
    #[arg(long, default_value_t = 10, value_parser = units::seconds::<u32>)]
    pub(crate) seconds: u32,
}

/// Options of `cold`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Cold {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    /// Use this topic as the history and keep it [default: a new topic, deleted at the end]
    #[arg(long, value_name = "TOPIC")]
    pub(crate) history_topic: Option<String>,
    /// Bytes to produce to the history topic if it is empty
    #[arg(long, value_name = "SIZE", default_value = "10GiB")]
    pub(crate) history: Size,
    /// The broker's data directory; its files are evicted from the page cache before each pass
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data: Option<PathBuf>,
    /// The number of consumers that read the history concurrently
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(crate) readers: NonZeroUsize,
    /// Applies to the readers of the history.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) sizes: FetchSizes,
    /// Applies to the producer at the tail.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) pace: Pace,
    /// How long to measure each round; the history is read repeatedly during this time
    #[arg(long, default_value_t = 20, value_parser = units::seconds::<u32>)]
    pub(crate) seconds: u32,
    /// Pairs of rounds, one without and one with the readers, in the order A B B A
    #[arg(long, value_name = "PAIRS", default_value = "3")]
    pub(crate) pairs: NonZeroUsize,
    /// Fail if the ratio of the tail consumer's p99 latencies exceeds this
    #[arg(long, value_name = "RATIO")]
    pub(crate) ratio_max: Option<f64>,
}
