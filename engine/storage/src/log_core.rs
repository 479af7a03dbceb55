//! The state of one log: its marks, its tail, and what is known of its past.
//!
//! No I/O here. `journal/` moves `placed`, `durable` and `acknowledged`; `segment/` moves `written`
//! and `synced`; `log/` moves `end`, `start` and the high watermark. A mark that moves is checked by
//! [`LogState::check`] against the invariants of [`crate::Positions`].

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use runtime::{Permit, Semaphore, Sender, Watch};
use types::{LeaderEpoch, Monotonic, Offset, TimestampMs};

use crate::config::LogConfig;
use crate::displaced::Displaced;
use crate::epochs::Epochs;
use crate::error::Offline;
use crate::fault::{Fault, Missing};
use crate::frame::Entry;
use crate::holes::{Hole, Holes};
use crate::index::IndexTail;
use crate::log_end::LogEnd;
use crate::log_id::LogId;
use crate::mutants::{self, Mutant};
use crate::positions::{Positions, Progress};
use crate::producers::Producers;
use crate::ranges::Ranges;
use crate::recent::Content;
use crate::snapshot::Snapshot;
use crate::tail::{Tail, TailBatch, TailSize};

/// One log, shared by all parts of its shard.
#[derive(Debug)]
pub(crate) struct LogCore {
    pub(crate) id: LogId,
    /// What watchers wait on.
    pub(crate) progress: Watch<Progress>,
    /// One permit: whoever holds it may write to the log's files.
    ///
    /// Lazy writes, checkpoints and truncation share the last block of a segment: two of them in
    /// flight have lost an acknowledged batch before.
    pub(crate) io: Semaphore,
    /// One permit: whoever holds it syncs the log's segments.
    pub(crate) syncing: Semaphore,
    /// One permit: whoever holds it reads the log's past in.
    pub(crate) loading: Semaphore,
    /// One permit: whoever holds it writes the index of a closed segment that had none.
    pub(crate) indexing: Semaphore,
    /// Deletion and truncation take one permit while they decide which segments there are, compaction all:
    /// each finds the files as the journal says.
    pub(crate) reshaping: Semaphore,
    pub(crate) state: RefCell<LogState>,
    /// What is wrong with the log.
    pub(crate) fault: RefCell<Option<Fault>>,
}

/// A place in a log's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// The segment's base offset.
    pub(crate) segment: Offset,
    /// Bytes from its start.
    pub(crate) position: u64,
}

/// Where the last segment's appends go.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Active {
    pub(crate) place: Place,
    /// `None`: the segment is empty, or was begun by an earlier run and not asked yet.
    pub(crate) began: Option<Began>,
    /// The next batch begins another segment: behind damage it might not be found, and only closed segments
    /// are repaired.
    pub(crate) is_damaged: bool,
}

/// What the age of a segment is counted from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Began {
    /// The largest timestamp of its first batch.
    Timestamp(TimestampMs),
    /// The clock, when this run met the first batch: its records have no timestamps.
    Clock(TimestampMs),
}

impl Began {
    /// Says when a segment began whose first batch has this largest timestamp.
    pub(crate) fn with(newest: TimestampMs, now: TimestampMs) -> Self {
        if newest > TimestampMs::NONE {
            Self::Timestamp(newest)
        } else {
            Self::Clock(now)
        }
    }
}

/// Batches that their segment has, synced, while the log's `written` mark still stands before them.
#[derive(Debug)]
pub(crate) struct DirectRun {
    pub(crate) first: Offset,
    pub(crate) batches: Vec<TailBatch>,
    /// The checksum of their bytes.
    pub(crate) crc: u32,
    /// What stands in the block that they end in.
    pub(crate) partial: Vec<u8>,
}

/// What is under way of batches that go straight to their segment.
#[derive(Debug, Default)]
pub(crate) struct Direct {
    /// The next ones are being written, or are about to be.
    pub(crate) is_writing: bool,
    /// What stands behind `written_at` already.
    pub(crate) written: Option<DirectRun>,
    /// One was refused for want of room.
    pub(crate) wants_room: bool,
}

/// A frame without payload that waits for its round.
#[derive(Debug)]
pub(crate) struct Control {
    pub(crate) entry: Entry,
    /// Told when the frame is synced; dropped when it never will be.
    pub(crate) done: Sender<()>,
}

/// Whether the files' past is known to memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Past {
    /// Only what this run appended: the rest is read when it is asked for.
    Unread,
    /// The same, and a copy has asked.
    Wanted,
    Loaded,
}

impl Past {
    /// Returns what is known of a log that was just opened: nothing was written to it, or nothing read.
    fn of(end: &LogEnd) -> Self {
        if end.is_untouched() {
            Self::Loaded
        } else {
            Self::Unread
        }
    }
}

/// Whether appends are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Appends {
    Open,
    /// The log is being truncated.
    Held,
}

/// The lists of the shard that a log stands in, each at most once.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Listed {
    pub(crate) pending: bool,
    pub(crate) write_out: bool,
    pub(crate) oldest: bool,
}

/// A snapshot that was taken, and may not be written before what it describes is durable.
#[derive(Debug)]
pub(crate) struct WaitingSnapshot {
    pub(crate) snapshot: Snapshot,
    /// For its producers, of those that the snapshots of all logs may hold.
    pub(crate) room: Permit,
}

/// What is known of a log's snapshots.
#[derive(Debug)]
pub(crate) struct Snapshots {
    /// That of the last one.
    pub(crate) sequence: u64,
    /// The segment that was the last then.
    pub(crate) segment: Offset,
    /// Bytes appended since.
    pub(crate) distance: u64,
    /// The log was truncated since.
    pub(crate) is_expired: bool,
    /// When the last one of this run was taken.
    pub(crate) taken_at: Monotonic,
    /// One that was taken and is to be written.
    pub(crate) waiting: Option<WaitingSnapshot>,
}

impl Snapshots {
    /// Notes that none is known of a log whose last segment this is.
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

    /// Notes that none holds any more: a new one is due.
    pub(crate) fn expire(&mut self) {
        self.waiting = None;
        self.distance = u64::MAX / 2;
        self.is_expired = true;
    }
}

/// A place to go on reading at, so that a reader in order needs no index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    pub(crate) offset: Offset,
    pub(crate) place: Place,
}

/// How many readers in order a log remembers.
const CURSORS_MAX: usize = 16;

/// How many deletions and truncations of a log may be under way: more than ever are.
pub(crate) const RESHAPING_MAX: u64 = 1 << 32;

/// All of one log that is in memory.
#[derive(Debug)]
pub(crate) struct LogState {
    pub(crate) config: LogConfig,
    pub(crate) tail: Tail,
    pub(crate) active: Active,

    /// The start that deletions and truncations go on from.
    pub(crate) start: Offset,
    /// The start that a restart finds, and that the outside is told.
    pub(crate) durable_start: Offset,
    pub(crate) first_segment: Offset,
    pub(crate) synced: Offset,
    pub(crate) written: Offset,
    pub(crate) placed: Offset,
    pub(crate) durable: Offset,
    pub(crate) acknowledged: Offset,
    pub(crate) end: Offset,
    /// The high watermark that the log was told of; `None`: it is `acknowledged`.
    pub(crate) told_watermark: Option<Offset>,

    /// Where `written` stands in the files.
    pub(crate) written_at: Place,
    /// The bytes of the block that `written_at` lies in, up to it; `None`: they are on disk alone.
    pub(crate) partial: Option<Vec<u8>>,
    pub(crate) direct: Direct,
    /// Segments written to since their last sync.
    pub(crate) unsynced: BTreeSet<Offset>,

    /// What the last placed frame left: the log's row in the next head's table.
    pub(crate) placed_end: LogEnd,
    pub(crate) controls: VecDeque<Control>,
    /// For each journal file with frames of this log: its ordinal, and the end of the last frame.
    pub(crate) journal_files: VecDeque<(u64, Offset)>,

    /// Where leader epochs start: all of them once the past is loaded; the latest is always there.
    pub(crate) epochs: Epochs,
    /// The newest epoch that a restart is known to find.
    pub(crate) durable_epoch: LeaderEpoch,
    pub(crate) truncations: u32,
    /// The lowest end that a truncation has given the log in this run.
    pub(crate) lowest_cut: Option<Offset>,
    pub(crate) has_producers: bool,

    /// Where the log ended when it was opened.
    pub(crate) opened: LogEnd,
    pub(crate) past: Past,
    /// What of it is damaged.
    pub(crate) holes: Holes,
    /// The segments whose files are placeholders.
    pub(crate) missing: BTreeMap<Offset, Missing>,
    /// Damaged segments that an operator has given up ([`crate::Log::accept_loss`]).
    pub(crate) given_up: BTreeSet<Offset>,
    /// Closed segments and their lengths in bytes.
    pub(crate) closed: BTreeMap<Offset, u64>,
    /// How often compaction has put another file in the place of some of them, in this run.
    pub(crate) edition: u64,
    /// How many of them were repaired in this run.
    pub(crate) repairs: u64,
    /// See [`crate::Log::keep_tombstones_from`].
    pub(crate) tombstones_kept_from: Option<Offset>,
    /// One whose index file is that of the file before.
    pub(crate) stale_index: Option<Offset>,
    pub(crate) producers: Producers,
    pub(crate) displaced: Displaced,
    /// Index entries not yet in their files, by segment.
    pub(crate) indexes: BTreeMap<Offset, IndexTail>,
    /// What was checked, or written by this run, by segment.
    pub(crate) verified: BTreeMap<Offset, Ranges>,
    pub(crate) cursors: VecDeque<Cursor>,
    pub(crate) snapshots: Snapshots,

    pub(crate) appends: Appends,
    /// Whether this run knows that the log's files may be used.
    pub(crate) is_accessible: bool,
    /// A truncation or compaction is in the journal and not yet in the files.
    pub(crate) change_due: bool,
    /// The tombstone mark of the segments that reads still use, while the journal already has a compaction.
    pub(crate) tombstones_before_commit: Option<Offset>,
    pub(crate) listed: Listed,
}

impl LogCore {
    /// Makes a log that ends where its journal says.
    pub(crate) fn new(id: LogId, config: LogConfig, end: LogEnd) -> Self {
        let state = LogState::new(config, end);
        Self {
            id,
            progress: Watch::new(state.progress()),
            io: Semaphore::new(1),
            syncing: Semaphore::new(1),
            loading: Semaphore::new(1),
            indexing: Semaphore::new(1),
            reshaping: Semaphore::new(RESHAPING_MAX),
            state: RefCell::new(state),
            fault: RefCell::new(None),
        }
    }

    /// Returns why the log takes part in nothing any more, if so.
    pub(crate) fn check_online(&self) -> Result<(), Offline> {
        self.progress.get().offline.map_or(Ok(()), Err)
    }

    /// Waits until the marks are as wanted.
    ///
    /// *Errors*: why the log is offline, unless they were reached before: a mark that was reached stays
    /// reached.
    pub(crate) async fn wait(&self, reached: impl Fn(&Progress) -> bool) -> Result<(), Offline> {
        let done = |progress: &Progress| progress.offline.is_some() || reached(progress);
        let progress = self.progress.wait_until(done).await;
        match progress.offline {
            Some(why) if !reached(&progress) => Err(why),
            _ => Ok(()),
        }
    }

    /// Returns the next batch to be placed, and the end of the one before it.
    ///
    /// *Panics*: if everything is placed.
    pub(crate) fn next_to_place(&self) -> (TailBatch, Offset) {
        let state = self.state.borrow();
        let next = state.tail.from(state.placed).next();
        let next = next.expect("something is to be placed").clone();
        (next, state.placed)
    }

    /// Takes the log out of service, once and for ever; those who wait are told.
    pub(crate) fn take_offline(&self, why: Offline) {
        let (controls, snapshot) = {
            let state = &mut *self.state.borrow_mut();
            let controls = std::mem::take(&mut state.controls);
            (controls, state.snapshots.waiting.take())
        };
        drop((controls, snapshot));
        // The journal is kept for a log that has failed, but not once it is removed.
        if self.progress.get().offline.is_none() || why == Offline::Removed {
            self.progress
                .update(|progress| progress.offline = Some(why));
        }
    }

    /// Moves `durable` after a sync that covers everything below `end`.
    ///
    /// A sync of before a truncation moves nothing: it says nothing about the bytes that stand
    /// there now.
    pub(crate) fn journal_synced(&self, end: Offset, truncations: u32) {
        let moved = {
            let mut state = self.state.borrow_mut();
            if state.truncations != truncations {
                return;
            }
            state.durable = state.durable.max(end);
            state.acknowledged = state.acknowledged.max(end);
            state.check();
            state.progress()
        };
        self.publish(moved);
    }

    /// Moves `acknowledged` after a write without a sync.
    pub(crate) fn journal_written(&self, end: Offset, truncations: u32) {
        let moved = {
            let mut state = self.state.borrow_mut();
            if state.truncations != truncations {
                return;
            }
            state.acknowledged = state.acknowledged.max(end);
            state.check();
            state.progress()
        };
        self.publish(moved);
    }

    /// Tells watchers of the marks, if they moved.
    pub(crate) fn publish(&self, moved: Progress) {
        let known = self.progress.get();
        let moved = Progress {
            offline: known.offline,
            ..moved
        };
        if known != moved {
            self.progress.set(moved);
        }
    }
}

impl LogState {
    /// Makes the state of a log that ends where its journal says.
    pub(crate) fn new(config: LogConfig, end: LogEnd) -> Self {
        let place = Place {
            segment: end.segment,
            position: end.position,
        };
        let past = Past::of(&end);
        let state = Self {
            config,
            tail: Tail::default(),
            active: Active {
                place,
                began: None,
                is_damaged: false,
            },
            start: end.start,
            durable_start: end.start,
            first_segment: end.first_segment,
            synced: end.next,
            written: end.next,
            placed: end.next,
            durable: end.next,
            acknowledged: end.next,
            end: end.next,
            told_watermark: end.told_watermark,
            written_at: place,
            partial: None,
            direct: Direct::default(),
            unsynced: BTreeSet::new(),
            placed_end: end,
            controls: VecDeque::new(),
            journal_files: VecDeque::new(),
            epochs: Epochs::of(end.epoch, end.epoch_start),
            durable_epoch: end.epoch,
            truncations: end.truncations,
            lowest_cut: None,
            has_producers: end.has_producers,
            opened: end,
            past,
            holes: Holes::default(),
            missing: BTreeMap::new(),
            given_up: BTreeSet::new(),
            closed: BTreeMap::new(),
            edition: 0,
            repairs: 0,
            tombstones_kept_from: None,
            stale_index: None,
            producers: Producers::default(),
            displaced: Displaced::default(),
            indexes: BTreeMap::from([(end.segment, IndexTail::default())]),
            verified: BTreeMap::new(),
            cursors: VecDeque::new(),
            snapshots: Snapshots::none(end.segment),
            appends: Appends::Open,
            is_accessible: past == Past::Loaded,
            change_due: false,
            tombstones_before_commit: None,
            listed: Listed::default(),
        };
        state.check();
        state
    }

    /// Asserts the invariants between the marks.
    pub(crate) fn check(&self) {
        assert!(self.synced <= self.written); // invariant 1
        assert!(self.written <= self.durable); // invariant 1
        assert!(self.durable <= self.acknowledged); // invariant 2
        assert!(self.acknowledged <= self.placed);
        assert!(self.placed <= self.end); // invariant 1
        assert!(self.durable_start <= self.start);
        assert!(self.start <= self.durable); // invariant 2
        assert!(self.start <= self.high_watermark()); // invariant 3
        assert!(self.high_watermark() <= self.end); // invariant 3
    }

    /// Returns the end of what consumers may read.
    pub(crate) fn high_watermark(&self) -> Offset {
        self.told_watermark.unwrap_or(self.acknowledged)
    }

    /// Returns what watchers are told.
    pub(crate) fn progress(&self) -> Progress {
        Progress {
            durable: self.durable,
            acknowledged: self.acknowledged,
            high_watermark: self.high_watermark(),
            offline: None,
        }
    }

    /// Returns whether the log is empty, and always was since it began at an offset.
    pub(crate) fn is_blank_at(&self, first: Offset) -> bool {
        let is_blank = self.active.place.position == 0 && self.first_segment == self.end;
        is_blank && self.start == first && self.end == first
    }

    /// Returns whether nothing below an offset was cut off since the log had been truncated so many times.
    pub(crate) fn is_uncut_below(&self, offset: Offset, truncations: u32) -> bool {
        let was_here = truncations >= self.opened.truncations;
        let is_below = self.lowest_cut.is_none_or(|cut| offset <= cut);
        truncations == self.truncations || (was_here && is_below)
    }

    /// Returns whether the past is to be read before a batch that depends on it may be stored.
    pub(crate) fn needs_past(&self) -> bool {
        self.past == Past::Wanted || (self.past == Past::Unread && self.has_producers)
    }

    /// Walks the holes that another replica may fill, oldest first.
    pub(crate) fn open_holes(&self) -> impl Iterator<Item = &Hole> {
        let is_open = |hole: &&Hole| self.told_watermark.is_some() && hole.next > self.start;
        self.holes.iter().filter(is_open)
    }

    /// Walks the segments of which records from `offset` on are missing, oldest first.
    pub(crate) fn missing_from(&self, offset: Offset) -> impl Iterator<Item = (Offset, &Missing)> {
        let all = self.missing.iter().map(|(&base, missing)| (base, missing));
        all.filter(move |(_, missing)| missing.next > offset)
    }

    /// Returns the hole in which an epoch may end that seems to end at `end`.
    pub(crate) fn hole_before(&self, end: Offset) -> Option<&Hole> {
        // The journal knows the last epoch, and where it starts.
        let known_from = self.opened.epoch_start;
        self.open_holes()
            .find(|hole| hole.first < end && end <= hole.next.min(known_from))
    }

    /// Returns whether a repair is awaited that tells which batches of producers the log has.
    pub(crate) fn lacks_producers(&self) -> bool {
        self.opened.has_producers && self.open_holes().any(Hole::is_awaited)
    }

    /// Walks the batches from `placed` on that one frame can have: those of one segment and epoch.
    pub(crate) fn unplaced_run(&self) -> impl Iterator<Item = &TailBatch> {
        // An entry says that the log has come just so far.
        let needed = self.controls.iter().map(|control| control.entry.needs());
        let ahead = needed.filter(|&needed| needed > self.placed);
        let until = ahead.min().unwrap_or(self.end);
        let mut first = None;
        self.tail.from(self.placed).take_while(move |batch| {
            let home = (batch.segment, batch.epoch);
            first
                .replace(home)
                .is_none_or(|first| first == home && batch.next <= until)
        })
    }

    pub(crate) fn content(&self) -> Content {
        Content {
            incarnation: self.placed_end.incarnation,
            truncations: self.truncations,
            edition: self.edition,
        }
    }

    /// Returns the log's row in a head's table.
    pub(crate) fn row(&self) -> LogEnd {
        let end = self.placed_end;
        // The journal may have the log cut, or begun anew, and memory not yet.
        let told = self.watermark_below(end.next);
        LogEnd {
            told_watermark: told.map(|told| told.max(end.start)),
            ..end
        }
    }

    /// Returns what the journal is told of the high watermark when it has the log up to `end`: a restart
    /// would take a log that ends below its high watermark for damaged.
    pub(crate) fn watermark_below(&self, end: Offset) -> Option<Offset> {
        let told = self.told_watermark;
        told.map(|told| {
            if mutants::is_on(Mutant::WatermarkAheadOfSync) {
                told
            } else {
                told.min(end)
            }
        })
    }

    /// Returns whether it is to be found out when the last segment began before a batch may follow.
    pub(crate) fn needs_beginning(&self) -> bool {
        self.active.began.is_none() && self.active.place.position > 0
    }

    /// Returns the marks as the outside sees them.
    pub(crate) fn positions(&self) -> Positions {
        Positions {
            start: self.durable_start,
            synced: self.synced,
            written: self.written,
            durable: self.durable,
            acknowledged: self.acknowledged,
            high_watermark: self.high_watermark(),
            end: self.end,
        }
    }

    /// Moves `written` over batches that end at `next`, and lets them go from the tail; returns their size.
    pub(crate) fn release_written(&mut self, next: Offset) -> TailSize {
        let released = self.tail.release_below(next);
        // Behind the last batch of all there may be a gap that a cut has left.
        let is_all = self.tail.start().is_none();
        self.written = if is_all { self.end } else { next };
        self.check();
        released
    }

    /// Notes that `[place, place + length)` holds what it should.
    pub(crate) fn note_verified(&mut self, place: Place, length: u64) {
        let ranges = self.verified.entry(place.segment).or_default();
        ranges.add(place.position, place.position + length);
    }

    /// Returns where a reader in order goes on, if one stopped at `offset`.
    pub(crate) fn cursor(&self, offset: Offset) -> Option<Place> {
        let known = self.cursors.iter().find(|cursor| cursor.offset == offset);
        known.map(|cursor| cursor.place)
    }

    /// Notes where a reader stopped.
    pub(crate) fn note_cursor(&mut self, offset: Offset, place: Place) {
        self.cursors.retain(|cursor| cursor.offset != offset);
        if self.cursors.len() == CURSORS_MAX {
            self.cursors.pop_front();
        }
        self.cursors.push_back(Cursor { offset, place });
    }
}
