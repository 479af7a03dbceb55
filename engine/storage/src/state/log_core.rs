//! The in-memory state of one log: its offsets, its tail, and the state loaded from disk.
//!
//! This module does no I/O. `offsets.rs` describes what advances each offset.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use runtime::{Permit, Sender, Synced, Watch};
use types::{ByteCount, LeaderEpoch, Monotonic, Offset, ProducerId, TimestampMs};

use super::append_times::AppendTimes;
use super::epochs::Epochs;
use super::locks::Locks;
use super::offsets::{Observer, Offsets, Positions, Progress};
use super::segments::Segments;
use super::snapshot::Snapshot;
use super::spans::{Span, Spans};
use super::spooled::Spooled;
use super::tail::{Memory, SegmentPosition, Tail, TailBatch, TailSize};
use crate::config::{Durability, LogConfig};
use crate::error::{AppendError, Offline};
use crate::faults::{Damage, Fault, Hole, Holes};
use crate::format::{Entry, Extent, LogEnd};
use crate::log_id::LogId;
use crate::mutants::{self, Mutant};
use crate::producers::{Displaced, ForgottenProducers, Producers};
use crate::scheduling::Forecast;
use crate::transactions::{Summaries, Transactions};

/// No fetch waits for more bytes than this.
const MEASURED_SIZE_MAX: u64 = 64 * 1024 * 1024;

/// One log, shared by all tasks of its shard.
#[derive(Debug)]
pub(crate) struct LogCore {
    pub(crate) id: LogId,
    pub(crate) progress: Watch<Progress>,
    pub(crate) observer: RefCell<Option<Rc<dyn Observer>>>,
    pub(crate) locks: Locks,
    pub(crate) state: RefCell<LogState>,
    /// The log's part of the store's cache, which alone changes it.
    pub(crate) cached: RefCell<Spans>,
    /// Whether a journal file has left the ring for this log's sake (`journal::kept`). The next replay
    /// then needs all its later frames too.
    pub(crate) has_kept_frames: Cell<bool>,
    /// The debt of the batches that the log has dropped from memory when it failed.
    pub(crate) offline_debt: Cell<u64>,
    pub(crate) fault: RefCell<Option<Fault>>,
    /// The places that were found to be damaged, oldest finding first.
    pub(crate) damage: RefCell<Vec<Damage>>,
}

/// The active segment, and the position of the next append in it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Active {
    pub(crate) at: SegmentPosition,
    /// `None` if the segment is empty, or if it is from an earlier run and its first batch has not
    /// been read yet.
    pub(crate) roll_base: Option<RollBase>,
    /// Whether the next batch must start a new segment. A batch after damage might not be found
    /// again, and only closed segments can be repaired.
    pub(crate) is_damaged: bool,
    /// Whether the next batch must start a new segment, to free the memory of the aborted
    /// transactions.
    pub(crate) is_full: bool,
}

/// The time from which a segment's age is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RollBase {
    /// The largest timestamp of the segment's first batch.
    Timestamp(TimestampMs),
    /// The wall clock time at which this run first saw that batch, if its records have no
    /// timestamps.
    Clock(TimestampMs),
}

impl RollBase {
    /// Returns the base for a segment whose first batch has the largest timestamp `newest`.
    pub(crate) fn with(newest: TimestampMs, now: TimestampMs) -> Self {
        if newest > TimestampMs::NONE {
            Self::Timestamp(newest)
        } else {
            Self::Clock(now)
        }
    }
}

/// Batches that are synced in their segment, but that the log's `written` offset has not passed
/// yet.
#[derive(Debug)]
pub(crate) struct DirectRun {
    pub(crate) first: Offset,
    pub(crate) batches: Vec<TailBatch>,
    /// The same batches, for the cache.
    pub(crate) spans: Vec<Span>,
    /// The checksum of the batches.
    pub(crate) crc: u32,
    /// The used part of the block in which the batches end.
    pub(crate) partial: Vec<u8>,
}

/// The state of a log's direct writes.
#[derive(Debug, Default)]
pub(crate) struct Direct {
    /// Whether a direct write is queued or in progress.
    pub(crate) is_writing: bool,
    /// A completed write, which starts at `written_at`.
    pub(crate) written: Option<DirectRun>,
    /// Whether a batch was rejected for lack of memory.
    pub(crate) needs_memory: bool,
    pub(crate) forecast: Forecast,
    /// The unacknowledged bytes at the end of the log's last round, and the time of that.
    pub(crate) in_flight: (u64, Monotonic),
}

/// A control entry that is waiting for its round.
#[derive(Debug)]
pub(crate) struct Control {
    pub(crate) entry: Entry,
    /// Signalled when the frame is synced, and dropped if it never will be.
    pub(crate) done: Sender<()>,
}

/// Whether a log's state has been loaded from its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoadState {
    /// Only the appends of this run are known. The rest is loaded on demand.
    Unloaded,
    /// Not loaded yet, and a copy is waiting for the load.
    Requested,
    Loaded,
}

impl LoadState {
    /// Returns the state of a log that was just opened. A log that was never written has nothing to
    /// load.
    fn of(end: &LogEnd) -> Self {
        if end.is_untouched() {
            Self::Loaded
        } else {
            Self::Unloaded
        }
    }
}

/// Whether appends are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Appends {
    Open,
    /// The log is being truncated or reset.
    Blocked,
}

/// The shard's queues that the log is in. It is in each at most once.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Queued {
    pub(crate) pending: bool,
    pub(crate) write_out: bool,
    /// This stays set during the write-out.
    pub(crate) lazy_write_out: bool,
    pub(crate) oldest: bool,
    /// How much of the journal the log has had, on the scale of the queue of pending logs.
    pub(crate) served_to: u64,
}

/// A snapshot that must not be written until the records that it covers are durable.
#[derive(Debug)]
pub(crate) struct WaitingSnapshot {
    pub(crate) snapshot: Snapshot,
    /// The snapshot's share of the store's budget for producers in pending snapshots.
    pub(crate) permit: Permit,
}

/// The state of a log's snapshots.
#[derive(Debug)]
pub(crate) struct Snapshots {
    /// The sequence number of the last snapshot.
    pub(crate) sequence: u64,
    /// The active segment at the time of the last snapshot.
    pub(crate) segment: Offset,
    /// The bytes appended since the last snapshot.
    pub(crate) distance: u64,
    /// Whether the last snapshot has been invalidated, for example by a truncation.
    pub(crate) is_expired: bool,
    /// The time of the last snapshot in this run.
    pub(crate) taken_at: Monotonic,
    /// A snapshot that has been taken but not written.
    pub(crate) waiting: Option<WaitingSnapshot>,
}

impl Snapshots {
    /// Returns the state of a log with no known snapshot, whose active segment is `segment`.
    fn none(segment: Offset) -> Self {
        Self {
            sequence: 0,
            segment,
            distance: 0,
            is_expired: false,
            taken_at: Monotonic::ZERO,
            waiting: None,
        }
    }

    /// Invalidates all snapshots, which makes a new one due.
    pub(crate) fn expire(&mut self) {
        self.waiting = None;
        self.distance = u64::MAX / 2;
        self.is_expired = true;
    }
}

/// The mutable in-memory state of one log.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct LogState {
    pub(crate) config: LogConfig,
    pub(crate) tail: Tail,
    pub(crate) active: Active,

    pub(crate) offsets: Offsets,

    /// The file position of `written`.
    pub(crate) written_at: SegmentPosition,
    /// The used part of the block that contains `written_at`, or `None` if it has to be read from
    /// disk.
    pub(crate) partial: Option<Vec<u8>>,
    pub(crate) direct: Direct,
    pub(crate) segments: Segments,

    /// The log's end as of the last frame that was staged, that is, put into a journal chunk. This
    /// is its row in the next head.
    pub(crate) staged_end: LogEnd,
    pub(crate) controls: VecDeque<Control>,
    /// The ordinal of each journal file with frames of this log, and the end offset of its last
    /// frame there.
    pub(crate) journal_files: VecDeque<(u64, Offset)>,

    /// The start offsets of leader epochs. Until the log is loaded, only the latest ones are
    /// present.
    pub(crate) epochs: Epochs,
    /// The newest epoch that is known to survive a restart.
    pub(crate) durable_epoch: LeaderEpoch,
    pub(crate) truncations: u32,
    /// The lowest offset that the log has been truncated to in this run.
    pub(crate) lowest_truncation: Option<Offset>,
    /// The original CRC of the last batch, if it is known. It spares an election a read of each log.
    pub(crate) last_checksum: Option<u32>,
    pub(crate) has_producers: bool,
    pub(crate) forgotten: ForgottenProducers,
    pub(crate) append_times: AppendTimes,

    /// The log's end when it was opened.
    pub(crate) opened: LogEnd,
    pub(crate) load_state: LoadState,
    /// The damaged ranges found while loading.
    pub(crate) holes: Holes,
    /// The number of segments repaired in this run.
    pub(crate) repairs: u64,
    /// See [`crate::Log::keep_tombstones_from`].
    pub(crate) tombstones_kept_from: Option<Offset>,
    pub(crate) producers: Producers,
    pub(crate) displaced: Displaced,
    pub(crate) transactions: Transactions,
    pub(crate) summaries: Summaries,
    /// The end of the last batch of this run that needs a sync whatever the durability is, such as
    /// a transactional batch or a marker.
    pub(crate) must_sync_to: Offset,
    /// The next rounds take the batches below this offset. Later ones belong to the spool.
    pub(crate) due_to: Offset,
    pub(crate) spooled: Spooled,
    /// The memory that the last append has asked for.
    pub(crate) wanted_memory: Memory,
    /// Whether the next append has already waited for its turn at the common memory.
    pub(crate) has_memory_turn: bool,
    /// See [`crate::Log::set_catching_up`].
    pub(crate) is_catching_up: bool,
    /// Whether the log is known to copy old records, which must not displace new ones from the cache.
    pub(crate) skips_cache: bool,
    pub(crate) snapshots: Snapshots,

    pub(crate) appends: Appends,
    /// Whether this run has checked that it may use the log's files.
    pub(crate) is_accessible: bool,
    /// Whether a truncation or compaction is in the journal but not yet applied to the files.
    pub(crate) has_unapplied_change: bool,
    /// The value of `tombstones_removed` for the segments that reads still use, while a compaction
    /// is journaled but not yet applied.
    pub(crate) tombstones_before_commit: Option<Offset>,
    pub(crate) queued: Queued,
}

impl LogCore {
    /// Creates a log with the end that was recovered from the journal.
    pub(crate) fn new(id: LogId, config: LogConfig, end: LogEnd) -> Self {
        let state = LogState::new(config, end);
        Self {
            id,
            progress: Watch::new(state.progress()),
            observer: RefCell::new(None),
            locks: Locks::new(),
            state: RefCell::new(state),
            cached: RefCell::default(),
            has_kept_frames: Cell::new(false),
            offline_debt: Cell::new(0),
            fault: RefCell::new(None),
            damage: RefCell::default(),
        }
    }

    /// Fails if the log is offline.
    pub(crate) fn check_online(&self) -> Result<(), Offline> {
        self.progress.get().offline.map_or(Ok(()), Err)
    }

    /// Waits until `reached` returns true.
    ///
    /// Fails if the log goes offline first. A target that was already reached still succeeds.
    pub(crate) async fn wait(&self, reached: impl Fn(&Progress) -> bool) -> Result<(), Offline> {
        let done = |progress: &Progress| progress.offline.is_some() || reached(progress);
        let progress = self.progress.wait_until(done).await;
        match progress.offline {
            Some(why) if !reached(&progress) => Err(why),
            _ => Ok(()),
        }
    }

    /// Returns the next batch to stage, and the end offset of the previous one.
    ///
    /// Panics if all batches are staged.
    pub(crate) fn next_to_stage(&self) -> (TailBatch, Offset) {
        let state = self.state.borrow();
        let next = state.tail.from(state.offsets.staged()).next();
        let next = next.expect("a batch is waiting to be staged").clone();
        (next, state.offsets.staged())
    }

    /// Takes the log offline permanently and wakes its waiters.
    pub(crate) fn take_offline(&self, why: Offline) {
        let (controls, snapshot) = {
            let state = &mut *self.state.borrow_mut();
            let controls = std::mem::take(&mut state.controls);
            (controls, state.snapshots.waiting.take())
        };
        drop((controls, snapshot));
        self.notify_observer(false);
        // `Removed` overrides `Failed`, because the journal is kept for a failed log but not for a
        // removed one.
        if self.progress.get().offline.is_none() || why == Offline::Removed {
            self.progress
                .update(|progress| progress.offline = Some(why));
        }
    }

    /// Records how far the log is in the spool, or synced in the journal.
    ///
    /// A chunk from before a truncation is ignored, because its offsets now hold different records.
    pub(crate) fn journaled(&self, end: Offset, truncations: u32, synced: Synced) {
        if self.state.borrow().truncations == truncations {
            self.update(|state| match synced {
                Synced::Yes => state.offsets.advance_durable(end),
                Synced::No | Synced::Cached => state.offsets.advance_acknowledged(end),
            });
        }
    }

    /// Changes the state, and publishes the resulting progress.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut LogState) -> T) -> T {
        let result = change(&mut self.state.borrow_mut());
        self.publish();
        result
    }

    /// Wakes the watchers if the progress has changed.
    pub(crate) fn publish(&self) {
        let known = self.progress.get();
        self.notify_observer(known.offline.is_none());
        let moved = Progress {
            offline: known.offline,
            ..self.state.borrow().progress()
        };
        if known != moved {
            self.progress.set(moved);
        }
    }

    fn notify_observer(&self, is_online: bool) {
        if let Some(observer) = &*self.observer.borrow() {
            let positions = self.state.borrow().positions();
            observer.observe(positions, is_online, &|offsets| self.size_of(offsets));
        }
    }

    /// See [`super::Sizes`].
    pub(crate) fn size_of(&self, Range { mut start, end }: Range<Offset>) -> Option<u64> {
        let (state, cached, mut size) = (self.state.borrow(), self.cached.borrow(), 0);
        let written = state.offsets.written().min(end);
        let mut spans = cached.from(start);
        while start < written {
            let span = spans.next().filter(|_| size < MEASURED_SIZE_MAX)?;
            let selected = span.select(start..end, |_, _| true);
            size += selected.map_or(0, |(place, _)| ByteCount::from(place.len()).0);
            start = span.offsets.end;
        }
        let unwritten = state.tail.from(start).take_while(|it| it.first < end);
        Some(size + unwritten.map(TailBatch::size).sum::<u64>())
    }
}

impl LogState {
    /// Creates the state of a log with the end that was recovered from the journal.
    pub(crate) fn new(config: LogConfig, end: LogEnd) -> Self {
        let at = SegmentPosition::new(end.segment, end.position);
        let load_state = LoadState::of(&end);
        Self {
            config,
            tail: Tail::default(),
            active: Active {
                at,
                roll_base: None,
                is_damaged: false,
                is_full: false,
            },
            offsets: Offsets::new(&end),
            written_at: at,
            partial: None,
            direct: Direct::default(),
            segments: Segments::new(end.segment),
            staged_end: end,
            controls: VecDeque::new(),
            journal_files: VecDeque::new(),
            epochs: Epochs::of(end.epoch, end.epoch_start),
            durable_epoch: end.epoch,
            truncations: end.truncations,
            lowest_truncation: None,
            last_checksum: None,
            has_producers: end.has_producers,
            forgotten: ForgottenProducers::default(),
            append_times: AppendTimes::new(Vec::new(), end.next, TimestampMs::NONE),
            opened: end,
            load_state,
            holes: Holes::default(),
            repairs: 0,
            tombstones_kept_from: None,
            producers: Producers::default(),
            displaced: Displaced::default(),
            transactions: Transactions::default(),
            summaries: Summaries::default(),
            must_sync_to: Offset::ZERO,
            due_to: end.next,
            spooled: Spooled::default(),
            wanted_memory: Memory::Vital,
            has_memory_turn: false,
            is_catching_up: true,
            skips_cache: false,
            snapshots: Snapshots::none(end.segment),
            appends: Appends::Open,
            is_accessible: load_state == LoadState::Loaded,
            has_unapplied_change: false,
            tombstones_before_commit: None,
            queued: Queued::default(),
        }
    }

    /// Returns the last stable offset, or the log start offset while it is unknown.
    #[inline]
    pub(crate) fn last_stable(&self) -> Offset {
        if !self.has_transactions() {
            self.offsets.high_watermark()
        } else if self.lacks_transactions() {
            self.offsets.durable_start()
        } else {
            let stable = self.transactions.last_stable(self.offsets.high_watermark());
            stable.max(self.offsets.durable_start())
        }
    }

    pub(crate) fn has_transactions(&self) -> bool {
        self.opened.has_transactions || self.transactions.first().is_some()
    }

    /// Returns whether the log has transactions that are not loaded yet.
    pub(crate) fn lacks_transactions(&self) -> bool {
        self.opened.has_transactions && self.load_state != LoadState::Loaded
    }

    /// Installs the transaction state for the log end offset.
    pub(crate) fn set_transactions(&mut self, mut transactions: Transactions) {
        transactions.forget_aborted_below(self.active.at.segment);
        self.producers
            .pin_only(transactions.open().map(|it| it.producer));
        self.transactions = transactions;
    }

    /// Returns whether the transaction state depends on batches that are damaged, or were until
    /// now.
    pub(crate) fn has_doubts(&self) -> bool {
        let ends = self.transactions.doubts().iter().map(|doubt| doubt.until);
        let mut ends = ends.chain(self.summaries.damaged_until);
        ends.any(|until| until > self.offsets.start()) || self.summaries.unscanned.is_some()
    }

    /// Returns the number of aborted transactions that are in no `.aborted` file yet.
    pub(crate) fn pending_aborted(&self) -> usize {
        let unwritten = self.summaries.unwritten().map(|it| it.aborted.len());
        self.transactions.aborted().len() + unwritten.sum::<usize>()
    }

    /// Returns whether the unsynced batches may only be acknowledged after a sync. Transactions
    /// always wait for one, or a power failure could lose part of a committed transaction.
    pub(crate) fn needs_sync(&self) -> bool {
        self.config.durability == Durability::Group
            || (self.must_sync_to > self.offsets.durable()
                && !mutants::is_on(Mutant::TransactionNotSynced))
    }

    /// Returns whether the next batches may be acknowledged from the spool. The journal must have all that a
    /// replay needs before them: the log itself, its epochs and marks, and [`LogEnd::was_unsynced`].
    pub(crate) fn may_spool(&self) -> bool {
        if self.needs_sync() {
            return false;
        }
        let is_flagged = self.staged_end.was_unsynced
            || self.offsets.replicated_watermark().is_none()
            || mutants::is_on(Mutant::SpoolOvertakesFlag);
        let is_in_order = self.spooled.barriers == 0 || mutants::is_on(Mutant::SpoolOvertakesEntry);
        is_flagged && is_in_order && !self.staged_end.is_untouched()
    }

    /// Builds the extent for consecutive batches that follow the offset `from`. Returns `None` if there are none.
    pub(crate) fn extent_of<'a>(
        &self,
        from: Offset,
        mut batches: impl Iterator<Item = &'a TailBatch>,
    ) -> Option<Extent> {
        let first = batches.next()?;
        let mut extent = Extent {
            segment: first.segment,
            position: first.position,
            size: Extent::size_of(first.bytes.len()),
            first: first.first,
            next: first.next,
            epoch: first.epoch,
            has_producers: first.has_producer,
            has_transactions: false,
            has_gaps: first.first > from,
            was_unsynced: false,
            replicated_watermark: None,
        };
        for batch in batches {
            extent.size += Extent::size_of(batch.bytes.len());
            extent.has_gaps |= batch.first > extent.next;
            extent.has_producers |= batch.has_producer;
            extent.next = batch.next;
        }
        // After a change of the durability, the spool may have later batches from before it.
        let keeps_flag = self.is_catching_up
            || (extent.next < self.must_sync_to && !mutants::is_on(Mutant::FlagClearedEarly));
        extent.was_unsynced = self.offsets.replicated_watermark().is_some()
            && (self.config.durability != Durability::Group
                || (self.staged_end.was_unsynced && keeps_flag));
        let transactional_from = self.transactions.first();
        extent.has_transactions = transactional_from.is_some_and(|first| first < extent.next);
        extent.has_producers |= extent.has_transactions;
        extent.replicated_watermark = self.watermark_below(extent.next);
        Some(extent)
    }

    /// Returns the number of producers that count against the store's limit.
    pub(crate) fn evictable_producers(&self) -> usize {
        self.producers
            .evictable()
            .max(self.transactions.evictable())
    }

    /// Evicts the least recently active producer's batches or last marker, whichever the log has
    /// more of.
    pub(crate) fn evict_producer(&mut self) {
        if self.producers.evictable() >= self.transactions.evictable() {
            self.producers.evict_oldest();
            self.forgotten.evicted += 1;
        } else {
            self.transactions.evict_oldest();
        }
    }

    /// Evicts the batches of a certain producer.
    pub(crate) fn evict(&mut self, id: ProducerId) {
        self.forgotten.evicted += usize::from(self.producers.remove(id).is_some());
    }

    /// Fails if the producer state is not loaded, or is incomplete until a repair.
    pub(crate) fn check_producers_known(&self) -> Result<(), AppendError> {
        if self.needs_load() {
            Err(AppendError::Busy)
        } else if self.lacks_producers() {
            Err(AppendError::Repairing)
        } else {
            Ok(())
        }
    }

    fn progress(&self) -> Progress {
        let (high_watermark, last_stable) = (self.offsets.high_watermark(), self.last_stable());
        assert!(last_stable <= high_watermark);
        Progress {
            durable: self.offsets.durable(),
            acknowledged: self.offsets.acknowledged(),
            high_watermark,
            last_stable,
            offline: None,
        }
    }

    /// Returns whether the log is empty and has been since it started at `first`.
    pub(crate) fn is_blank_at(&self, first: Offset) -> bool {
        let is_blank =
            self.active.at.position == 0 && self.offsets.first_segment() == self.offsets.end();
        is_blank && self.offsets.start() == first && self.offsets.end() == first
    }

    /// Returns whether no record below `offset` has been truncated since the truncation count was
    /// `truncations`.
    pub(crate) fn is_untruncated_below(&self, offset: Offset, truncations: u32) -> bool {
        let is_from_this_run = truncations >= self.opened.truncations;
        let is_below = self.lowest_truncation.is_none_or(|lowest| offset <= lowest);
        truncations == self.truncations || (is_from_this_run && is_below)
    }

    /// Returns whether the log must be loaded before it can accept a batch that depends on the
    /// loaded state.
    pub(crate) fn needs_load(&self) -> bool {
        self.load_state == LoadState::Requested
            || (self.load_state == LoadState::Unloaded && self.has_producers)
    }

    /// Returns the tombstone mark that the log will have once all submitted entries are staged.
    pub(crate) fn submitted_mark(&self) -> Offset {
        let mut removed = self.staged_end.tombstones_removed;
        for control in &self.controls {
            if let Entry::Tombstones {
                removed: to,
                lowers,
            } = control.entry
            {
                removed = if lowers {
                    removed.min(to)
                } else {
                    removed.max(to)
                };
            }
        }
        removed
    }

    /// Iterates over the holes that another replica could fill, oldest first.
    pub(crate) fn open_holes(&self) -> impl Iterator<Item = &Hole> {
        let is_open = |hole: &&Hole| {
            self.offsets.replicated_watermark().is_some() && hole.next > self.offsets.start()
        };
        self.holes.iter().filter(is_open)
    }

    /// Returns the hole, if any, in which an epoch that appears to end at `end` may really end.
    pub(crate) fn hole_before(&self, end: Offset) -> Option<&Hole> {
        // The last epoch and its start are known from the journal.
        let known_from = self.opened.epoch_start;
        self.open_holes()
            .find(|hole| hole.first < end && end <= hole.next.min(known_from))
    }

    /// Returns whether the producer state is incomplete and a repair is still expected.
    pub(crate) fn lacks_producers(&self) -> bool {
        self.opened.has_producers && self.open_holes().any(Hole::is_repair_expected)
    }

    /// Iterates over the batches from `staged` on that can share one frame, because they have the
    /// same segment and epoch.
    pub(crate) fn unstaged_run(&self) -> impl Iterator<Item = &TailBatch> {
        // Stop where a pending control entry has to be inserted.
        let needed = self.controls.iter().map(|control| control.entry.needs());
        let ahead = needed.filter(|&needed| needed > self.offsets.staged());
        let until = ahead.min().unwrap_or_else(|| self.offsets.end());
        let mut first = None;
        self.tail
            .from(self.offsets.staged())
            .take_while(move |batch| {
                let key = (batch.segment, batch.epoch);
                first
                    .replace(key)
                    .is_none_or(|first| first == key && batch.next <= until)
            })
    }

    /// Returns the size of the batches from `staged` on.
    pub(crate) fn unstaged_size(&self) -> u64 {
        let (staged, end) = (&self.staged_end, self.active.at);
        if staged.segment == end.segment {
            return end.position.saturating_sub(staged.position);
        }
        (self.tail.from(self.offsets.staged()).map(TailBatch::size)).sum()
    }

    /// Returns the log's row in a head's table.
    pub(crate) fn row(&self) -> LogEnd {
        let end = self.staged_end;
        // The journal may have a truncation or reset that is not yet applied in memory.
        let watermark = self.watermark_below(end.next);
        LogEnd {
            replicated_watermark: watermark.map(|watermark| watermark.max(end.start)),
            ..end
        }
    }

    /// Returns the high watermark to journal along with the log up to `end`. It is capped, because
    /// recovery would treat a log that ends below its high watermark as damaged.
    pub(crate) fn watermark_below(&self, end: Offset) -> Option<Offset> {
        let watermark = self.offsets.replicated_watermark();
        watermark.map(|watermark| {
            if mutants::is_on(Mutant::WatermarkAheadOfSync) {
                watermark
            } else {
                watermark.min(end)
            }
        })
    }

    /// Returns whether the active segment's age must be read from disk before the next append.
    pub(crate) fn needs_roll_base(&self) -> bool {
        self.active.roll_base.is_none() && self.active.at.position > 0
    }

    /// Returns the offsets that are visible to callers.
    pub(crate) fn positions(&self) -> Positions {
        Positions {
            start: self.offsets.durable_start(),
            synced: self.offsets.synced(),
            written: self.offsets.written(),
            durable: self.offsets.durable(),
            acknowledged: self.offsets.acknowledged(),
            high_watermark: self.offsets.high_watermark(),
            last_stable: self.last_stable(),
            end: self.offsets.end(),
        }
    }

    /// Advances `written` to `next`, drops the written batches from the tail, and returns their
    /// size.
    pub(crate) fn release_written(&mut self, next: Offset) -> TailSize {
        let released = self.tail.release_below(next);
        // A truncation may have left a gap after the last batch.
        let is_all = self.tail.start().is_none();
        let written = if is_all { self.offsets.end() } else { next };
        self.offsets.advance_written(written);
        released
    }
}
