//! The subcommands.

use clap::{Parser, Subcommand};

use super::cluster::Cluster;
use super::config::Config;
use super::generate::Generate;
use super::group::Group;
use super::node::{Debug, Dev, Doctor, RecoverQuorum, Serve, Top};
use super::quota::Quota;
use super::records::{Consume, Produce};
use super::topic::Topic;

/// A Kafka-compatible log broker on io_uring: acknowledged means on disk.
#[derive(Debug, Parser)]
#[command(
    name = "riverrun",
    version,
    about,
    arg_required_else_help = true,
    max_term_width = 100,
    after_help = "Get started:\n  \
        riverrun dev                          run a broker here\n  \
        echo hello | riverrun produce demo    write a record\n  \
        riverrun consume demo                 read it"
)]
pub struct Args {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run one node for development: no format step, no configuration file
    Dev(Dev),
    /// Run a node from a configuration file
    Serve(Serve),
    /// Let a stopped node go on as the only voter of the controller quorum, if a majority is lost for good
    RecoverQuorum(RecoverQuorum),
    /// Create, list, describe, alter and delete topics of any Kafka broker
    Topic(Topic),
    /// List, describe, set and unset quotas of clients of any Kafka broker
    Quota(Quota),
    /// Write lines or JSON to a topic of any Kafka broker
    Produce(Produce),
    /// Read a topic of any Kafka broker as lines or JSON
    Consume(Consume),
    /// List, describe, reset and delete groups of any Kafka broker, and show their lag
    Group(Group),
    /// Show and change configurations of any Kafka broker, explain those of riverrun
    #[command(subcommand)]
    Config(Config),
    /// Describe the cluster of any Kafka broker, and check its health
    Cluster(Cluster),
    /// Show what the nodes of a riverrun cluster do, live
    Top(Top),
    /// Check whether this machine can run a node, and measure its disk and loopback
    Doctor(Doctor),
    /// Help to find a fault
    #[command(subcommand)]
    Debug(Debug),
    /// Print the version
    #[command(hide = true)]
    Version,
    /// Write what packages of riverrun contain besides the program
    #[command(subcommand, hide = true)]
    Generate(Generate),
}
