//! The description of a cluster and its load, which is the command line of `cargo sim model`.

use std::time::Duration;

use clap::{ArgAction, Args, Parser, ValueEnum, value_parser};
use types::limits::SHARDS_MAX;

use super::disk::DiskOptions;
use super::link::LinkOptions;

const NODES_MAX: u16 = 64;

/// Predict the latency, throughput and work of a cluster, without CPU time or cache misses
#[derive(Clone, Debug, PartialEq, Eq, Parser)]
#[command(args_override_self = true)]
pub(crate) struct Options {
    /// The number of nodes [default: one for each number in --shards]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: Option<u16>,
    /// The shards of every node, or of each one, as in 8,8,7
    #[arg(long, value_name = "N,...", default_value = "2", value_delimiter = ',')]
    #[arg(value_parser = value_parser!(u16).range(1..=i64::from(SHARDS_MAX)))]
    #[arg(action = ArgAction::Set)]
    shards: Vec<u16>,
    /// A setting of every node, which may also be a default for topics
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(super) settings: Vec<String>,
    /// The virtual time under load before the measurement
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = seconds)]
    pub(super) warm_up: Duration,
    /// The virtual time of the measurement
    #[arg(long, default_value = "3", value_parser = seconds)]
    pub(super) seconds: Duration,
    /// Afterwards, kill node 1 under load and measure its start
    #[arg(long)]
    pub(super) kill: bool,
    /// During the measurement, copy a partition of this size to a new replica
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u16).range(1..))]
    pub(super) rebuild_mib: Option<u16>,
    /// Determines the arrivals, the disks' jitter and the order of tasks
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) seed: u64,
    /// Print only the highest value of any node, and no shards
    #[arg(long)]
    pub(super) brief: bool,
    /// Print the figures as a JSON object
    #[arg(long, conflicts_with = "brief")]
    pub(super) json: bool,
    #[command(flatten, next_help_heading = "Load")]
    pub(super) load: Load,
    #[command(flatten, next_help_heading = "Disk of each node")]
    pub(super) disk: DiskOptions,
    #[command(flatten, next_help_heading = "Network")]
    pub(super) link: LinkOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Args)]
pub(super) struct Load {
    /// What the clients send
    #[arg(long = "load", value_enum, default_value = "singles")]
    pub(super) shape: Shape,
    /// The records, commits or transactions per second of all clients, which arrive at random times
    #[arg(long, value_name = "N|max", default_value = "2000", value_parser = rate)]
    pub(super) rate: Rate,
    /// The producers, groups or transactional IDs [default: 64, or 4 for openmessaging]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=10_000))]
    clients: Option<u16>,
    /// The partitions of the topic [default: 64, or 100 for openmessaging]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=10_000))]
    partitions: Option<u16>,
    /// The replication factor of the topic [default: 3, or the number of nodes if that is lower]
    #[arg(long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    pub(super) replicas: Option<i16>,
    /// The bytes of a record's value [default: 100, or 1024 for openmessaging]
    #[arg(long, value_name = "BYTES", value_parser = value_parser!(u32).range(8..=1 << 24))]
    record_size: Option<u32>,
    /// The most Produce requests in flight on a connection [default: 64, or 5 for openmessaging]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    in_flight: Option<u16>,
    /// For openmessaging, send each record to a random partition instead of filling one batch
    #[arg(long)]
    pub(super) keyed: bool,
    /// For openmessaging, the producer's batch.size
    #[arg(long, value_name = "BYTES", default_value_t = 131_072)]
    pub(super) batch_size: usize,
    /// For openmessaging, the producer's linger.ms
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(super) linger_ms: u16,
    /// For transactions, the partitions to which each one writes a record
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = value_parser!(u16).range(1..))]
    pub(super) transaction_partitions: u16,
    /// The consumers, which divide the partitions among them
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[arg(value_parser = value_parser!(u16).range(0..=10_000))]
    pub(super) consumers: u16,
    /// Make the consumers members of a share group
    #[arg(long, requires = "consumers")]
    pub(super) share_group: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Shape {
    /// One record per request, from producers that divide the partitions among them
    Singles,
    /// Requests with a batch for each of many partitions, as Java's idempotent producer sends them
    Openmessaging,
    /// Offset commits of one partition, one at a time for each group
    Commits,
    /// Transactions, one at a time for each producer
    Transactions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rate {
    PerSecond(u32),
    /// A closed loop.
    Max,
}

impl Options {
    /// Returns the shards of each node.
    pub(super) fn shards(&self) -> Vec<u16> {
        match (self.nodes, &self.shards[..]) {
            (Some(nodes), &[shards]) => vec![shards; nodes.into()],
            _ => self.shards.clone(),
        }
    }

    /// Checks the rules that involve several options.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let nodes = self.shards().len();
        let replicas = usize::from(self.load.replicas.unwrap_or(1).unsigned_abs());
        if nodes > usize::from(NODES_MAX) || self.nodes.is_some_and(|it| usize::from(it) != nodes) {
            Err("--shards needs one number, or one for each of at most 64 nodes")
        } else if replicas > nodes {
            Err("--replicas exceeds the number of nodes")
        } else if self.rebuild_mib.is_some()
            && (nodes < 2 || self.load.shape == Shape::Transactions)
        {
            Err("--rebuild-mib needs two nodes, and a load other than transactions")
        } else if self.seconds.is_zero() {
            Err("--seconds must be above 0")
        } else if self.load.shape == Shape::Commits && self.load.consumers > 0 {
            Err("--load commits has no records for --consumers")
        } else if self.load.keyed && self.load.shape != Shape::Openmessaging {
            Err("--keyed needs --load openmessaging")
        } else {
            Ok(())
        }
    }
}

impl Load {
    pub(super) fn is_batched(&self) -> bool {
        self.shape == Shape::Openmessaging
    }

    pub(super) fn clients(&self) -> u16 {
        let default = if self.is_batched() { 4 } else { 64 };
        self.clients.unwrap_or(default)
    }

    pub(super) fn partitions(&self) -> u16 {
        let default = if self.is_batched() { 100 } else { 64 };
        self.partitions.unwrap_or(default)
    }

    pub(super) fn record_size(&self) -> usize {
        let default = if self.is_batched() { 1024 } else { 100 };
        self.record_size.unwrap_or(default) as usize
    }

    pub(super) fn in_flight(&self) -> usize {
        let default = if self.is_batched() { 5 } else { 64 };
        self.in_flight.unwrap_or(default).into()
    }

    /// Returns the records in each unit of the rate.
    pub(super) fn records(&self) -> u16 {
        match self.shape {
            Shape::Singles | Shape::Openmessaging => 1,
            Shape::Commits => 0,
            Shape::Transactions => self.transaction_partitions.min(self.partitions()),
        }
    }
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse::<f64>().ok();
    let seconds = seconds.filter(|it| (0.0..=3_600.0).contains(it));
    (seconds.map(Duration::from_secs_f64)).ok_or("expected 0 to 3600 seconds")
}

fn rate(text: &str) -> Result<Rate, &'static str> {
    match text.parse() {
        Ok(rate @ 1..) => Ok(Rate::PerSecond(rate)),
        _ if text == "max" => Ok(Rate::Max),
        _ => Err("expected a positive whole number or max"),
    }
}
