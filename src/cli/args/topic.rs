//! `riverrun topic`

use clap::Subcommand;

use super::shared::{Bootstrap, OutputFormat, Setting};

/// `riverrun topic`
#[derive(Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub struct Topic {
    /// What to do with which topic.
    #[command(subcommand)]
    pub action: TopicAction,
    /// How to reach the cluster.
    #[command(flatten)]
    pub bootstrap: Bootstrap,
    /// The output format
    #[arg(short, long, value_enum, default_value = "text", global = true)]
    pub output: OutputFormat,
}

/// What may be done with topics.
#[derive(Debug, Subcommand)]
pub enum TopicAction {
    /// Create a topic
    Create {
        /// Its name
        name: String,
        /// The number of partitions [default: set by the broker]
        #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// The number of replicas of each partition [default: set by the broker]
        #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
        replication: Option<i16>,
        /// A topic configuration; can be repeated
        #[arg(short, long = "config", value_name = "KEY=VALUE")]
        configs: Vec<Setting>,
    },
    /// List the topics
    List,
    /// Show a topic's partitions, offsets and configuration
    Describe {
        /// Its name
        name: String,
    },
    /// Change a topic's configuration or partition count
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Alter {
        /// Its name
        name: String,
        /// A topic configuration to set; can be repeated
        #[arg(short, long = "config", value_name = "KEY=VALUE", group = "change")]
        configs: Vec<Setting>,
        /// A topic configuration to reset to its default; can be repeated
        #[arg(short, long = "unset", value_name = "KEY", group = "change")]
        unset: Vec<String>,
        /// The new number of partitions, larger than the current one
        #[arg(
            short,
            long,
            value_name = "N",
            group = "change",
            value_parser = clap::value_parser!(i32).range(1..)
        )]
        partitions: Option<i32>,
    },
    /// Move a topic's partitions to other brokers, or change the number of their replicas
    #[command(group = clap::ArgGroup::new("target").required(true).multiple(true))]
    Reassign {
        /// Its name
        name: String,
        /// The brokers that shall have its partitions, separated by commas
        #[arg(
            long,
            value_name = "ID,...",
            group = "target",
            value_delimiter = ',',
            value_parser = clap::value_parser!(i32).range(0..)
        )]
        brokers: Vec<i32>,
        /// The new number of replicas of each partition
        #[arg(
            short,
            long,
            value_name = "N",
            group = "target",
            value_parser = clap::value_parser!(u16).range(1..)
        )]
        replication: Option<u16>,
        /// Give up the moves that are under way
        #[arg(long, group = "target", conflicts_with_all = ["brokers", "replication"])]
        cancel: bool,
        /// Return as soon as the moves have begun
        #[arg(long)]
        no_wait: bool,
    },
    /// Elect leaders for partitions that have none, from replicas that may lack committed records, and give up
    /// damaged or missing records that no replica has
    Recover {
        /// Its name
        name: String,
        /// Confirm that records may be lost for good
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
    /// Delete a topic and its records
    Delete {
        /// Its name
        name: String,
    },
}
