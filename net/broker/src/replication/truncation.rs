//! Truncation of a follower's log. Records that may have been acknowledged are backed up first.

use bytes::Bytes;
use replica::Step;
use storage::{Error, Log};
use types::Offset;

use crate::remote::LastCopies;

/// The tier's input to the restart of a log.
pub(super) struct RestartPlan {
    /// The state to install, unless it is empty.
    pub(super) state: Bytes,
    /// The records below this offset need no copy, except for `last_copies`.
    pub(super) confirmed: Offset,
    pub(super) last_copies: LastCopies,
}

impl RestartPlan {
    pub(super) fn untiered() -> Self {
        Self {
            state: Bytes::new(),
            confirmed: Offset::ZERO,
            last_copies: LastCopies::default(),
        }
    }
}

/// Truncates or restarts a log as the follower state machine has decided.
pub(super) async fn execute(log: &Log, step: Step, plan: &RestartPlan) -> Result<(), Error> {
    let partition = log.id().partition;
    match step {
        Step::Append => Ok(()),
        Step::Truncate { to, keeps_copy } => {
            if keeps_copy {
                set_aside(log, to).await?;
            } else if log.damaged_segment().is_some() {
                return truncate_damaged(log, to).await;
            } else {
                tracing::info!(%partition, %to, "truncating records that were never committed");
            }
            log.truncate(to).await
        }
        Step::Restart { at, keeps_copy } => {
            plan.last_copies.set_aside(log).await?;
            if keeps_copy && plan.confirmed < log.positions().end {
                set_aside(log, plan.confirmed).await?;
            } else {
                tracing::info!(%partition, %at, "discarding the local log to fetch it again from the leader");
            }
            log.restart_with_state(at, &plan.state).await
        }
    }
}

async fn set_aside(log: &Log, from: Offset) -> Result<(), Error> {
    let directory = log.set_aside(from).await?;
    let (partition, directory) = (log.id().partition, directory.display());
    tracing::warn!(%partition, %from, %directory, "backed up records before truncating them: the leader lacks them, so they were never committed, unless an unclean election or a loss of metadata has occurred");
    Ok(())
}

/// Truncates a damaged log and keeps a backup. The replica may have accepted records with `acks=1`
/// for a long time, and lost leadership only because of the damage.
async fn truncate_damaged(log: &Log, from: Offset) -> Result<(), Error> {
    let directory = log.set_aside(from).await?;
    log.truncate(from).await?;
    let (partition, directory) = (log.id().partition, directory.display());
    tracing::warn!(%partition, %from, %directory, "backed up and truncated records of a damaged log: they were never committed");
    Ok(())
}

/// Backs up and removes everything from `from`, the start of a damaged range.
pub(super) async fn remove_damaged_end(log: &Log, from: Offset) -> Result<(), Error> {
    let directory = log.set_aside(from).await?;
    let (partition, directory) = (log.id().partition, directory.display());
    tracing::warn!(%partition, %from, %directory, "backed up the damaged end of a log before truncating it: it diverges from the leader's log");
    let start = log.positions().start;
    if from < start {
        log.truncate_fully_and_start_at(start).await
    } else {
        log.truncate(from).await
    }
}
