//! The handle of a log: what can be asked without I/O, and what can be waited for.

use std::fmt;
use std::path::Path;
use std::rc::Rc;

use runtime::Watch;
use types::{ByteCount, LeaderEpoch, Offset};

use crate::config::LogConfig;
use crate::epochs::EpochEnd;
use crate::error::{Offline, ReadError};
use crate::fault::{FaultKind, LogFault};
use crate::health::{self, check_access};
use crate::load::load;
use crate::log_core::{Appends, LogCore, LogState, Past};
use crate::log_id::LogId;
use crate::positions::{Positions, Progress};
use crate::producers::ActiveProducer;
use crate::segment::find_beginning;
use crate::shared::Shared;

/// One life of one partition's log, on its shard.
///
/// Appends are synchronous: their place is fixed when they return. Everything else may wait for the
/// disk, and every future may be dropped: what had begun is completed or undone by recovery.
pub struct Log {
    pub(crate) core: Rc<LogCore>,
    pub(crate) shared: Rc<Shared>,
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
        Self { core, shared }
    }

    pub fn id(&self) -> LogId {
        self.core.id
    }

    /// Returns the data directory that the log is in.
    pub fn directory(&self) -> &Path {
        self.shared.layout.path()
    }

    /// Tells whether the log is in service. What it says of its positions is not to be believed
    /// otherwise: it may never have been read.
    ///
    /// *Errors*: [`Offline`].
    pub fn check_online(&self) -> Result<(), Offline> {
        self.core.check_online()
    }

    /// Makes sure that the log's files may be used; the log is out of service if not.
    ///
    /// The first append and the first read do the same. *Errors*: [`Offline`].
    pub async fn check_access(&self) -> Result<(), Offline> {
        check_access(&self.shared, &self.core).await
    }

    /// Returns what is wrong with the log, if something is.
    pub fn fault(&self) -> Option<LogFault> {
        let of_log = health::told(&self.core);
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

    /// Notes why a read failed.
    pub(crate) fn noted(&self, error: ReadError) -> ReadError {
        health::note_read(&self.shared, &self.core, &error);
        error
    }

    /// Returns the settings in force.
    pub fn config(&self) -> LogConfig {
        self.core.state.borrow().config
    }

    /// Changes the settings; they apply from the next operation on.
    pub fn set_config(&self, config: LogConfig) {
        self.core.state.borrow_mut().config = config;
    }

    /// Returns where the log stands.
    pub fn positions(&self) -> Positions {
        self.core.state.borrow().positions()
    }

    /// Returns what changes with the marks, and when the log goes offline.
    pub fn progress(&self) -> &Watch<Progress> {
        &self.core.progress
    }

    /// Waits until everything below `offset` survives a power failure.
    ///
    /// *Errors*: [`Offline`]; nothing is known of those bytes then.
    pub async fn durable_to(&self, offset: Offset) -> Result<(), Offline> {
        let reached = |progress: &Progress| progress.durable >= offset;
        self.core.wait(reached).await
    }

    /// Waits until everything below `offset` may be acknowledged, by the log's durability.
    ///
    /// *Errors*: [`Offline`]; nothing is known of those bytes then.
    pub async fn acknowledged_to(&self, offset: Offset) -> Result<(), Offline> {
        let reached = |progress: &Progress| progress.acknowledged >= offset;
        self.core.wait(reached).await
    }

    /// Waits until consumers may read everything below `offset`.
    ///
    /// *Errors*: [`Offline`]; nothing is known of those bytes then.
    pub async fn committed_to(&self, offset: Offset) -> Result<(), Offline> {
        let reached = |progress: &Progress| progress.high_watermark >= offset;
        self.core.wait(reached).await
    }

    /// Waits until an append that was refused as busy may be tried again.
    ///
    /// *Errors*: [`Offline`].
    pub async fn room(&self) -> Result<(), Offline> {
        loop {
            let changed = self.shared.room.changed();
            check_access(&self.shared, &self.core).await?;
            if self.core.state.borrow().needs_beginning() {
                find_beginning(&self.shared, &self.core).await;
                // Tried again, the append says what else it needs: not every one needs the past.
                return Ok(());
            }
            if self.core.state.borrow().needs_past() {
                match load(&self.shared, &self.core).await {
                    Ok(()) => {}
                    Err(ReadError::Offline(why)) => return Err(why),
                    Err(error) => {
                        // Without its producers the log cannot tell a repeat from a new batch. Everybody
                        // else is served: what waits in the journal must get to the segments.
                        self.noted(error);
                        return Err(Offline::Failed);
                    }
                }
            }
            if self.has_room_now() {
                return Ok(());
            }
            changed.await;
        }
    }

    /// Reads the log's past unless it is known.
    pub(super) async fn load(&self) -> Result<(), ReadError> {
        let loaded = load(&self.shared, &self.core).await;
        loaded.map_err(|error| self.noted(error))
    }

    fn has_room_now(&self) -> bool {
        let state = &mut *self.core.state.borrow_mut();
        let has_room = self.shared.has_room()
            && (!state.direct.wants_room || self.shared.has_direct_room())
            && state.appends == Appends::Open;
        if has_room {
            state.direct.wants_room = false;
        }
        has_room
    }

    /// Returns the latest leader epoch that the log has come to: that of its last record, or a later one that
    /// started at its end.
    pub fn latest_epoch(&self) -> LeaderEpoch {
        self.core.state.borrow().epochs.latest().0
    }

    /// Returns where that epoch starts.
    pub fn latest_epoch_start(&self) -> Offset {
        self.core.state.borrow().epochs.latest().1
    }

    /// Returns the leader epoch of the last record, by which a follower's log is compared with its leader's;
    /// `None` if there is none.
    ///
    /// *Errors*: [`ReadError`] if older data of the log has to be read for it, and cannot be.
    pub async fn last_record_epoch(&self) -> Result<Option<LeaderEpoch>, ReadError> {
        let is_latest = {
            let state = self.core.state.borrow();
            state.epochs.latest().1 < state.end
        };
        if !is_latest {
            self.load().await?;
        }
        let state = self.core.state.borrow();
        Ok(state.epochs.of_last_record(state.end))
    }

    /// Takes the log out of service ahead of [`crate::ShardStore::remove_log`], and under the same condition:
    /// whatever is under way for it may be dropped.
    pub fn mark_removed(&self) {
        self.core.take_offline(Offline::Removed);
    }

    /// Returns the offset below which compaction may have removed tombstones.
    ///
    /// A follower that ends below its leader's, and was not told of it ([`Log::note_tombstones_removed`]),
    /// lacks deletions that it will never see: it has to begin anew.
    ///
    /// It rises when reads begin to return the compacted records. A follower that got it earlier would take the
    /// records from before the compaction for later ones.
    pub fn tombstones_removed(&self) -> Offset {
        let state = self.core.state.borrow();
        let before = state.tombstones_before_commit;
        before.unwrap_or(state.placed_end.tombstones_removed)
    }

    /// Returns the largest epoch at or below `epoch` and where it ends; `None` if there is none.
    ///
    /// *Errors*: [`ReadError`] if older data of the log cannot be read.
    pub async fn epoch_end(&self, epoch: LeaderEpoch) -> Result<Option<EpochEnd>, ReadError> {
        self.load().await?;
        let state = self.core.state.borrow();
        epoch_end(&state, epoch)
    }

    /// Returns what [`Log::last_record_epoch`] said, for the log as it is now. Right once that was asked.
    pub fn known_last_record_epoch(&self) -> Option<LeaderEpoch> {
        let state = self.core.state.borrow();
        state.epochs.of_last_record(state.end)
    }

    /// Returns the answer of [`Log::epoch_end`] if nothing has to be read for it; `None` if something has, or if
    /// it fails.
    pub fn known_epoch_end(&self, epoch: LeaderEpoch) -> Option<Option<EpochEnd>> {
        let state = self.core.state.borrow();
        // What was not read yet stands before the first epoch known.
        let first = state.epochs.iter().next().map(|(first, _)| first);
        let is_known = state.past == Past::Loaded || first.is_some_and(|first| first <= epoch);
        is_known.then(|| epoch_end(&state, epoch).ok())?
    }

    /// Lists the idempotent producers that are active.
    ///
    /// *Errors*: [`ReadError`] if older data of the log cannot be read.
    pub async fn producers(&self) -> Result<Vec<ActiveProducer>, ReadError> {
        self.load().await?;
        Ok(self.core.state.borrow().producers.active())
    }

    /// Returns the bytes of all batches.
    ///
    /// *Errors*: [`ReadError`] if older data of the log cannot be read.
    pub async fn size(&self) -> Result<ByteCount, ReadError> {
        self.load().await?;
        let state = self.core.state.borrow();
        let closed: u64 = state.closed.values().sum();
        Ok(ByteCount(
            closed + state.written_at.position + state.tail.size(),
        ))
    }
}

fn epoch_end(state: &LogState, epoch: LeaderEpoch) -> Result<Option<EpochEnd>, ReadError> {
    let found = state.epochs.end_of(epoch, state.end);
    // With a wrong end, a follower would keep records that diverge, or remove committed ones.
    let hole = found.and_then(|found| state.hole_before(found.end));
    hole.map_or(Ok(found), |hole| Err(hole.error()))
}
