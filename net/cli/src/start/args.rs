//! `riverrun dev`, `serve` and `doctor`

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;

use super::shared::{Bootstrap, OutputFormat};
use crate::cli::duration;

/// `riverrun dev`
#[derive(Debug, clap::Args)]
pub struct Dev {
    /// The data directory [default: ./riverrun-data]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// The address on which clients connect; port 0 selects a free port [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// The address that serves metrics and health checks over HTTP
    #[arg(long, value_name = "HOST:PORT")]
    pub admin: Option<String>,
    /// The number of shards, one per core [default: all cores that this process may use]
    #[arg(long, value_name = "N")]
    pub cores: Option<u16>,
    /// Run a cluster of N nodes, each a process of its own, on the port of --listen and those after it;
    /// started again, it starts the nodes that do not run
    #[arg(
        long,
        value_name = "N",
        conflicts_with_all = ["admin", "ephemeral"],
        value_parser = clap::value_parser!(u16).range(2..=9)
    )]
    pub nodes: Option<u16>,
    /// Use a temporary data directory and delete it at the end
    #[arg(long, conflicts_with = "data")]
    pub ephemeral: bool,
    /// Set any other configuration key
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

/// `riverrun serve`
#[derive(Debug, clap::Args)]
pub struct Serve {
    /// The configuration file: TOML, or a server.properties of Kafka [default: none]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Set a configuration key; overrides the file and RIVERRUN_* variables
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

/// `riverrun recover-quorum`
#[derive(Debug, clap::Args)]
pub struct RecoverQuorum {
    /// The configuration of the node.
    #[command(flatten)]
    pub node: Serve,
    /// Confirm that the other voters are lost, with all metadata that only they had
    #[arg(long, required = true)]
    pub accept_data_loss: bool,
}

/// `riverrun top`
#[derive(Debug, clap::Args)]
pub struct Top {
    /// How to reach the cluster.
    #[command(flatten)]
    pub bootstrap: Bootstrap,
    /// How often to look
    #[arg(short, long, value_name = "TIME", default_value = "2s", value_parser = duration::parse)]
    pub interval: Duration,
    /// Print the first look and end
    #[arg(long)]
    pub once: bool,
}

/// `riverrun debug`
#[derive(Debug, Subcommand)]
pub enum Debug {
    /// Gather what helps to find a fault into one file: configuration, metrics, logs, limits, checks
    Bundle(Bundle),
}

/// `riverrun debug bundle`
#[derive(Debug, clap::Args)]
pub struct Bundle {
    /// The file to write [default: riverrun-debug-TIME.tar.gz]
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// The configuration file of the node on this machine
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The systemd unit whose log is included
    #[arg(long, value_name = "NAME", default_value = "riverrun")]
    pub unit: String,
    /// How to reach the cluster.
    #[command(flatten)]
    pub bootstrap: Bootstrap,
}

/// `riverrun doctor`
#[derive(Debug, clap::Args)]
pub struct Doctor {
    /// The configuration of a node to check, with its data directories and the other nodes of its cluster
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    pub config: Option<PathBuf>,
    /// The data directories to check, separated by commas
    #[arg(
        long,
        value_name = "DIR",
        value_delimiter = ',',
        default_value = "./riverrun-data"
    )]
    pub data: Vec<PathBuf>,
    /// The output format
    #[arg(short, long, value_enum, default_value = "text")]
    pub output: OutputFormat,
}
