//! Truncation of a follower's log. Records that may have been acknowledged are backed up first.

use bytes::Bytes;
use record::Batches;
use replica::{Halted, Step};
use storage::{Durability, Error, FirstBatch, Log, ReadError, ReadLimits};
use types::{ByteCount, Offset};

use crate::remote::LastCopies;

/// The tier's input to the restart of a log.
pub(crate) struct RestartPlan {
    /// The state to install, unless it is empty.
    pub(crate) state: Bytes,
    /// The records below this offset need no copy, except for `last_copies`.
    pub(crate) confirmed: Offset,
    pub(crate) last_copies: LastCopies,
}

impl RestartPlan {
    pub(crate) fn untiered() -> Self {
        Self {
            state: Bytes::new(),
            confirmed: Offset::ZERO,
            last_copies: LastCopies::default(),
        }
    }
}

/// Returns `loss` if a power failure cannot explain it, because one of its batches was committed only
/// after a sync. The leader is then an older copy, and this replica must keep its records.
pub(crate) async fn synced_loss(
    log: &Log,
    loss: Option<Halted>,
) -> Result<Option<Halted>, ReadError> {
    let durability = log.config().durability;
    let Some(loss) = loss.filter(|_| durability != Durability::Os) else {
        return Ok(None);
    };
    let limits = ReadLimits {
        size_max: ByteCount::kib(256),
        until: loss.high_watermark,
        first_batch: FirstBatch::Whole,
    };
    let mut next = Some(loss.to.max(log.positions().start));
    while let Some(from) = next {
        let read = match log.read(from, limits).await {
            // The damage may hide a synced batch.
            Err(ReadError::Corrupt { .. }) => return Ok(Some(loss)),
            read => read?,
        };
        for chunk in read.chunks {
            let bytes = chunk.read().await.map_err(ReadError::Io)?;
            if !Batches::new(&bytes).all(|it| it.is_ok_and(|it| !durability.promises_sync(&it))) {
                return Ok(Some(loss));
            }
        }
        next = read.end.filter(|&end| end < limits.until);
        runtime::yield_if_due().await;
    }
    Ok(None)
}

/// Truncates or restarts a log as the follower state machine has decided.
pub(crate) async fn execute(log: &Log, step: Step, plan: &RestartPlan) -> Result<(), Error> {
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
    tracing::warn!(%partition, %from, %directory, "backed up records before truncating them: the leader lacks them, so they were never committed, unless an unclean election or a loss of metadata has occurred, or the topic has durability=os");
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
pub(crate) async fn remove_damaged_end(log: &Log, from: Offset) -> Result<(), Error> {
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

#[cfg(test)]
mod tests {
    use record::{BatchBuilder, Compression, NewRecord};
    use storage::{FirstSequence, LogConfig};
    use types::{LeaderEpoch, TimestampMs};

    use super::*;
    use crate::partition::Role;
    use crate::partition::tests::open;

    #[test]
    fn a_power_failure_explains_only_the_loss_of_unsynced_batches() {
        runtime::testing::on_sim("synced-loss", |path| async {
            let (_directory, _store, partition) = open(path).await;
            partition.set_role(Role::Leader(LeaderEpoch::ZERO));
            // Each batch needs a read of its own.
            let (timestamp, value) = (TimestampMs(1), vec![0; 150_000]);
            for key in ["ab", "ab", "other", "ab"] {
                let mut batch = BatchBuilder::new(Compression::None);
                let record = NewRecord {
                    timestamp,
                    key: Some(key.as_bytes()),
                    value: Some(&value),
                    headers: &[],
                };
                batch.push(&record).unwrap();
                let batch = batch.build().unwrap();
                let appended = partition.append(&batch, timestamp, FirstSequence::Any);
                appended.await.unwrap();
            }
            let (log, some) = (partition.log(), Durability::OsForKeys(*b"ab"));
            for (durability, lost, is_refused) in [
                (some, 0..2, false),
                (some, 0..3, true),
                (some, 2..4, true),
                (some, 3..4, false),
                (Durability::Os, 0..4, false),
            ] {
                log.set_config(LogConfig {
                    durability,
                    ..log.config()
                });
                let loss = Halted {
                    to: Offset::new(lost.start).unwrap(),
                    high_watermark: Offset::new(lost.end).unwrap(),
                };
                let found = synced_loss(log, Some(loss)).await.unwrap();
                assert_eq!(found, is_refused.then_some(loss));
            }
        });
    }
}
