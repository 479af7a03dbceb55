//! Options of `producer-perf` and `consumer-perf`. They have the same names as in Kafka 4.3's
//! `kafka-producer-perf-test` and `kafka-consumer-perf-test`.

use std::path::PathBuf;

use clap::Args;

use super::secrets::ClientProperty;
use crate::units::{Size, Time};
use crate::workload::Style;

/// Options of `producer-perf`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ProducerPerf {
    /// Produce to this topic, which is created with the broker's defaults if it does not exist
    #[arg(long)]
    pub(crate) topic: String,
    /// The number of records to produce
    #[arg(long, value_name = "NUM-RECORDS", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) num_records: u64,
    /// Leave this many of them out of a second summary, which describes the steady state
    #[arg(long, value_name = "WARMUP-RECORDS", default_value_t = 0)]
    pub(crate) warmup_records: u64,
    /// Record size in bytes, at least 8
    #[arg(long, value_name = "RECORD-SIZE")]
    pub(crate) record_size: Option<u32>,
    /// A file whose lines are sent unchanged as the values, instead of --record-size
    #[arg(long, value_name = "FILE", conflicts_with = "record_size")]
    pub(crate) payload_file: Option<PathBuf>,
    /// The text that separates the values in that file
    #[arg(long, value_name = "TEXT", default_value = "\\n")]
    pub(crate) payload_delimiter: String,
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
    pub(crate) producer_props: Vec<ClientProperty>,
    /// A file of producer properties
    #[arg(long = "producer.config", value_name = "FILE")]
    pub(crate) producer_config: Option<PathBuf>,
    #[arg(from_global)]
    pub(crate) command_config: Option<PathBuf>,
    /// The way in which the producer forms its requests
    #[arg(long, default_value = "simple")]
    pub(crate) style: Style,
    /// Print producer metrics at the end
    #[arg(long)]
    pub(crate) print_metrics: bool,
    /// Print a progress line at this interval, rounded up to whole seconds
    #[arg(long, value_name = "INTERVAL-MS", default_value_t = 5000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) reporting_interval: u64,
    /// Print the result as one line of JSON, as `run` does
    #[arg(long)]
    pub(crate) json: bool,
    /// Do not read the records back after the measurement
    #[arg(long)]
    pub(crate) no_read_back: bool,
    /// The run is invalid if more than 1 % of its requests are sent later than this [default: 1ms]
    #[arg(long, value_name = "TIME")]
    pub(crate) slip_max: Option<Time>,
    #[command(flatten)]
    pub(crate) unsupported: Unsupported,
}

/// Options of Kafka's tool that are not supported. They are parsed so that the error can name them.
#[derive(Clone, Debug, Args)]
pub(crate) struct Unsupported {
    #[arg(long, hide = true)]
    payload_monotonic: bool,
    #[arg(long, hide = true)]
    transactional_id: Option<String>,
    #[arg(long, hide = true)]
    transaction_duration_ms: Option<String>,
}

impl Unsupported {
    /// Returns the names of the unsupported options on the command line.
    pub(crate) fn given(&self) -> Vec<&'static str> {
        let given = [
            ("--payload-monotonic", self.payload_monotonic),
            ("--transactional-id", self.transactional_id.is_some()),
            (
                "--transaction-duration-ms",
                self.transaction_duration_ms.is_some(),
            ),
        ];
        let given = given.into_iter().filter(|(_, is_given)| *is_given);
        given.map(|(name, _)| name).collect()
    }
}

/// Options of `consumer-perf`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ConsumerPerf {
    /// Bootstrap brokers, separated by commas
    #[arg(long, alias = "broker-list", value_name = "HOST:PORT,...")]
    pub(crate) bootstrap_server: String,
    /// The topic to consume
    #[arg(long)]
    pub(crate) topic: String,
    /// The number of records to consume
    #[arg(long, visible_alias = "messages", value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) num_records: u64,
    /// The consumer group, whose committed offsets apply [default: a new one]
    #[arg(long)]
    pub(crate) group: Option<String>,
    /// Without committed offsets, start at the end of the topic instead of its beginning
    #[arg(long)]
    pub(crate) from_latest: bool,
    /// The most bytes that a fetch takes from one partition
    #[arg(long, value_name = "SIZE", default_value = "1MiB")]
    pub(crate) fetch_size: Size,
    /// Fail after this long without a record
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 10_000, value_parser = crate::units::millis::<u64>)]
    pub(crate) timeout: u64,
    /// Consumer properties, such as fetch.max.bytes and isolation.level
    #[arg(long, value_name = "NAME=VALUE", num_args = 1..)]
    pub(crate) command_property: Vec<ClientProperty>,
    /// A file of consumer properties
    #[arg(long = "consumer.config", value_name = "FILE")]
    pub(crate) consumer_config: Option<PathBuf>,
    #[arg(from_global)]
    pub(crate) command_config: Option<PathBuf>,
    /// Leave out the line that names the columns
    #[arg(long)]
    pub(crate) hide_header: bool,
    /// Print the result as one line of JSON
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) unsupported: UnsupportedForConsumers,
}

/// Like [`Unsupported`], for `consumer-perf`.
#[derive(Clone, Debug, Args)]
pub(crate) struct UnsupportedForConsumers {
    #[arg(long, hide = true)]
    include: Option<String>,
    #[arg(long, hide = true)]
    date_format: Option<String>,
    #[arg(long, hide = true)]
    socket_buffer_size: Option<String>,
    #[arg(long, hide = true)]
    show_detailed_stats: bool,
    #[arg(long, hide = true)]
    print_metrics: bool,
    /// Kafka's tool ignores this, and the next one without detailed statistics.
    #[arg(long = "threads", hide = true)]
    _threads: Option<String>,
    #[arg(long = "reporting-interval", hide = true)]
    _reporting_interval: Option<String>,
}

impl UnsupportedForConsumers {
    /// Returns the name of the first unsupported option on the command line.
    pub(crate) fn given(&self) -> Option<&'static str> {
        let given = [
            ("--include", self.include.is_some()),
            ("--date-format", self.date_format.is_some()),
            ("--socket-buffer-size", self.socket_buffer_size.is_some()),
            ("--show-detailed-stats", self.show_detailed_stats),
            ("--print-metrics", self.print_metrics),
        ];
        given.into_iter().find(|it| it.1).map(|it| it.0)
    }
}
