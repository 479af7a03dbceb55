//! The work on the files of many logs when their store closes. Nothing else needs the disk by then,
//! so the logs go through each step together.

use std::io;
use std::rc::Rc;

use runtime::{Queue, Semaphore, TaskGroup};
use types::ByteCount;

use super::flush::{close_snapshot, flush_last_index};
use crate::disk::fs;
use crate::error::Offline;
use crate::mutants::{self, Mutant};
use crate::producers::LOG_PRODUCERS_MAX;
use crate::shared::Shared;
use crate::state::{LoadState, LogCore};

/// The number of logs that a closing store works on concurrently. They use the descriptors that its
/// clients have left.
pub(crate) const CLOSING_CONCURRENCY: u64 = 32;

const GROUP_SIZE_MAX: usize = 256;

/// Returns the number of logs for one call of [`create_segments`]. Their files should stay open until
/// they are written, even while a checkpoint works on another group.
pub(crate) fn group_size(shared: &Shared) -> usize {
    (shared.options.open_files_max / 2).clamp(1, GROUP_SIZE_MAX)
}

/// Durably creates the files that the write-outs of `logs` would create. Fails if the store goes
/// offline.
///
/// A write-out syncs two directories for a log's first segment, and the file system commits for each.
/// Here, one commit covers all logs. Those that are busy or meet an error are left to their write-outs.
pub(crate) async fn create_segments(
    shared: &Rc<Shared>,
    logs: &[Rc<LogCore>],
) -> Result<(), Offline> {
    // Other tasks take an existing directory or an open file for durable, so they must wait.
    let lock = |core: &Rc<LogCore>| Some((Rc::clone(core), core.locks.try_all_files()?));
    let lacking = logs.iter().filter(|core| lacks_segment(shared, core));
    let (logs, _permits): (Vec<_>, Vec<_>) = lacking.filter_map(lock).unzip();
    if logs.len() < 2 || shared.space.is_full() {
        return Ok(());
    }
    for_each_log(shared, &logs, async |shared, core| {
        let segment = core.state.borrow().written_at.segment;
        let create = (shared.files).create_unsynced(&shared.layout, &core.id, segment);
        if let Err(error) = shared.writes.in_background(create).await {
            tracing::debug!(log = %core.id, %error, "a segment was not created with its group");
        }
    })
    .await;
    if !mutants::is_on(Mutant::GroupDirectoriesNotSynced) {
        let parent = shared.layout.logs();
        let sync = async || fs::sync_if_there(&parent).await;
        let sync = shared.space.try_with_reserve(sync);
        let synced = shared.writes.in_background(sync).await;
        synced.map_err(|error| shared.fail("directory sync", &error))?;
    }
    if !mutants::is_on(Mutant::DirectoryNotSynced) {
        for_each_log(shared, &logs, sync_directory).await;
    }
    shared.check_online()
}

/// Returns whether a log's next write begins a segment that is not open.
fn lacks_segment(shared: &Shared, core: &LogCore) -> bool {
    let state = core.state.borrow();
    let at = state.written_at;
    let next = state.tail.from(state.offsets.written()).next();
    core.check_online().is_ok()
        && !state.has_unapplied_change
        && at.position == 0
        && next.is_some_and(|it| it.at() == at && it.next <= state.offsets.durable())
        && shared.files.peek(core.id.incarnation, at.segment).is_none()
}

async fn sync_directory(shared: &Shared, core: &LogCore) {
    let segment = core.state.borrow().written_at.segment;
    if shared.files.peek(core.id.incarnation, segment).is_none() {
        return; // The write-out opens the file, and syncs the directory.
    }
    let directory = shared.layout.log(&core.id);
    let sync = runtime::sync_dir(&directory);
    if let Err(error) = shared.writes.in_background(sync).await {
        shared.files.evict(core.id.incarnation, Some(segment));
        if error.kind() != io::ErrorKind::NotFound && !runtime::is_disk_full(&error) {
            shared.fail_log(core, "opening a segment", &error);
        }
    }
}

/// Writes the last index entries and snapshots of logs that are written out. Fails if the store goes
/// offline.
pub(crate) async fn close_logs(shared: &Rc<Shared>, logs: &[Rc<LogCore>]) -> Result<(), Offline> {
    // The snapshots in memory are together no larger than that of one log may be.
    let producers = Rc::new(Semaphore::new(ByteCount::from(LOG_PRODUCERS_MAX).0));
    for_each_log(shared, logs, async move |shared, core| {
        let count = ByteCount::from(core.state.borrow().producers.count()).0;
        let _memory = (producers.acquire(count.clamp(1, producers.capacity()))).await;
        if let Err(why) = close_log(shared, core).await {
            // The log was removed, or the failure of the store is detected below.
            tracing::debug!(log = %core.id, %why, "not closed");
        }
    })
    .await;
    shared.check_online()
}

async fn close_log(shared: &Shared, core: &LogCore) -> Result<(), Offline> {
    // The log's last write-out may still be writing index entries.
    let _io = core.locks.io().await;
    core.check_online()?;
    if core.state.borrow().load_state == LoadState::Loaded {
        flush_last_index(shared, core).await?;
    }
    close_snapshot(shared, core).await
}

async fn for_each_log(
    shared: &Rc<Shared>,
    logs: &[Rc<LogCore>],
    work: impl AsyncFn(&Shared, &LogCore) + 'static,
) {
    let work = Rc::new(work);
    let slots = Semaphore::new(CLOSING_CONCURRENCY);
    let tasks = TaskGroup::new();
    for core in logs.iter().map(Rc::clone) {
        let permit = slots.acquire(1).await;
        let shared = Rc::clone(shared);
        let work = Rc::clone(&work);
        tasks.spawn(Queue::Background, async move {
            work(&shared, &core).await;
            drop(permit);
        });
    }
    tasks.join_all().await;
}
