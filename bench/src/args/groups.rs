//! Options of `groups` and `queue`.

use std::num::{NonZeroU32, NonZeroUsize};

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

use super::shared::{Run, Target};
use crate::units::{Size, Time};

/// Subcommands of `groups`.
#[derive(Debug, Subcommand)]
pub(crate) enum Groups {
    /// Start many groups at once and wait until all are stable
    Join(Join),
    /// Start one large group, then add members one at a time
    Large(Large),
    /// Commit offsets at a fixed rate, measuring latency from each commit's due time
    Commit(Commit),
}

/// Options of `groups join`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Join {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    /// The number of groups
    #[arg(long, value_name = "COUNT", default_value = "1000")]
    pub(crate) groups: NonZeroUsize,
    /// Members per group, each with its own connection
    #[arg(long, value_name = "COUNT", default_value = "3")]
    pub(crate) members: NonZeroUsize,
}

/// Options of `groups large`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Large {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    /// Members that join at once, each with its own connection
    #[arg(long, value_name = "COUNT", default_value = "500")]
    pub(crate) members: NonZeroUsize,
    /// Members that join afterwards, one at a time; each triggers a rebalance
    #[arg(long, value_name = "COUNT", default_value = "10")]
    pub(crate) more: NonZeroUsize,
}

/// Options of `groups commit`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Commit {
    /// Each commit includes every partition of the topic.
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) run: Run,
    /// Total commits per second, across all groups
    #[arg(long, value_name = "PER_SECOND", default_value = "5000")]
    pub(crate) rate: NonZeroU32,
    /// The number of single-member groups, each with its own connection
    #[arg(long, value_name = "COUNT", default_value = "100")]
    pub(crate) groups: NonZeroUsize,
}

/// Options of `queue`.
#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Queue {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) run: Run,
    /// The number of workers, each with its own thread and connections
    #[arg(long, value_name = "COUNT", default_value = "1")]
    pub(crate) consumers: NonZeroUsize,
    /// The number of records that a worker asks for in one fetch
    #[arg(long, value_name = "COUNT", default_value_t = 500, value_parser = clap::value_parser!(i32).range(1..))]
    pub(crate) max_records: i32,
    /// How the broker applies --max-records
    #[arg(long, value_enum, default_value = "batch-optimized")]
    pub(crate) mode: AcquireMode,
    /// The size limit of a fetch
    #[arg(long, value_name = "SIZE", default_value = "50MiB")]
    pub(crate) max_bytes: Size,
    /// The time that a worker sleeps for each record, such as 500us or 10ms
    #[arg(long, value_name = "TIME")]
    pub(crate) work: Option<Time>,
    /// The percentage of records that are released once before they are accepted
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=100))]
    pub(crate) release_percent: u8,
    /// The number of records that are produced before the workers start; the run ends with them
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    pub(crate) backlog: u64,
    /// Produce single records at this rate instead of a backlog
    #[arg(long, value_name = "PER_SECOND", conflicts_with = "backlog")]
    pub(crate) rate: Option<NonZeroU32>,
    /// Size of each record's value; at least 8 bytes, which hold its due time
    #[arg(long, value_name = "SIZE", default_value = "100")]
    pub(crate) record_size: Size,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AcquireMode {
    /// Round up to the end of a batch
    BatchOptimized,
    /// Exactly, which needs Kafka 4.2 or later
    RecordLimit,
}
