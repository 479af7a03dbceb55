//! The options of `neighbours`.

use std::fmt;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::Serialize;
use types::Secret;

use super::secrets::secret;
use super::shared::Target;
use crate::units::{self, Time};

#[derive(Clone, Debug, Args, Serialize)]
pub(crate) struct Neighbours {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) target: Target,
    /// The neighbours to measure, separated by commas [default: all]
    #[arg(long, value_enum, value_name = "NAME", value_delimiter = ',')]
    pub(crate) only: Vec<Neighbour>,
    /// How long to measure each run
    #[arg(long, default_value = "8", value_parser = units::seconds::<NonZeroU16>)]
    pub(crate) seconds: NonZeroU16,
    /// Pairs of runs for each neighbour, one alone and one beside it
    #[arg(long, default_value = "3")]
    pub(crate) pairs: NonZeroU16,
    /// Multiply the size of every neighbour, by 0.01 to 50
    #[arg(long, value_name = "FACTOR", default_value = "1", value_parser = scale)]
    scale: f64,
    /// Fail if a neighbour raises a p99 by more than this, such as 2ms
    #[arg(long, value_name = "TIME")]
    pub(crate) rise_max: Option<Time>,
    /// A run is invalid if over 1 % of the probe's records are sent later than this [default: 1ms]
    #[arg(long, value_name = "TIME")]
    pub(crate) slip_max: Option<Time>,
    /// The broker's Prometheus metrics over HTTP, for `scrape` and for riverrun's longest turn
    /// [default: the variable BENCH_METRICS_URL]
    #[arg(long, value_name = "URL", value_parser = secret)]
    #[serde(skip)]
    metrics: Option<Secret>,
    /// The broker's data directory, which `catch-up` evicts from the page cache
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data: Option<PathBuf>,
    /// The broker's listener for `logins` [default: --broker]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) login_broker: Option<String>,
    /// The client properties for `logins` [default: --command-config]
    #[arg(long, value_name = "FILE")]
    pub(crate) login_config: Option<PathBuf>,
    /// A shell command that restarts the node with the ID $1, and waits until it is in sync
    #[arg(long, value_name = "COMMAND", value_parser = secret)]
    #[serde(skip)]
    pub(crate) restart_command: Option<Secret>,
    /// A shell command for the broker's scrubber; $1 is `start`, `stop`, or `bytes` to print the
    /// bytes that it has checked
    #[arg(long, value_name = "COMMAND", value_parser = secret)]
    #[serde(skip)]
    pub(crate) scrub_command: Option<Secret>,
}

impl Neighbours {
    /// Returns the URL of the metrics, which may contain a password.
    pub(crate) fn metrics(&self) -> Option<Secret> {
        let variable = || std::env::var("BENCH_METRICS_URL").ok().map(Secret::new);
        self.metrics.clone().or_else(variable)
    }

    /// Multiplies a size by `--scale`. The result is at least 1.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the product is positive, and the cast saturates"
    )]
    pub(crate) fn scaled(&self, size: u32) -> NonZeroU32 {
        NonZeroU32::new((f64::from(size) * self.scale).round() as u32).unwrap_or(NonZeroU32::MIN)
    }
}

fn scale(text: &str) -> Result<f64, &'static str> {
    let scale = text.parse().ok().filter(|it| (0.01..=50.0).contains(it));
    scale.ok_or("expected a number from 0.01 to 50")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Neighbour {
    /// A producer sends 40 MB/s in batches of 1 MB
    BulkProducer,
    /// A producer sends 5 gzip batches a second, each with 2 MB of JSON
    GzipProducer,
    /// A consumer reads a backlog at 100 MB/s
    CatchUp,
    /// The same from tiered storage
    TieredCatchUp,
    /// A producer sends 10 MB/s of updates to 100,000 keys of a compacted topic
    Compaction,
    /// A topic with 200 partitions is created, written to and deleted every two seconds
    TopicChurn,
    /// A topic with 500 MB is deleted
    TopicDeletion,
    /// The broker has 4,000 partitions that nobody uses
    IdlePartitions,
    /// A client asks for the metadata of 4,000 partitions ten times a second
    FullMetadata,
    /// The metrics of a broker with 4,000 partitions are read every second
    Scrape,
    /// 1,000 clients log in with TLS and SASL
    Logins,
    /// A group of 500 members gets another member every second
    Rebalance,
    /// A new replica copies 500 MB from the broker
    ReplicaRebuild,
    /// The broker loads its share of 100,000 committed offsets
    CoordinatorLoad,
    /// Every broker is restarted in turn, at any scale
    RollingRestart,
    /// The scrubber checks 200 MB
    Scrubber,
}

impl fmt::Display for Neighbour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
