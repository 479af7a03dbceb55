//! The [`Log`] handle, with its accessors and wait functions.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use runtime::Watch;
use types::{ByteCount, CollectMap, LeaderEpoch, Offset};

use super::load::load;
use crate::config::LogConfig;
use crate::disk::fs;
use crate::error::{Error, Offline, ReadError};
use crate::faults::{FaultKind, LogFault};
use crate::format::Entry;
use crate::log_id::LogId;
use crate::producers::ActiveProducer;
use crate::segment::load_roll_base;
use crate::shared::{Shared, health};
use crate::state::{
    Appends, EpochEnd, LoadState, LogCore, LogState, Memory, Observer, Positions, Progress,
    Watermark,
};

/// One incarnation of a partition's log, owned by its shard.
///
/// Appends are synchronous, and their offsets are fixed when they return. All other operations may
/// wait for the disk. Any future may be dropped, and recovery completes or undoes the interrupted
/// operation.
pub struct Log {
    pub(crate) core: Rc<LogCore>,
    pub(crate) shared: Rc<Shared>,
    /// The offset at which [`Log::verify`] last had an I/O error, until it has read that offset.
    pub(super) unverified: Cell<Option<Offset>>,
    /// See [`Log::mark_as_transaction_log`].
    pub(super) ends_transactions: Cell<bool>,
    /// The segment and position of the last damage that a repair has not found again.
    pub(crate) dismissed: Cell<Option<(Offset, u64)>>,
    /// See [`Log::set_repairs_uncommitted`].
    pub(crate) repairs_uncommitted: Cell<bool>,
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log")
            .field("id", &self.core.id)
            .field("positions", &self.positions())
            .finish_non_exhaustive()
    }
}

impl Log {
    pub(crate) fn new(core: Rc<LogCore>, shared: Rc<Shared>) -> Self {
        Self {
            core,
            shared,
            unverified: Cell::new(None),
            ends_transactions: Cell::new(false),
            dismissed: Cell::new(None),
            repairs_uncommitted: Cell::new(false),
        }
    }

    pub fn id(&self) -> LogId {
        self.core.id
    }

    /// Returns the data directory that contains the log.
    pub fn directory(&self) -> &Path {
        self.shared.layout.path()
    }

    /// Fails if the log is offline. The positions of an offline log are meaningless, because it may
    /// never have been read.
    pub fn check_online(&self) -> Result<(), Offline> {
        self.core.check_online()
    }

    /// Returns how long the writes in the log's data directory have made no progress.
    pub fn write_stall(&self) -> Duration {
        let since = self.shared.waiting_since();
        since.map_or(Duration::ZERO, |since| runtime::coarse_now().since(since))
    }

    /// Returns whether the log's store refuses ordinary appends for lack of space.
    pub fn is_disk_full(&self) -> bool {
        self.shared.space.is_full()
    }

    /// Lets the log of a transaction coordinator accept batches on a full disk, from the part of the
    /// reserve that is kept for markers.
    pub fn mark_as_transaction_log(&self) {
        self.ends_transactions.set(true);
    }

    /// Checks that this process may use the log's files, and takes the log offline if not.
    ///
    /// The first append and the first read do this too.
    pub async fn check_access(&self) -> Result<(), Offline> {
        health::check_access(&self.shared, &self.core).await
    }

    /// Returns the log's current fault, if it has one.
    pub fn fault(&self) -> Option<LogFault> {
        let of_log = health::current_fault(&self.core);
        of_log.or_else(|| match self.check_online() {
            Err(Offline::Failed) => Some(match self.shared.offline_reason() {
                Some(reason) => LogFault {
                    kind: FaultKind::Directory,
                    text: format!(
                        "data directory {} is offline: {reason}",
                        self.directory().display()
                    )
                    .into(),
                },
                None => LogFault {
                    kind: FaultKind::Failed,
                    text: "the log is offline".into(),
                },
            }),
            _ => None,
        })
    }

    /// If the last records are known to be missing or damaged, returns the offset from which they
    /// are, and the epoch of the record before it. Without such a record, the offset is zero.
    pub fn lost_suffix(&self) -> Option<(Offset, Option<LeaderEpoch>)> {
        let state = self.core.state.borrow();
        let (start, end) = (state.offsets.start(), state.offsets.end());
        let missing = state.segments.missing_from(start);
        let mut lost: Vec<_> = missing.map(|(base, it)| base..it.next).collect();
        lost.extend(state.open_holes().map(|it| it.first..it.next));
        lost.sort_by_key(|it| it.end);
        let mut from = end;
        while let Some(range) = lost.pop_if(|it| it.end >= from) {
            from = from.min(range.start);
        }
        let held = if from > start { from } else { Offset::ZERO };
        (from < end).then(|| (held, state.epochs.of_last_record(held)))
    }

    /// Records a read error as the log's fault, and returns it.
    pub(crate) fn record_error(&self, error: ReadError) -> ReadError {
        health::record_read_error(&self.shared, &self.core, &error);
        self.blame_removal(error)
    }

    /// Replaces the error of a read if the log was removed meanwhile, together with its files.
    pub(super) fn blame_removal(&self, error: ReadError) -> ReadError {
        match self.core.check_online() {
            Err(Offline::Removed) => Offline::Removed.into(),
            _ => error,
        }
    }

    pub fn config(&self) -> LogConfig {
        self.core.state.borrow().config
    }

    /// Changes the settings, with effect from the next operation.
    pub fn set_config(&self, config: LogConfig) {
        let old = std::mem::replace(&mut self.core.state.borrow_mut().config, config);
        if config.retention_age != old.retention_age {
            self.core.state.borrow_mut().append_times.close();
        }
        if (config.durability, config.window) != (old.durability, old.window) {
            // The batches in flight keep the guarantee under which they were appended.
            let end = self.positions().end;
            self.core.state.borrow_mut().must_sync_to = end;
            self.shared.queues.hurry(&self.core);
        }
    }

    /// Records whether the replica may lack committed records, which is assumed until this call.
    pub fn set_catching_up(&self, is_catching_up: bool) {
        let state = &mut *self.core.state.borrow_mut();
        (state.is_catching_up, state.skips_cache) = (is_catching_up, is_catching_up);
    }

    /// See [`crate::LogEnd::was_unsynced`].
    pub fn was_unsynced(&self) -> bool {
        self.core.state.borrow().staged_end.was_unsynced
    }

    /// Returns the log's current offsets.
    pub fn positions(&self) -> Positions {
        self.core.state.borrow().positions()
    }

    /// Returns a watch that changes when the log's offsets move or the log goes offline.
    pub fn progress(&self) -> &Watch<Progress> {
        &self.core.progress
    }

    /// Replaces the log's observer.
    pub fn set_observer(&self, observer: Rc<dyn Observer>) {
        self.core.observer.replace(Some(observer));
    }

    /// Waits until all records below `offset` are durable. Those that the spool holds back set out at once.
    ///
    /// Fails if the log goes offline first, in which case the records may or may not be on disk.
    pub async fn durable_to(&self, offset: Offset) -> Result<(), Offline> {
        if self.core.state.borrow().due_to < offset {
            self.shared.queues.hurry(&self.core);
        }
        let reached = |progress: &Progress| progress.durable >= offset;
        self.core.wait(reached).await
    }

    /// Waits until all records below `offset` can be acknowledged under the log's
    /// [`Durability`](crate::Durability).
    ///
    /// Fails if the log goes offline first, in which case the records may or may not be on disk.
    pub async fn acknowledged_to(&self, offset: Offset) -> Result<(), Offline> {
        let reached = |progress: &Progress| progress.acknowledged >= offset;
        self.core.wait(reached).await
    }

    /// Waits until the high watermark reaches `offset`.
    ///
    /// Fails if the log goes offline first, in which case the records may or may not be committed.
    pub async fn committed_to(&self, offset: Offset) -> Result<(), Offline> {
        let reached = |progress: &Progress| progress.high_watermark >= offset;
        self.core.wait(reached).await
    }

    /// Waits until an append that failed as busy can be retried. Fails if the log is offline.
    pub async fn until_writable(&self) -> Result<(), Offline> {
        loop {
            let changed = self.shared.unblocked();
            health::check_access(&self.shared, &self.core).await?;
            if self.core.state.borrow().needs_roll_base() {
                load_roll_base(&self.shared, &self.core).await;
                // Return without loading, because not every append needs it. The retry fails as
                // busy again if it does.
                return Ok(());
            }
            if self.core.state.borrow().needs_load() {
                match load(&self.shared, &self.core).await {
                    Ok(()) => {}
                    Err(ReadError::Offline(why)) => return Err(why),
                    Err(error) => {
                        // Without its producer state the log cannot detect duplicates, so this
                        // append fails. The log stays online, because its journaled records must
                        // still reach the segments.
                        self.record_error(error);
                        self.core.check_online()?;
                        return Err(Offline::Failed);
                    }
                }
            }
            if self.is_writable() {
                return Ok(());
            }
            if self.lacks_common_memory() {
                runtime::race(self.until_memory_turn(), self.core.wait(|_| false)).await;
            } else {
                changed.await;
            }
        }
    }

    fn lacks_common_memory(&self) -> bool {
        let state = self.core.state.borrow();
        state.wanted_memory == Memory::Common
            && !self.shared.tails.has_wanted_memory(&state)
            && !self.shared.space.is_full()
    }

    async fn until_memory_turn(&self) {
        let shared = &self.shared;
        let freed = async {
            while !shared.tails.has_memory() && !shared.space.is_full() {
                shared.unblocked().await;
            }
        };
        shared.tails.in_turn(freed).await;
        self.core.state.borrow_mut().has_memory_turn = true;
    }

    /// Loads the log, unless it is already loaded.
    pub(super) async fn load(&self) -> Result<(), ReadError> {
        let loaded = load(&self.shared, &self.core).await;
        loaded.map_err(|error| self.record_error(error))
    }

    fn is_writable(&self) -> bool {
        let state = &mut *self.core.state.borrow_mut();
        if self.shared.space.is_full() {
            // The retry is accepted or refused without regard to memory.
            return state.appends == Appends::Open;
        }
        let can_append = self.shared.space.growing_since().is_none()
            && self.shared.tails.has_wanted_memory(state)
            && (!state.direct.needs_memory || self.shared.has_direct_memory())
            && state.appends == Appends::Open;
        if can_append {
            state.direct.needs_memory = false;
        }
        can_append
    }

    /// Returns the latest leader epoch: that of the last record, or a later one that started at the
    /// log end offset.
    pub fn latest_epoch(&self) -> LeaderEpoch {
        self.core.state.borrow().epochs.latest().0
    }

    /// Returns the start offset of the latest leader epoch.
    pub fn latest_epoch_start(&self) -> Offset {
        self.core.state.borrow().epochs.latest().1
    }

    /// Returns the leader epoch of the last record, which is used to detect divergence from the
    /// leader, or `None` if the log is empty.
    ///
    /// Fails if the log has to be loaded for this and cannot be.
    pub async fn last_record_epoch(&self) -> Result<Option<LeaderEpoch>, ReadError> {
        let is_latest = {
            let state = self.core.state.borrow();
            state.epochs.latest().1 < state.offsets.end()
        };
        if !is_latest {
            self.load().await?;
        }
        let state = self.core.state.borrow();
        Ok(state.epochs.of_last_record(state.offsets.end()))
    }

    /// Takes the log offline ahead of [`crate::ShardStore::remove_log`], which has the same
    /// precondition. Operations in progress may be abandoned.
    pub fn mark_removed(&self) {
        self.core.take_offline(Offline::Removed);
    }

    /// Returns the offset below which compaction may have removed tombstones.
    ///
    /// A follower whose log ends below the leader's value, and that has not recorded that value
    /// ([`Log::set_tombstones_removed`]), has missed deletions and must reset its log.
    ///
    /// The value rises only when reads start to return the compacted records. A follower that
    /// received it earlier would mistake uncompacted records for compacted ones.
    pub fn tombstones_removed(&self) -> Offset {
        let state = self.core.state.borrow();
        let limits = state.controls.iter().filter_map(|it| match it.entry {
            Entry::Tombstones { removed, lowers } => lowers.then_some(removed),
            _ => None,
        });
        limits
            .chain(state.tombstones_before_commit)
            .fold(state.staged_end.tombstones_removed, Offset::min)
    }

    /// Returns the largest epoch at or below `epoch` with its end offset, or `None` if there is
    /// none.
    ///
    /// Fails if the log cannot be loaded, or if the result depends on damaged batches.
    pub async fn epoch_end(&self, epoch: LeaderEpoch) -> Result<Option<EpochEnd>, ReadError> {
        self.load().await?;
        let state = self.core.state.borrow();
        epoch_end(&state, epoch)
    }

    /// Returns [`Log::last_record_epoch`] without loading the log. The result is only correct after
    /// that function has been called once.
    pub fn known_last_record_epoch(&self) -> Option<LeaderEpoch> {
        let state = self.core.state.borrow();
        state.epochs.of_last_record(state.offsets.end())
    }

    /// Returns the result of [`Log::epoch_end`] without any I/O, or `None` if that needs a load or
    /// fails.
    pub fn known_epoch_end(&self, epoch: LeaderEpoch) -> Option<Option<EpochEnd>> {
        let state = self.core.state.borrow();
        // The epochs that are not loaded yet all precede the first known one.
        let first = state.epochs.iter().next().map(|(first, _)| first);
        let is_known =
            state.load_state == LoadState::Loaded || first.is_some_and(|first| first <= epoch);
        is_known.then(|| epoch_end(&state, epoch).ok())?
    }

    /// Lists the active idempotent producers. Fails if the log cannot be loaded.
    pub async fn producers(&self) -> Result<Vec<ActiveProducer>, ReadError> {
        self.load().await?;
        Ok(active_producers(&self.core.state.borrow()))
    }

    /// Returns the total size of all batches. Fails if the log cannot be loaded.
    pub async fn size(&self) -> Result<ByteCount, ReadError> {
        self.load().await?;
        let state = self.core.state.borrow();
        let closed: u64 = state.segments.closed().values().sum();
        Ok(ByteCount(
            closed + state.written_at.position + state.tail.size(),
        ))
    }
}

/// Combines the producers' batches, last markers and open transactions.
fn active_producers(state: &LogState) -> Vec<ActiveProducer> {
    let of_batches = state.producers.active().into_iter();
    let mut all: BTreeMap<_, _> = of_batches.map(|it| (it.id, it)).collect_map();
    for (id, marker) in state.transactions.last_markers() {
        let of_marker = ActiveProducer {
            id,
            epoch: marker.epoch,
            last_sequence: None,
            last_timestamp: marker.seen,
            coordinator_epoch: None,
            transaction_start: None,
        };
        let producer = all.entry(id).or_insert(of_marker);
        if producer.epoch < marker.epoch {
            *producer = of_marker;
        }
        producer.coordinator_epoch = marker.decision.map(|decision| decision.epoch);
    }
    for producer in all.values_mut() {
        let open = state.transactions.open_of(producer.id);
        producer.transaction_start = open.map(|open| open.first);
    }
    all.into_values().collect()
}

fn epoch_end(state: &LogState, epoch: LeaderEpoch) -> Result<Option<EpochEnd>, ReadError> {
    let found = state.epochs.end_of(epoch, state.offsets.end());
    // With a wrong end offset, a follower would keep divergent records or truncate committed ones.
    let hole = found.and_then(|found| state.hole_before(found.end));
    hole.map_or(Ok(found), |hole| Err(hole.error()))
}

impl Log {
    /// Selects what advances the high watermark. A new log has [`Watermark::Local`]. The choice
    /// survives a restart if the log has been journaled since.
    ///
    /// Switching to [`Watermark::Replicated`] keeps the current value. Switching to
    /// [`Watermark::Local`] moves it to [`crate::Positions::acknowledged`].
    pub fn set_watermark(&self, watermark: Watermark) {
        let was_local = (self.core.state.borrow().offsets.replicated_watermark()).is_none();
        self.core
            .update(|state| state.offsets.set_watermark(watermark));
        if was_local && watermark == Watermark::Replicated {
            // Held batches would not be covered by `was_unsynced`.
            self.shared.queues.release(&self.core);
        }
    }

    /// Advances the high watermark to `to`, but not beyond the log end offset. It is persisted with
    /// the log's next frame and with the next head.
    ///
    /// This never lowers the high watermark, and has no effect with [`Watermark::Local`].
    pub fn advance_high_watermark(&self, to: Offset) {
        self.core
            .update(|state| state.offsets.advance_high_watermark(to));
    }
}

/// The largest `state` file that release 0.1.0 wrote.
const STATE_SIZE_MAX: ByteCount = ByteCount::mib(1024);

impl Log {
    fn state_path(&self) -> PathBuf {
        self.shared.layout.log(&self.core.id).join("state")
    }

    /// Returns the content of the `state` file, which release 0.1.0 stored in place of the prefix
    /// of a coordinator's log.
    ///
    /// The content is opaque to this crate. Fails if the log is offline, because it is then unknown
    /// whether the file exists.
    pub async fn legacy_state(&self) -> Result<Option<Vec<u8>>, Error> {
        self.core.check_online()?;
        let path = self.state_path();
        let read = fs::read_if_there(&path, STATE_SIZE_MAX).await;
        read.map_err(Error::io("read", path))
    }

    /// Durably removes the `state` file, once the log is complete without it. After an error, the
    /// file may still exist at the next start.
    pub async fn remove_legacy_state(&self) -> Result<(), Error> {
        self.core.check_online()?;
        let path = self.state_path();
        let directory = self.shared.layout.log(&self.core.id);
        let remove = async || {
            fs::remove_if_there(&path).await?;
            runtime::sync_dir(&directory).await
        };
        // On some file systems, a removal needs space before it frees any.
        let removed = self.shared.space.try_with_reserve(remove).await;
        removed.map_err(Error::io("removal", path))
    }
}
