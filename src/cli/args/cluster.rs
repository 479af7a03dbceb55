//! `riverrun cluster`

use clap::Subcommand;

use super::shared::{Bootstrap, OutputFormat};

/// `riverrun cluster`
#[derive(Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub struct Cluster {
    /// What to do.
    #[command(subcommand)]
    pub action: ClusterAction,
    /// How to reach the cluster.
    #[command(flatten)]
    pub bootstrap: Bootstrap,
    /// The output format
    #[arg(short, long, value_enum, default_value = "text", global = true)]
    pub output: OutputFormat,
}

/// What may be done with a cluster.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum ClusterAction {
    /// Show the brokers, the controller, the features and the log directories
    Describe,
    /// Check brokers, partitions and log directories; exit code 1 if something is wrong
    Health,
    /// Show the controller quorum: who leads, who votes, how far each has come
    Quorum {
        /// Let this node vote, whether quorum.voters lists it or not
        #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..), conflicts_with = "remove")]
        add: Option<i32>,
        /// Take the vote of this node, whether it runs or not
        #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
        remove: Option<i32>,
    },
    /// Move all partitions off a broker and place no new ones there, before it is taken out of service
    Drain {
        /// The broker's node.id
        #[arg(value_parser = clap::value_parser!(i32).range(0..))]
        broker: i32,
        /// Place new partitions on the broker again
        #[arg(long, conflicts_with = "no_wait")]
        undo: bool,
        /// Return as soon as the moves have begun
        #[arg(long)]
        no_wait: bool,
    },
    /// Remove a broker that does not run from the cluster
    Remove {
        /// The broker's node.id
        #[arg(value_parser = clap::value_parser!(i32).range(0..))]
        broker: i32,
    },
    /// Spread partitions and leaders evenly over the brokers and their racks
    Rebalance {
        /// Return as soon as the moves have begun
        #[arg(long)]
        no_wait: bool,
    },
    /// Finish an upgrade once all nodes run the new release; earlier releases cannot read the metadata afterwards
    Upgrade,
}
