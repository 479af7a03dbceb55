//! The command: which action.

use clap::Subcommand;
use client::blocking::Admin;
use controller::image::{LEVEL_FEATURE, LEVEL_NEWEST};
use serde_json::json;
use types::NodeId;

use super::{description, health, movement, quorum};
use crate::args::{Bootstrap, OutputFormat};
use crate::connect::connect;
use crate::failure::Failure;
use crate::output::Answer;

/// The cluster has problems; the answer said which.
#[derive(Debug, thiserror::Error)]
#[error("the cluster is not healthy")]
struct Unhealthy;

/// Carries out one action.
pub(crate) fn run(command: &Cluster) -> Result<(), Failure> {
    let mut cluster = connect(&command.bootstrap)?;
    match command.action {
        ClusterAction::Describe => {
            let answer = description::describe(&mut cluster)?;
            Ok(answer.print(command.output)?)
        }
        ClusterAction::Health => {
            let health = health::Health::of(&mut cluster)?;
            health.answer().print(command.output)?;
            if health.problems.is_empty() {
                Ok(())
            } else {
                Err(Unhealthy.into())
            }
        }
        ClusterAction::Quorum { add, remove } => {
            if let Some(node) = add {
                quorum::add_voter(&mut cluster, NodeId(node))?;
            }
            if let Some(node) = remove {
                quorum::remove_voter(&mut cluster, NodeId(node))?;
            }
            let answer = quorum::describe(&mut cluster)?;
            Ok(answer.print(command.output)?)
        }
        ClusterAction::Drain {
            broker,
            undo,
            no_wait,
        } => {
            let broker = NodeId(broker);
            let answer = if undo {
                movement::undo_drain(&mut cluster, broker)?
            } else {
                movement::drain(&mut cluster, broker, !no_wait)?
            };
            Ok(answer.print(command.output)?)
        }
        ClusterAction::Remove { broker } => {
            Admin::new(&mut cluster).unregister_broker(NodeId(broker))?;
            let text = format!("removed broker {broker}\n");
            let json = json!({ "removed": broker });
            Ok(Answer { text, json }.print(command.output)?)
        }
        ClusterAction::Upgrade => {
            Admin::new(&mut cluster).upgrade_feature(LEVEL_FEATURE, LEVEL_NEWEST.cast_signed())?;
            let text = format!("{LEVEL_FEATURE} is {LEVEL_NEWEST}\n");
            let json = json!({ "feature": LEVEL_FEATURE, "level": LEVEL_NEWEST });
            Ok(Answer { text, json }.print(command.output)?)
        }
        ClusterAction::Rebalance { no_wait } => {
            let answer = movement::rebalance(&mut cluster, !no_wait)?;
            Ok(answer.print(command.output)?)
        }
    }
}

/// `riverrun cluster`
#[derive(Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct Cluster {
    /// What to do.
    #[command(subcommand)]
    pub(crate) action: ClusterAction,
    /// How to reach the cluster.
    #[command(flatten)]
    pub(crate) bootstrap: Bootstrap,
    /// The output format
    #[arg(short, long, value_enum, default_value = "text", global = true)]
    pub(crate) output: OutputFormat,
}

/// What may be done with a cluster.
#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum ClusterAction {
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
