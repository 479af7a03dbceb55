//! What a follower removes from its log. Whatever may have been acknowledged is copied first.

use replica::Step;
use storage::{Error, Log};
use types::Offset;

/// Cuts a log, or begins it anew, as its follower has decided.
pub(super) async fn execute(log: &Log, step: Step) -> Result<(), Error> {
    let partition = log.id().partition;
    match step {
        Step::Append => Ok(()),
        Step::Truncate { to, keeps_copy } => {
            if keeps_copy {
                set_aside(log, to).await?;
            } else if log.damaged_segment().is_some() {
                return truncate_damaged(log, to).await;
            } else {
                tracing::info!(%partition, %to, "records that were never committed are removed");
            }
            log.truncate(to).await
        }
        Step::Restart { at, keeps_copy } => {
            if keeps_copy {
                set_aside(log, Offset::ZERO).await?;
            } else {
                tracing::info!(%partition, %at, "a replica is copied anew");
            }
            log.truncate_fully_and_start_at(at).await
        }
    }
}

async fn set_aside(log: &Log, from: Offset) -> Result<(), Error> {
    let directory = log.set_aside(from).await?;
    let (partition, directory) = (log.id().partition, directory.display());
    tracing::warn!(%partition, %from, %directory, "records are removed, and kept in a copy: a replica without them was elected by order");
    Ok(())
}

/// Keeps a copy: the log may have taken records with acks=1 for long, and have lost its lead to the damage alone.
async fn truncate_damaged(log: &Log, from: Offset) -> Result<(), Error> {
    let directory = log.set_aside(from).await?;
    log.truncate(from).await?;
    let (partition, directory) = (log.id().partition, directory.display());
    tracing::warn!(%partition, %from, %directory, "records of a damaged log are removed, and kept in a copy: they were never committed");
    Ok(())
}

/// Removes everything from the start of some damage on.
pub(super) async fn remove_damaged_end(log: &Log, from: Offset) -> Result<(), Error> {
    let directory = log.set_aside(from).await?;
    let (partition, directory) = (log.id().partition, directory.display());
    tracing::warn!(%partition, %from, %directory, "a damaged end of a log is removed, and kept in a copy: it diverges from the leader's");
    let start = log.positions().start;
    if from < start {
        log.truncate_fully_and_start_at(start).await
    } else {
        log.truncate(from).await
    }
}
