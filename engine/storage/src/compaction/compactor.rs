//! Selects the next log to compact.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use runtime::Seldom;
use types::{ByteCount, Incarnation, Offset, TimestampMs};

use super::keys::KeyMap;
use super::mark::Mark;
use super::pace::Pace;
use super::pass::{Outcome, Pass, Stopped};
use super::plan::{Outlook, Segment};
use super::rules::Rules;
use crate::config::Compaction;
use crate::error::{Error, Offline, ReadError};
use crate::log::Log;
use crate::log_core::LogCore;
use crate::log_id::LogId;
use crate::mutants::{self, Mutant};
use crate::segment::{first_timestamp, index_at};
use crate::store::ShardStore;

/// Resource limits for compaction on one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionLimits {
    /// The memory for the key map of the log being compacted. Each key takes 32 bytes.
    pub keys_size_max: ByteCount,
    /// The limit on bytes read and written per second, or `None` for no limit.
    pub bytes_per_second: Option<u64>,
}

/// The per-log state that is kept between passes.
#[derive(Clone, Debug, Default)]
struct Memory {
    /// The end of the clean part of the log, with the truncation count at that time.
    mark: Option<Mark>,
    /// The first segment that a pass skipped. It has not been compacted against all records below
    /// the mark.
    skipped: Option<Offset>,
    /// The log's repair count when the mark was set.
    repairs: u64,
    /// The first timestamp of each dirty segment.
    first_timestamps: BTreeMap<Offset, TimestampMs>,
    ratio: f64,
    damaged: Vec<Offset>,
}

impl Memory {
    /// Advances the mark to the end of a pass, or moves it back to a skipped segment that has
    /// become readable.
    fn note_pass(&mut self, mut mark: Mark, damaged: Vec<Offset>) {
        let first_damaged = damaged.iter().copied().min();
        let is_readable = |&skipped: &Offset| first_damaged.is_none_or(|first| first > skipped);
        if let Some(skipped) = self.skipped.filter(is_readable) {
            mark.clean = mark.clean.min(skipped);
        }
        if !mutants::is_on(Mutant::TombstoneRemovedPastDamage) {
            self.skipped = first_damaged;
        }
        (self.mark, self.damaged) = (Some(mark), damaged);
    }

    /// Returns the mark to persist. It stops at the first skipped segment, because `skipped` does
    /// not survive a restart.
    fn stored_mark(&self) -> Option<Mark> {
        let mark = self.mark?;
        let clean = self.skipped.map_or(mark.clean, |it| it.min(mark.clean));
        Some(Mark { clean, ..mark })
    }
}

/// A log that is due for compaction.
struct Due {
    log: Rc<Log>,
    outlook: Outlook,
    rules: Compaction,
}

/// Compacts the logs of one store, one at a time.
#[derive(Debug)]
pub struct Compactor {
    store: ShardStore,
    limits: CompactionLimits,
    pace: Pace,
    logs: RefCell<BTreeMap<Incarnation, Memory>>,
    no_room: Seldom,
}

impl Compactor {
    pub fn new(store: ShardStore, limits: CompactionLimits) -> Self {
        Self {
            store,
            pace: Pace::new(limits.bytes_per_second),
            limits,
            logs: RefCell::default(),
            no_room: Seldom::default(),
        }
    }

    /// Compacts the due log with the highest dirty ratio, if there is one, and returns its ID.
    ///
    /// An error in one log is logged, and the next log is tried. Fails only if the store is
    /// offline.
    pub async fn run_next(&self, now: TimestampMs) -> Result<Option<LogId>, Offline> {
        let mut due = self.look_for_due(now).await?;
        due.sort_by(|one, other| {
            other
                .outlook
                .dirty_ratio()
                .total_cmp(&one.outlook.dirty_ratio())
        });
        let mut compacted = None;
        for due in due {
            match self.compact(&due, now).await {
                Ok(()) => {
                    compacted = Some(due.log.id());
                    break;
                }
                Err(stopped) => self.tell(&due.log, &stopped),
            }
        }
        self.count();
        Ok(compacted)
    }

    async fn look_for_due(&self, now: TimestampMs) -> Result<Vec<Due>, Offline> {
        let logs = self.store.logs();
        let is_compacted = |log: &Rc<Log>| log.config().compaction.is_some();
        let there: BTreeSet<Incarnation> = logs
            .iter()
            .filter(|log| is_compacted(log))
            .map(|log| log.id().incarnation)
            .collect();
        self.logs.borrow_mut().retain(|log, _| there.contains(log));
        let mut due = Vec::new();
        for log in logs {
            if let Some(reason) = self.store.offline() {
                return Err(reason);
            }
            let Some(rules) = log.config().compaction else {
                continue;
            };
            if log.check_online().is_err() || log.is_compaction_paused() {
                continue;
            }
            match self.look(&log, &rules, now).await {
                Ok(outlook) if outlook.is_due(&rules, now) => due.push(Due {
                    log,
                    outlook,
                    rules,
                }),
                Ok(_) => {}
                Err(error) => self.tell(&log, &Stopped::from(error)),
            }
            runtime::yield_if_due().await;
        }
        Ok(due)
    }

    /// Updates the store's compaction metrics.
    fn count(&self) {
        let logs = self.logs.borrow();
        let dirty_ratio_max = logs.values().map(|log| log.ratio).fold(0.0, f64::max);
        let uncleanable = logs.values().filter(|log| !log.damaged.is_empty());
        let uncleanable = ByteCount::from(uncleanable.count()).0;
        self.store.count_compaction(|counters| {
            counters.dirty_ratio_max = dirty_ratio_max;
            counters.uncleanable_logs = uncleanable;
            counters.looked_at = Some(runtime::now());
        });
    }

    fn with<T>(&self, log: &Log, use_it: impl FnOnce(&mut Memory) -> T) -> T {
        let mut logs = self.logs.borrow_mut();
        use_it(logs.entry(log.id().incarnation).or_default())
    }

    fn tell(&self, log: &Log, stopped: &Stopped) {
        let log = log.id();
        match stopped {
            // The cause is logged where it occurs.
            Stopped::Offline(_) | Stopped::Changed => {
                tracing::debug!(%log, %stopped, "compaction stopped");
            }
            Stopped::NoRoom => {
                if self.no_room.is_due() {
                    tracing::warn!(%log, "compaction waits: the disk has no room for the new segment");
                }
            }
            Stopped::Read(_) => {
                let error: &dyn std::error::Error = stopped;
                tracing::warn!(%log, error, "compaction failed");
            }
        }
    }

    /// Plans a pass over a log, after rolling its active segment if that is old.
    async fn look(
        &self,
        log: &Log,
        rules: &Compaction,
        now: TimestampMs,
    ) -> Result<Outlook, Error> {
        log.close_old_segment(now).await?;
        let (shared, core) = (&log.shared, &log.core);
        let clean = self.clean_end(log).await?;
        let closed = closed_segments(core);
        let truncations = core.state.borrow().truncations;
        let young = now.0.saturating_sub(millis(rules.lag_min));
        let mut segments = Vec::new();
        for segment in closed {
            if segment.next > clean && !rules.lag_min.is_zero() {
                let newest = index_at(shared, core, segment.base).await?.max_timestamp();
                if newest.is_none_or(|newest| newest.0 > young) {
                    break;
                }
            }
            segments.push(segment);
        }
        let oldest = if millis(rules.lag_max) == i64::MAX {
            None
        } else {
            self.oldest(log, &segments, clean).await
        };
        let outlook = Outlook {
            segments,
            clean,
            oldest,
            truncations,
        };
        self.with(log, |memory| memory.ratio = outlook.dirty_ratio());
        Ok(outlook)
    }

    /// Returns the end of the clean part of a log.
    async fn clean_end(&self, log: &Log) -> Result<Offset, Error> {
        let repairs = log.core.state.borrow().repairs;
        let known = self.with(log, |memory| {
            if memory.repairs != repairs {
                *memory = Memory {
                    repairs,
                    ..Memory::default()
                };
            }
            memory.mark
        });
        let mark = if known.is_some() {
            known
        } else {
            let directory = log.shared.layout.log(&log.core.id);
            let read = Mark::read(&directory).await;
            read.map_err(Error::io("read", directory))?
        };
        let (mark, is_known) = {
            let state = log.core.state.borrow();
            let holds = |mark: &Mark| {
                mark.clean <= state.end && state.is_uncut_below(mark.clean, mark.truncations)
            };
            let held = mark.filter(holds);
            let now = Mark {
                truncations: state.truncations,
                clean: held.map_or(Offset::ZERO, |held| held.clean),
            };
            (now, held == Some(now))
        };
        self.with(log, |memory| {
            memory.mark = Some(mark);
            if !is_known {
                memory.first_timestamps.clear();
            }
        });
        if !is_known && mark.clean > Offset::ZERO {
            // The next start could not determine that the mark survived the truncation.
            self.store_mark(log).await;
        }
        let start = log.core.state.borrow().start;
        Ok(mark.clean.max(start))
    }

    /// Returns the oldest of the dirty segments' first timestamps.
    async fn oldest(&self, log: &Log, segments: &[Segment], clean: Offset) -> Option<TimestampMs> {
        let known = self.with(log, |memory| std::mem::take(&mut memory.first_timestamps));
        let mut found = BTreeMap::new();
        for segment in segments.iter().filter(|segment| segment.next > clean) {
            let timestamp = match known.get(&segment.base) {
                Some(&timestamp) => timestamp,
                // An unreadable segment is reported by the pass, if one runs.
                None => first_timestamp(&log.shared, &log.core, segment.base)
                    .await
                    .unwrap_or(TimestampMs::NONE),
            };
            found.insert(segment.base, timestamp);
        }
        let with_time = found.values().filter(|&&it| it > TimestampMs::NONE);
        let oldest = with_time.min().copied();
        self.with(log, |memory| memory.first_timestamps = found);
        oldest
    }

    async fn compact(&self, due: &Due, now: TimestampMs) -> Result<(), Stopped> {
        let Due {
            log,
            outlook,
            rules,
        } = due;
        let (shared, core) = (&log.shared, &log.core);
        let began = runtime::now();
        self.pace.start();
        let truncations = outlook.truncations;
        let (repairs, skipped) = self.with(log, |memory| (memory.repairs, memory.skipped));
        let pass = Pass {
            shared,
            core,
            pace: &self.pace,
            truncations,
            repairs,
        };
        let horizon = TimestampMs(now.0.saturating_add(millis(rules.delete_retention)));
        let secret = [runtime::random_u64(), runtime::random_u64()];
        let for_followers = core.state.borrow().tombstones_kept_from;
        let rules = Rules {
            keys: KeyMap::new(secret, self.limits.keys_size_max),
            mapped: Offset::ZERO,
            start: core.state.borrow().start,
            tombstones_kept_from: skipped.into_iter().chain(for_followers).min(),
            now,
            horizon,
            anchors: anchors(core),
        };
        let outcome = pass.run(&outlook.segments, outlook.clean, rules).await;
        self.store
            .count_compaction(|counters| counters.keys_bytes = 0);
        let Outcome { clean, damaged } = outcome?;
        let took = runtime::now().since(began);
        self.store.count_compaction(|counters| {
            counters.passes += 1;
            counters.pass_time_max = counters.pass_time_max.max(took);
        });
        let mark = Mark { truncations, clean };
        self.with(log, |memory| memory.note_pass(mark, damaged));
        self.store_mark(log).await;
        tracing::info!(log = %core.id, up_to = %clean, ?took, "compacted");
        Ok(())
    }

    /// Persists a log's mark. Errors are ignored, because a log without a mark is merely compacted
    /// again.
    async fn store_mark(&self, log: &Log) {
        let (shared, core) = (&log.shared, &log.core);
        // A repair removes the file while it holds all permits.
        let _reshaping = core.reshaping.acquire(1).await;
        let (mark, repairs) = self.with(log, |memory| (memory.stored_mark(), memory.repairs));
        let Some(mark) = mark.filter(|_| core.state.borrow().repairs == repairs) else {
            return;
        };
        let directory = shared.layout.log(&core.id);
        let write = async || mark.write(&directory).await;
        if let Err(error) = shared.space.try_with_reserve(write).await {
            tracing::debug!(log = %core.id, %error, "the progress of compaction is not stored");
        }
    }
}

/// Lists the closed segments that can be compacted. They end at the high watermark, because a
/// record that may still be truncated must not supersede another.
pub(super) fn closed_segments(core: &LogCore) -> Vec<Segment> {
    let high_watermark = core.state.borrow().high_watermark();
    closed_below(core, high_watermark)
}

/// Lists the closed segments up to `end` whose roll is recorded in the journal.
pub(super) fn closed_below(core: &LogCore, end: Offset) -> Vec<Segment> {
    let state = core.state.borrow();
    let bases = state.closed.keys().copied().skip(1);
    let behind = bases.chain([state.written_at.segment]);
    let segments = state.closed.iter().zip(behind);
    let segments = segments.map(|((&base, &length), next)| Segment { base, next, length });
    let end = state.placed_end.segment.min(end);
    segments.take_while(|segment| segment.next <= end).collect()
}

/// Returns the offsets whose batches must be kept, because they carry the start of a leader epoch
/// or a producer's last sequence.
fn anchors(core: &LogCore) -> Vec<Offset> {
    let state = core.state.borrow();
    let mut anchors: Vec<Offset> = state.epochs.iter().map(|(_, start)| start).collect();
    anchors.extend(state.producers.last_offsets());
    anchors.sort_unstable();
    anchors
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

impl From<Error> for Stopped {
    fn from(error: Error) -> Self {
        match error {
            Error::Offline(why) => why.into(),
            Error::Read(error) => error.into(),
            error if error.is_disk_full() => Self::NoRoom,
            error => ReadError::Io(std::io::Error::other(error)).into(),
        }
    }
}
