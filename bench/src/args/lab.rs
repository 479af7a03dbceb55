//! Options of the subcommands that run workloads.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;

use clap::Args;

use super::overrides::Overrides;
use crate::units::Time;
use crate::workload::{Part, built_in_names};

/// The cluster to run a workload against, and overrides for the workload.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct LoadOptions {
    /// Bootstrap brokers, separated by commas; the rest of the cluster is discovered through them
    /// [default: bootstrap.servers of the driver or the client properties, or 127.0.0.1:9092]
    #[arg(short, long, value_name = "HOST:PORT,...")]
    pub(crate) broker: Option<String>,
    /// A Kafka driver file of the OpenMessaging Benchmark; `run` accepts several
    #[arg(
        short,
        long,
        visible_alias = "drivers",
        value_name = "FILE,...",
        value_delimiter = ','
    )]
    pub(crate) driver: Vec<PathBuf>,
    #[arg(from_global)]
    pub(crate) command_config: Option<PathBuf>,
    /// Wait up to two minutes until the cluster has this many brokers
    #[arg(long, value_name = "COUNT")]
    pub(crate) wait_for_brokers: Option<usize>,
    /// Process IDs of the brokers, separated by commas, to measure their CPU time and memory
    #[arg(long, value_name = "PID,...", value_delimiter = ',')]
    pub(crate) pid: Vec<u32>,
    /// Use this topic, creating it if necessary, and keep it [default: a new topic, deleted at the
    /// end]
    #[arg(long)]
    pub(crate) topic: Option<String>,
    /// A result of `floor` [default: the last result since this machine booted, if at most a day
    /// old]
    #[arg(long, value_name = "FILE")]
    pub(crate) floor: Option<PathBuf>,
    /// A label for the result
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
    /// Do not read the records back after the measurement; consumers still check what they read
    #[arg(long)]
    pub(crate) no_read_back: bool,
    /// A run is invalid if the generator sends more than 1 % of its requests later than this
    /// [default: 1ms]
    #[arg(long, value_name = "TIME")]
    pub(crate) slip_max: Option<Time>,
    /// Set for the cluster that the first one is compared with.
    #[arg(skip)]
    pub(crate) is_peer: bool,
    /// Tells the temporary topics of parts apart.
    #[arg(skip)]
    pub(crate) topic_suffix: String,
    #[command(flatten)]
    pub(crate) overrides: Overrides,
}

/// A second cluster to compare with.
#[derive(Clone, Debug, Args)]
pub(crate) struct PeerOptions {
    /// Bootstrap brokers of a second cluster, which gets the same load
    #[arg(long, value_name = "HOST:PORT,...")]
    peer: Option<String>,
    /// Process IDs of that cluster's brokers
    #[arg(
        id = "peer_pid",
        long = "peer-pid",
        value_name = "PID,...",
        value_delimiter = ',',
        requires = "peer"
    )]
    pid: Vec<u32>,
    /// A name for that cluster in the results [default: its software]
    #[arg(
        id = "peer_label",
        long = "peer-label",
        value_name = "TEXT",
        requires = "peer"
    )]
    label: Option<String>,
    /// A file of Kafka client properties for that cluster [default: --command-config]
    #[arg(long = "peer-command-config", value_name = "FILE", requires = "peer")]
    properties: Option<PathBuf>,
}

impl PeerOptions {
    /// Returns the options of the first cluster, and those of the peer if there is one.
    pub(crate) fn clusters(&self, own: &LoadOptions) -> Vec<LoadOptions> {
        let peer = self.peer.as_ref().map(|peer| LoadOptions {
            broker: Some(peer.clone()),
            pid: self.pid.clone(),
            label: self.label.clone(),
            command_config: self
                .properties
                .clone()
                .or_else(|| own.command_config.clone()),
            is_peer: true,
            ..own.clone()
        });
        [own.clone()].into_iter().chain(peer).collect()
    }
}

/// The files that results are written to.
#[derive(Clone, Debug, Args)]
pub(crate) struct Outputs {
    /// Write the result as one line of JSON; without a file, or with -, to standard output
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    pub(crate) json: Option<PathBuf>,
    /// Write a CSV file with one row per second of a run, or one row per run if there are several
    #[arg(long, value_name = "FILE")]
    pub(crate) csv: Option<PathBuf>,
    /// Write a self-contained HTML page with charts
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Write a summary in Markdown; without a file, or with -, to standard output
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    pub(crate) markdown: Option<PathBuf>,
    /// Write the figures in the Bencher Metric Format, version 0
    #[arg(long, value_name = "FILE")]
    pub(crate) bencher: Option<PathBuf>,
    /// Write the same in version 1, which new Bencher projects expect
    #[arg(long, value_name = "FILE")]
    pub(crate) bencher_v1: Option<PathBuf>,
    /// Add the figures to a JSON history for Apache Otava
    #[arg(long, value_name = "FILE")]
    pub(crate) otava: Option<PathBuf>,
    /// The broker's commit, by which Otava names a change
    #[arg(long, value_name = "TEXT", requires = "otava")]
    pub(crate) commit: Option<String>,
}

impl Outputs {
    pub(crate) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        [
            &self.json,
            &self.csv,
            &self.html,
            &self.markdown,
            &self.bencher,
            &self.bencher_v1,
            &self.otava,
        ]
        .into_iter()
        .flatten()
    }
}

/// Options of `run`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RunWorkload {
    #[arg(value_name = "WORKLOAD", required = true, help = format!(
        "Built-in workloads ({}), TOML files, or OpenMessaging Benchmark YAML files",
        built_in_names()
    ))]
    pub(crate) workloads: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) peer: PeerOptions,
    #[command(flatten)]
    pub(crate) outputs: Outputs,
    /// Write per-second latencies as an HdrHistogram log
    #[arg(long, value_name = "FILE")]
    pub(crate) hlog: Option<PathBuf>,
    /// Run one share of the workload, such as 2/8, together with the other parts; `report` merges
    /// their JSON results and checks the thresholds
    #[arg(
        long,
        value_name = "NUMBER/COUNT",
        requires_all = ["run_id", "json"],
        conflicts_with_all = ["peer", "pid", "topic", "hlog", "bencher", "bencher_v1", "otava"]
    )]
    pub(crate) part: Option<Part>,
    /// A name that the parts of one run share, and that no other run has
    #[arg(long, value_name = "NAME", requires = "part")]
    pub(crate) run_id: Option<String>,
    #[command(flatten)]
    pub(crate) load: LoadOptions,
}

/// Options of `report`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Report {
    /// Files with one or more JSON results each
    #[arg(value_name = "FILE", required = true)]
    pub(crate) results: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) outputs: Outputs,
}

/// Options of `sweep`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Sweep {
    /// A workload, as for `run`; the sweep starts at its rate
    #[arg(value_name = "WORKLOAD")]
    pub(crate) workload: PathBuf,
    /// Rates to measure, separated by commas [default: double the rate until the broker falls
    /// behind]
    #[arg(long, value_name = "PER_SECOND,...", value_delimiter = ',')]
    pub(crate) rates: Vec<NonZeroU32>,
    #[command(flatten)]
    pub(crate) peer: PeerOptions,
    #[command(flatten)]
    pub(crate) outputs: Outputs,
    #[command(flatten)]
    pub(crate) load: LoadOptions,
}

/// Options of `max-rate`.
#[derive(Clone, Debug, Args)]
pub(crate) struct MaxRate {
    /// A workload, as for `run`; the search starts at its rate [default: single records of 100
    /// bytes]
    #[arg(value_name = "WORKLOAD")]
    pub(crate) workload: Option<PathBuf>,
    /// The target for p99 latency, measured from due time to acknowledgement, or with acks 0 to
    /// consumption
    #[arg(long, value_name = "TIME", default_value = "10ms")]
    pub(crate) p99: Time,
    #[command(flatten)]
    pub(crate) peer: PeerOptions,
    #[command(flatten)]
    pub(crate) outputs: Outputs,
    #[command(flatten)]
    pub(crate) load: LoadOptions,
}

/// Options of `versus`.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("peer", |it| it.required(true)))]
pub(crate) struct Versus {
    /// A workload, as for `run`
    #[arg(value_name = "WORKLOAD")]
    pub(crate) workload: PathBuf,
    #[command(flatten)]
    pub(crate) peer: PeerOptions,
    /// Pairs of runs, in the order A B B A; each run uses new topics
    #[arg(long, value_name = "COUNT", default_value = "10")]
    pub(crate) pairs: NonZeroUsize,
    /// The most runs that warm up each cluster; they end once its CPU time per record is flat,
    /// which needs --pid and --peer-pid
    #[arg(long, value_name = "COUNT", default_value = "10")]
    pub(crate) warm_up_runs: NonZeroUsize,
    #[command(flatten)]
    pub(crate) outputs: Outputs,
    #[command(flatten)]
    pub(crate) load: LoadOptions,
}

/// Options of `floor`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Floor {
    /// Measure the disk in this directory, which should be on the broker's file system
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    pub(crate) data: PathBuf,
    /// Also write the result to this file, for use with --floor; use - for standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
}
