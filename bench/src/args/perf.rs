//! Options of `producer-perf`. They have the same names as in `kafka-producer-perf-test`
//! (`ProducerPerformance` in Kafka 4.3).

use std::path::PathBuf;

use clap::Args;

/// Options of `producer-perf`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ProducerPerf {
    /// Produce to this topic, which is created with the broker's defaults if it does not exist
    #[arg(long)]
    pub(crate) topic: String,
    /// The number of records to produce
    #[arg(long, value_name = "NUM-RECORDS", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) num_records: u64,
    /// Record size in bytes, at least 8
    #[arg(long, value_name = "RECORD-SIZE")]
    pub(crate) record_size: Option<u32>,
    /// Records per second, or -1 for as many as possible
    #[arg(long, allow_negative_numbers = true)]
    pub(crate) throughput: f64,
    /// Bootstrap brokers, separated by commas
    #[arg(long, value_name = "HOST:PORT,...")]
    pub(crate) bootstrap_server: Option<String>,
    /// Producer properties, such as bootstrap.servers, acks, batch.size and linger.ms
    #[arg(
        long,
        alias = "command-property",
        value_name = "NAME=VALUE",
        num_args = 1..
    )]
    pub(crate) producer_props: Vec<String>,
    /// A file of producer properties
    #[arg(long = "producer.config", value_name = "FILE")]
    pub(crate) producer_config: Option<PathBuf>,
    #[arg(from_global)]
    pub(crate) command_config: Option<PathBuf>,
    /// Print producer metrics at the end
    #[arg(long)]
    pub(crate) print_metrics: bool,
    /// Print a progress line at this interval, rounded up to whole seconds
    #[arg(long, value_name = "INTERVAL-MS", default_value_t = 5000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) reporting_interval: u64,
    /// Do not read the records back after the measurement
    #[arg(long)]
    pub(crate) no_read_back: bool,
    #[command(flatten)]
    pub(crate) unsupported: Unsupported,
}

/// Options of Kafka's tool that are not supported. They are parsed so that the error can name them.
#[derive(Clone, Debug, Args)]
pub(crate) struct Unsupported {
    #[arg(long, hide = true)]
    payload_file: Option<String>,
    #[arg(long, hide = true)]
    payload_delimiter: Option<String>,
    #[arg(long, hide = true)]
    payload_monotonic: bool,
    #[arg(long, hide = true)]
    transactional_id: Option<String>,
    #[arg(long, hide = true)]
    transaction_duration_ms: Option<String>,
    #[arg(long, hide = true)]
    warmup_records: Option<String>,
}

impl Unsupported {
    /// Returns the names of the unsupported options on the command line.
    pub(crate) fn given(&self) -> Vec<&'static str> {
        let given = [
            ("--payload-file", self.payload_file.is_some()),
            ("--payload-delimiter", self.payload_delimiter.is_some()),
            ("--payload-monotonic", self.payload_monotonic),
            ("--transactional-id", self.transactional_id.is_some()),
            (
                "--transaction-duration-ms",
                self.transaction_duration_ms.is_some(),
            ),
            ("--warmup-records", self.warmup_records.is_some()),
        ];
        let given = given.into_iter().filter(|(_, is_given)| *is_given);
        given.map(|(name, _)| name).collect()
    }
}
