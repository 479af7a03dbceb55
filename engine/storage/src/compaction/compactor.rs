//! Selects the next log to compact.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use runtime::LogRateLimiter;
use types::{ByteCount, Incarnation, Offset, TimestampMs};

use super::keys::KeyMap;
use super::mark::Mark;
use super::pass::{Outcome, Pass, Stopped};
use super::plan::{Plan, Segment};
use super::rules::Rules;
use super::throttle::Throttle;
use crate::config::{Compaction, millis};
use crate::error::{Error, Offline, ReadError};
use crate::log::Log;
use crate::log_id::LogId;
use crate::mutants::{self, Mutant};
use crate::segment::{first_timestamp, index_at};
use crate::state::LogCore;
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
struct LogProgress {
    /// The end of the clean part of the log, with the truncation count at that time.
    mark: Option<Mark>,
    /// The first segment that a pass skipped. It has not been compacted against all records below
    /// the mark.
    skipped: Option<Offset>,
    /// The last value of [`Log::tombstones_removed`] that may have had dirty records below it.
    premature_removal: Option<Offset>,
    /// The log's repair count when the mark was set.
    repairs: u64,
    /// The first timestamp of each dirty segment.
    first_timestamps: BTreeMap<Offset, TimestampMs>,
    ratio: f64,
    damaged: Vec<Offset>,
}

impl LogProgress {
    /// Returns the offset below which a pass that starts at `clean` must keep tombstones and markers.
    ///
    /// A follower notices a removal only if it raises `removed`, and assumes that the records that
    /// were deleted below that offset are gone already. That need not be true of an offset from a
    /// former leader, so the tombstones below it stay until it rises. A repair assumes the same of
    /// its donor, even after a restart. The origin of the offset is not stored, so the first one
    /// that a pass sees counts as inherited.
    fn tombstones_kept_below(&mut self, removed: Offset, clean: Offset) -> Offset {
        if clean < removed || self.premature_removal.is_none() {
            self.premature_removal = Some(removed);
        }
        let unchanged = self.premature_removal.filter(|&it| it == removed);
        unchanged.unwrap_or(Offset::ZERO)
    }

    /// Advances the mark to the end of a pass, or moves it back to a skipped segment that has
    /// become readable.
    fn record_pass(&mut self, mut mark: Mark, damaged: Vec<Offset>) {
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
struct Candidate {
    log: Rc<Log>,
    plan: Plan,
    rules: Compaction,
}

/// Compacts the logs of one store, one at a time.
#[derive(Debug)]
pub struct Compactor {
    store: ShardStore,
    limits: CompactionLimits,
    throttle: Throttle,
    logs: RefCell<BTreeMap<Incarnation, LogProgress>>,
    disk_full_warning: LogRateLimiter,
}

impl Compactor {
    pub fn new(store: ShardStore, limits: CompactionLimits) -> Self {
        Self {
            store,
            throttle: Throttle::new(limits.bytes_per_second),
            limits,
            logs: RefCell::default(),
            disk_full_warning: LogRateLimiter::default(),
        }
    }

    /// Compacts the due log with the highest dirty ratio, if there is one, and returns its ID.
    ///
    /// An error in one log is logged, and the next log is tried. Fails only if the store is
    /// offline.
    pub async fn run_next(&self, now: TimestampMs) -> Result<Option<LogId>, Offline> {
        // While a jump of the clock is in doubt, `now` is the earlier of two times. The retention of
        // tombstones must count from the later one.
        let bounds = runtime::time_bounds();
        let latest = TimestampMs(now.0.saturating_add(bounds.latest.0 - bounds.earliest.0));
        let mut due = self.find_candidates(now).await?;
        due.sort_by(|one, other| other.plan.dirty_ratio().total_cmp(&one.plan.dirty_ratio()));
        let mut compacted = None;
        for due in due {
            match self.compact(&due, now, latest).await {
                Ok(()) => {
                    compacted = Some(due.log.id());
                    break;
                }
                Err(stopped) => self.report_error(&due.log, &stopped),
            }
        }
        self.update_metrics();
        Ok(compacted)
    }

    async fn find_candidates(&self, now: TimestampMs) -> Result<Vec<Candidate>, Offline> {
        let mut compacted_logs = BTreeSet::new();
        let mut due = Vec::new();
        let mut logs = self.store.walk();
        while let Some(log) = logs.next().await {
            if let Some(reason) = self.store.offline() {
                return Err(reason);
            }
            let Some(rules) = log.config().compaction else {
                continue;
            };
            compacted_logs.insert(log.id().incarnation);
            if log.check_online().is_err() || log.is_compaction_paused() {
                continue;
            }
            match self.plan_pass(&log, &rules, now).await {
                Ok(plan) if plan.is_due(&rules, now) => due.push(Candidate { log, plan, rules }),
                Ok(_) => {}
                Err(error) => self.report_error(&log, &Stopped::from(error)),
            }
            runtime::yield_if_due().await;
        }
        self.logs
            .borrow_mut()
            .retain(|log, _| compacted_logs.contains(log));
        Ok(due)
    }

    /// Updates the store's compaction metrics.
    fn update_metrics(&self) {
        let logs = self.logs.borrow();
        let dirty_ratio_max = logs.values().map(|log| log.ratio).fold(0.0, f64::max);
        let uncleanable = logs.values().filter(|log| !log.damaged.is_empty());
        let uncleanable = ByteCount::from(uncleanable.count()).0;
        self.store.count_compaction(|counters| {
            counters.dirty_ratio_max = dirty_ratio_max;
            counters.uncleanable_logs = uncleanable;
            counters.scanned_at = Some(runtime::now());
        });
    }

    fn with_progress<T>(&self, log: &Log, access: impl FnOnce(&mut LogProgress) -> T) -> T {
        let mut logs = self.logs.borrow_mut();
        access(logs.entry(log.id().incarnation).or_default())
    }

    fn report_error(&self, log: &Log, stopped: &Stopped) {
        let log = log.id();
        match stopped {
            // The cause is logged where it occurs.
            Stopped::Offline(_) | Stopped::Changed => {
                tracing::debug!(%log, %stopped, "compaction stopped");
            }
            Stopped::DiskFull => {
                if self.disk_full_warning.is_due() {
                    tracing::warn!(%log, "compaction is postponed: not enough disk space for the new segment");
                }
            }
            Stopped::Read(_) => {
                let error: &dyn std::error::Error = stopped;
                tracing::warn!(%log, error, "compaction failed");
            }
        }
    }

    /// Plans a pass over a log, after rolling its active segment if that is old.
    async fn plan_pass(
        &self,
        log: &Log,
        rules: &Compaction,
        now: TimestampMs,
    ) -> Result<Plan, Error> {
        log.close_old_segment(now).await?;
        let (shared, core) = (&log.shared, &log.core);
        let Mark { truncations, clean } = self.clean_end(log).await?;
        log.rescan_transactions().await?;
        let closed = closed_segments(core);
        let lag_cutoff = now.0.saturating_sub(millis(rules.lag_min));
        let mut segments = Vec::new();
        for segment in closed {
            if segment.next > clean && !rules.lag_min.is_zero() {
                let newest = index_at(shared, core, segment.base).await?.max_timestamp();
                let since = TimestampMs(lag_cutoff.saturating_add(1));
                let recent = log.first_appended_since(segment.base, since);
                if newest.is_none_or(|newest| newest >= since)
                    || recent.is_some_and(|recent| recent < segment.next)
                {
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
        let plan = Plan {
            segments,
            clean,
            oldest,
            truncations,
        };
        self.with_progress(log, |progress| progress.ratio = plan.dirty_ratio());
        Ok(plan)
    }

    /// Returns the end of the clean part of a log, with the truncation count that it is valid for.
    async fn clean_end(&self, log: &Log) -> Result<Mark, Error> {
        let repairs = log.core.state.borrow().repairs;
        let known = self.with_progress(log, |progress| {
            if progress.repairs != repairs {
                *progress = LogProgress {
                    repairs,
                    ..LogProgress::default()
                };
            }
            progress.mark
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
            let is_valid = |mark: &Mark| {
                mark.clean <= state.offsets.end()
                    && state.is_untruncated_below(mark.clean, mark.truncations)
            };
            let valid = mark.filter(is_valid);
            let now = Mark {
                truncations: state.truncations,
                clean: valid.map_or(Offset::ZERO, |valid| valid.clean),
            };
            (now, valid == Some(now))
        };
        self.with_progress(log, |progress| {
            progress.mark = Some(mark);
            if !is_known {
                progress.first_timestamps.clear();
            }
        });
        if !is_known && mark.clean > Offset::ZERO {
            // The next start could not determine that the mark survived the truncation.
            self.store_mark(log).await;
        }
        let clean = mark.clean.max(log.core.state.borrow().offsets.start());
        Ok(Mark { clean, ..mark })
    }

    /// Returns the oldest of the dirty segments' first timestamps.
    async fn oldest(&self, log: &Log, segments: &[Segment], clean: Offset) -> Option<TimestampMs> {
        let known = self.with_progress(log, |progress| {
            std::mem::take(&mut progress.first_timestamps)
        });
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
        self.with_progress(log, |progress| progress.first_timestamps = found);
        oldest
    }

    async fn compact(
        &self,
        due: &Candidate,
        now: TimestampMs,
        latest: TimestampMs,
    ) -> Result<(), Stopped> {
        let Candidate { log, plan, rules } = due;
        let (shared, core) = (&log.shared, &log.core);
        let began = runtime::now();
        self.throttle.start();
        let truncations = plan.truncations;
        let (repairs, skipped) =
            self.with_progress(log, |progress| (progress.repairs, progress.skipped));
        let pass = Pass {
            shared,
            core,
            throttle: &self.throttle,
            truncations,
            repairs,
        };
        let horizon = TimestampMs(latest.0.saturating_add(millis(rules.delete_retention)));
        let secret = [runtime::random_u64(), runtime::random_u64()];
        let for_followers = core.state.borrow().tombstones_kept_from;
        let tombstones_kept_below = self.with_progress(log, |progress| {
            progress.tombstones_kept_below(log.tombstones_removed(), plan.clean)
        });
        let rules = Rules {
            keys: KeyMap::new(secret, self.limits.keys_size_max),
            mapped: Offset::ZERO,
            start: core.state.borrow().offsets.start(),
            tombstones_kept_from: skipped.into_iter().chain(for_followers).min(),
            tombstones_kept_below,
            now,
            horizon,
            anchors: anchors(core),
            aborted: Arc::default(),
            unfinished: BTreeSet::new(),
        };
        let outcome = pass.run(&plan.segments, plan.clean, rules).await;
        self.store
            .count_compaction(|counters| counters.keys_bytes = 0);
        let Outcome { clean, damaged } = outcome?;
        let took = runtime::now().since(began);
        self.store.count_compaction(|counters| {
            counters.passes += 1;
            counters.pass_time_max = counters.pass_time_max.max(took);
        });
        let mark = Mark { truncations, clean };
        self.with_progress(log, |progress| progress.record_pass(mark, damaged));
        self.store_mark(log).await;
        tracing::debug!(log = %core.id, up_to = %clean, ?took, "compacted");
        Ok(())
    }

    /// Persists a log's mark. Errors are ignored, because a log without a mark is merely compacted
    /// again.
    async fn store_mark(&self, log: &Log) {
        let (shared, core) = (&log.shared, &log.core);
        // A repair removes the file while it replaces segments.
        let _segments_lock = core.locks.keep_segments().await;
        let (mark, repairs) =
            self.with_progress(log, |progress| (progress.stored_mark(), progress.repairs));
        let Some(mark) = mark.filter(|_| core.state.borrow().repairs == repairs) else {
            return;
        };
        let directory = shared.layout.log(&core.id);
        if let Err(error) = mark.write(&directory).await {
            tracing::debug!(log = %core.id, %error, "cannot persist the progress of compaction");
        }
    }
}

/// Lists the closed segments that can be compacted. They end at the last stable offset, because a
/// record that may still be truncated or aborted must not supersede another.
pub(super) fn closed_segments(core: &LogCore) -> Vec<Segment> {
    let state = core.state.borrow();
    let doubts = state.transactions.doubts().iter();
    let doubts = doubts.filter(|doubt| doubt.until > state.offsets.start());
    let end = doubts.fold(state.last_stable(), |end, doubt| end.min(doubt.from));
    closed_below(core, end)
}

/// Lists the closed segments up to `end` whose roll is recorded in the journal.
pub(crate) fn closed_below(core: &LogCore, end: Offset) -> Vec<Segment> {
    let state = core.state.borrow();
    let bases = state.segments.closed().keys().copied().skip(1);
    let after = bases.chain([state.written_at.segment]);
    let segments = state.segments.closed().iter().zip(after);
    let segments = segments.map(|((&base, &length), next)| Segment { base, next, length });
    let end = state.staged_end.segment.min(end);
    segments.take_while(|segment| segment.next <= end).collect()
}

/// Returns the offsets whose batches must be kept, because they carry the start of a leader epoch
/// or a producer's last sequence or marker.
fn anchors(core: &LogCore) -> Vec<Offset> {
    let state = core.state.borrow();
    let mut anchors: Vec<Offset> = state.epochs.iter().map(|(_, start)| start).collect();
    anchors.extend(state.producers.last_offsets());
    anchors.extend(state.transactions.anchors());
    anchors.sort_unstable();
    anchors
}

impl From<Error> for Stopped {
    fn from(error: Error) -> Self {
        match error {
            Error::Offline(why) => why.into(),
            Error::Read(error) => error.into(),
            error if error.is_disk_full() => Self::DiskFull,
            error => ReadError::Io(std::io::Error::other(error)).into(),
        }
    }
}
