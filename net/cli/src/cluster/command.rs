//! The command: which action.

use client::blocking::Admin;
use controller::image::{LEVEL_FEATURE, LEVEL_NEWEST};
use serde_json::json;
use types::NodeId;

use super::{description, health, movement, quorum};
use crate::cli::answer::Answer;
use crate::cli::args::{Cluster, ClusterAction};
use crate::cli::connect::connect;
use crate::cli::failure::Failure;

/// The cluster has problems; the answer said which.
#[derive(Debug, thiserror::Error)]
#[error("the cluster is not healthy")]
struct Unhealthy;

/// Carries out one action.
pub(in crate::cli) fn run(command: &Cluster) -> Result<(), Failure> {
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
