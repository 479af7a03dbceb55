//! Checkpoints: the data in the oldest journal file is written to the segments and synced, so that
//! the file can be reused.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, TaskGroup};
use types::Monotonic;

use super::kept::{keep_oldest, release_unneeded};
use super::ring::{Journal, Upkeep};
use crate::error::Offline;
use crate::mutants::{self, Mutant};
use crate::segment::{self, Haste};
use crate::shared::Shared;
use crate::state::LogCore;

/// The number of logs that are written out and synced concurrently.
const CONCURRENCY: u64 = 8;

/// The interval at which the rounds are asked to leave an old file. They need a free one for that.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(10);

/// Checkpoints the oldest file whenever it is old or much of the ring is in use. Returns only when the store
/// goes offline.
///
/// A file that has records of a log that cannot be written out leaves the ring instead, and is kept
/// for the next start.
pub(crate) async fn run_checkpoints(
    shared: Rc<Shared>,
    journal: Rc<Journal>,
) -> Result<Infallible, Offline> {
    let mut kept = Vec::new();
    let mut requested_at = None;
    loop {
        let changed = journal.changed.changed();
        shared.check_online()?;
        if !kept.is_empty() {
            let released = Box::pin(release_unneeded(&shared, &journal, &mut kept)).await;
            released.map_err(|error| shared.fail("releasing a journal file", &error))?;
        }
        let began = runtime::now();
        let old_at = journal.old_at();
        let is_old = old_at.is_some_and(|it| it <= began);
        let Some((ordinal, logs)) = journal.due_for_checkpoint(is_old) else {
            let retry_at = requested_at.map(|it: Monotonic| it.after(UPKEEP_INTERVAL));
            // Keep running while the store is closing, because the last rounds may need a free file.
            match old_at.map(|it| it.max(retry_at.unwrap_or(it))) {
                Some(due) if due <= began => {
                    requested_at = Some(began);
                    journal.request(Upkeep::NextFile);
                    shared.queues.pending.wake();
                }
                Some(due) => drop(runtime::race(changed, runtime::sleep_until(due)).await),
                None => drop(changed.await),
            }
            continue;
        };
        let needs = |core: &Rc<LogCore>| needs_checkpoint(core, ordinal);
        let logs: Vec<_> = logs.into_iter().filter(needs).collect();
        checkpoint_logs(&shared, logs.clone()).await?;
        let failed: Vec<_> = logs
            .into_iter()
            .filter(has_failed_before_checkpoint)
            .collect();
        if !failed.is_empty() {
            let file = Box::pin(keep_oldest(&shared, &journal, &failed)).await;
            kept.push(file.map_err(|error| shared.fail("keeping a journal file", &error))?);
            continue;
        }
        journal.retire_oldest(ordinal);
        shared.set_ring_patience(journal.patience());
        let us = runtime::now().since(began).as_micros();
        shared.count(|counters| {
            counters.checkpoints += 1;
            let us = u64::try_from(us).unwrap_or(u64::MAX);
            counters.checkpoint_us_max = counters.checkpoint_us_max.max(us);
        });
    }
}

/// Writes out several logs concurrently and syncs their segments. Fails if the store goes offline.
pub(crate) async fn checkpoint_logs(
    shared: &Rc<Shared>,
    logs: Vec<Rc<LogCore>>,
) -> Result<(), Offline> {
    let slots = runtime::Semaphore::new(if shared.is_closing() {
        segment::CLOSING_CONCURRENCY
    } else {
        CONCURRENCY
    });
    let group_size = segment::group_size(shared);
    // Once all logs are written, the file system needs only one commit for all their syncs.
    for is_written in [false, true] {
        let tasks = TaskGroup::new();
        for (index, core) in logs.iter().map(Rc::clone).enumerate() {
            // The store may also begin to close during an ordinary checkpoint.
            if !is_written && index.is_multiple_of(group_size) && shared.is_closing() {
                let group = logs
                    .chunks(group_size)
                    .nth(index / group_size)
                    .unwrap_or_default();
                Box::pin(segment::create_segments(shared, group)).await?;
            }
            let permit = slots.acquire(1).await;
            let shared = Rc::clone(shared);
            tasks.spawn(Queue::Background, async move {
                let done = if !is_written {
                    write_durable(&shared, &core, Haste::Lazy).await
                } else if core.state.borrow().segments.has_unsynced() {
                    shared.lazily(0, sync_written(&shared, &core)).await
                } else {
                    sync_written(&shared, &core).await
                };
                if let Err(why) = done {
                    // A log that was removed needs no checkpoint, and a failure of the store is
                    // detected below.
                    tracing::debug!(log = %core.id, %why, "not checkpointed");
                }
                drop(permit);
            });
        }
        tasks.join_all().await;
    }
    shared.check_online()
}

/// Writes out one log and syncs its segments, so that its durable records no longer depend on the
/// journal.
pub(crate) async fn checkpoint_log(shared: &Rc<Shared>, core: &Rc<LogCore>) -> Result<(), Offline> {
    write_durable(shared, core, Haste::Now).await?;
    sync_written(shared, core).await
}

async fn write_durable(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    haste: Haste,
) -> Result<(), Offline> {
    // A truncation or compaction must be applied to the files before its journal frame is dropped.
    loop {
        let changed = shared.unblocked();
        core.check_online()?;
        if !core.state.borrow().has_unapplied_change {
            break;
        }
        changed.await;
    }
    // Records that become durable later are left to the next checkpoint.
    let until = core.state.borrow().offsets.durable();
    segment::write_out(shared, core, until, haste).await
}

async fn sync_written(shared: &Rc<Shared>, core: &Rc<LogCore>) -> Result<(), Offline> {
    if !mutants::is_on(Mutant::CheckpointWithoutSegmentSync) {
        segment::sync(shared, core).await?;
    }
    Ok(())
}

/// Returns whether a log has failed while some of its records exist only in the journal or the spool.
pub(crate) fn has_failed_before_checkpoint(core: &Rc<LogCore>) -> bool {
    let state = core.state.borrow();
    core.check_online() == Err(Offline::Failed)
        && (core.has_kept_frames.get()
            || state.has_unapplied_change
            || state.offsets.synced() < state.offsets.acknowledged())
}

/// Takes a closing store offline, because its last head would make the records of a failed log
/// obsolete.
pub(crate) fn fail_journal(shared: &Shared) -> Offline {
    let reason = "the journal holds records of a log whose files cannot be used";
    shared.take_offline(Offline::Failed, reason.to_owned())
}

/// Returns whether a log has frames in the given file that are not yet in synced segments. Also
/// drops the log's entries for files that it no longer needs.
fn needs_checkpoint(core: &Rc<LogCore>, ordinal: u64) -> bool {
    let mut state = core.state.borrow_mut();
    if state.has_unapplied_change || core.has_kept_frames.get() {
        return true;
    }
    let synced = state.offsets.synced();
    while let Some((first, end)) = state.journal_files.front().copied() {
        if first > ordinal {
            return false;
        }
        if end > synced {
            return true;
        }
        state.journal_files.pop_front();
    }
    false
}
