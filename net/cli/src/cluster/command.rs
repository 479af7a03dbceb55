//! Arguments and dispatch of `riverrun cluster`.

use clap::Subcommand;
use client::blocking::Admin;
use controller::image::{LEVEL_FEATURE, LEVEL_NEWEST};
use serde_json::json;
use types::NodeId;

use super::{description, health, movement, quorum};
use crate::args::Common;
use crate::connect::connect;
use crate::failure::Failure;
use crate::output::Report;

/// The health check found problems, which have already been printed.
#[derive(Debug, thiserror::Error)]
#[error("the cluster is not healthy")]
struct Unhealthy;

pub(crate) fn run(command: &Cluster) -> Result<(), Failure> {
    let mut cluster = connect(&command.common.bootstrap)?;
    let report = match command.action {
        ClusterAction::Describe => description::describe(&mut cluster)?,
        ClusterAction::Health => {
            let health = health::Health::of(&mut cluster)?;
            health.report().print(command.common.output)?;
            return if health.problems.is_empty() {
                Ok(())
            } else {
                Err(Unhealthy.into())
            };
        }
        ClusterAction::Quorum { add, remove } => {
            if let Some(node) = add {
                quorum::add_voter(&mut cluster, NodeId(node))?;
            }
            if let Some(node) = remove {
                quorum::remove_voter(&mut cluster, NodeId(node))?;
            }
            quorum::describe(&mut cluster)?
        }
        ClusterAction::Drain {
            broker,
            undo,
            no_wait,
        } => {
            let broker = NodeId(broker);
            if undo {
                movement::undo_drain(&mut cluster, broker)?
            } else {
                movement::drain(&mut cluster, broker, !no_wait)?
            }
        }
        ClusterAction::Remove { broker } => {
            Admin::new(&mut cluster).unregister_broker(NodeId(broker))?;
            let text = format!("removed broker {broker}\n");
            let json = json!({ "removed": broker });
            Report { text, json }
        }
        ClusterAction::Upgrade => {
            Admin::new(&mut cluster).upgrade_feature(LEVEL_FEATURE, LEVEL_NEWEST.cast_signed())?;
            let text = format!("{LEVEL_FEATURE} is {LEVEL_NEWEST}\n");
            let json = json!({ "feature": LEVEL_FEATURE, "level": LEVEL_NEWEST });
            Report { text, json }
        }
        ClusterAction::Rebalance { no_wait } => movement::rebalance(&mut cluster, !no_wait)?,
    };
    Ok(report.print(command.common.output)?)
}

/// Arguments of `riverrun cluster`.
#[derive(Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct Cluster {
    #[command(subcommand)]
    pub(crate) action: ClusterAction,
    #[command(flatten)]
    pub(crate) common: Common,
}

#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum ClusterAction {
    /// Show the brokers, controller, feature levels and log directories
    Describe,
    /// Check brokers, partitions and log directories; exit with 1 if there are problems
    Health,
    /// Show the controller quorum's leader, voters, observers and their lag
    Quorum {
        /// Add this node as a voter, even if it is not listed in quorum.voters
        #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..), conflicts_with = "remove")]
        add: Option<i32>,
        /// Remove this node from the voters; it does not have to be running
        #[arg(long, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
        remove: Option<i32>,
    },
    /// Move all replicas off a broker and stop assigning new ones to it, before decommissioning it
    Drain {
        /// The broker's node.id
        #[arg(value_parser = clap::value_parser!(i32).range(0..))]
        broker: i32,
        /// Allow new replicas on the broker again
        #[arg(long, conflicts_with = "no_wait")]
        undo: bool,
        /// Start the reassignments without waiting for them to finish
        #[arg(long)]
        no_wait: bool,
    },
    /// Unregister a stopped broker from the cluster
    Remove {
        /// The broker's node.id
        #[arg(value_parser = clap::value_parser!(i32).range(0..))]
        broker: i32,
    },
    /// Spread replicas and leaders evenly across brokers and racks
    Rebalance {
        /// Start the reassignments without waiting for them to finish
        #[arg(long)]
        no_wait: bool,
    },
    /// Raise the metadata level to this release's; releases that support only a lower one can then
    /// no longer run
    Upgrade,
}
