//! Decides where an interrupted check or backup continues, and how long it pauses after a failure.
//! This module does no I/O.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use types::{LeaderEpoch, Monotonic, Offset};

/// A check that was held up for this long starts over once it can continue, because the leader's disk
/// may have decayed meanwhile.
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// The bounds on the pause after a failed check. Each attempt also wastes the response to a fetch.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(4);

/// A failed backup waits for this multiple of its duration, because it may have written a whole segment.
const COST_FACTOR: u32 = 10;

/// The place at which an unfinished check of the leader's records, or the backup after it, continues.
#[derive(Clone, Copy)]
pub(super) struct Check {
    epoch: LeaderEpoch,
    pub(super) next: Offset,
    pub(super) end: Offset,
    /// The time of the latest step.
    at: Monotonic,
    /// Unlike `at`, this does not advance during a backup.
    checked_at: Monotonic,
    /// Whether the log can be kept, as far as the offsets below `next` show.
    pub(super) may_keep: bool,
    pub(super) backed_up_to: Offset,
}

/// The state that outlasts the attempts of one log.
pub(crate) struct BackupProgress {
    check: Cell<Option<Check>>,
    backoff: Cell<Duration>,
    /// The last epoch of an overtaken log, and the offset at which its backup continues.
    overtaken: Cell<Option<(Option<LeaderEpoch>, Offset)>>,
}

impl Default for BackupProgress {
    fn default() -> Self {
        Self {
            check: Cell::new(None),
            backoff: Cell::new(BACKOFF_MIN),
            overtaken: Cell::new(None),
        }
    }
}

impl BackupProgress {
    /// Returns the check of these offsets against the leader of `epoch`, and whether its earlier
    /// part is so old that it must be repeated.
    pub(super) fn resume(
        &self,
        epoch: LeaderEpoch,
        Range { start, end }: Range<Offset>,
        may_keep: bool,
        now: Monotonic,
    ) -> (Check, bool) {
        let earlier = (self.check.get()).filter(|it| (it.epoch, it.end) == (epoch, end));
        let check = Check {
            epoch,
            next: earlier.map_or(start, |it| it.next.max(start)),
            end,
            at: now,
            checked_at: earlier.map_or(now, |it| it.checked_at),
            may_keep: may_keep && earlier.is_none_or(|it| it.may_keep),
            backed_up_to: earlier.map_or(Offset::ZERO, |it| it.backed_up_to),
        };
        let is_stale = earlier.is_some_and(|it| now.since(it.at) > PAUSE_MAX);
        (check, is_stale)
    }

    /// Records a successful step of a check.
    pub(super) fn checked(&self, check: &mut Check, now: Monotonic) {
        self.backoff.set(BACKOFF_MIN);
        (check.at, check.checked_at) = (now, now);
        self.check.set(Some(*check));
    }

    /// Records a successful step of the backup after a check.
    pub(super) fn backed_up(&self, check: Check, backed_up_to: Offset, at: Monotonic) {
        self.check.set(Some(Check {
            at,
            backed_up_to,
            ..check
        }));
    }

    /// Returns the time since the latest step.
    pub(super) fn unsaved_time(&self, check: Check, now: Monotonic) -> Duration {
        now.since(self.check.get().unwrap_or(check).at)
    }

    /// Makes a completed check start again at `next` if it is too old. Returns whether it is.
    pub(super) fn rewind_if_stale(&self, check: Check, next: Offset, now: Monotonic) -> bool {
        let is_stale = now.since(check.checked_at) > PAUSE_MAX;
        if is_stale {
            self.check.update(|it| it.map(|it| Check { next, ..it }));
        }
        is_stale
    }

    pub(super) fn finish_check(&self) {
        self.check.set(None);
    }

    /// Returns the pause after a check that has spent `cost` on a backup that it must repeat.
    pub(super) fn check_failed(&self, cost: Duration) -> Duration {
        let backoff = self.backoff.get();
        self.backoff.set(BACKOFF_MAX.min(backoff * 2));
        backoff.max(cost * COST_FACTOR)
    }

    /// Returns the offset at which the backup of an overtaken log continues. Records that replace
    /// the saved ones have another last epoch.
    pub(super) fn overtaken_from(&self, epoch: Option<LeaderEpoch>) -> Offset {
        let earlier = self.overtaken.get().filter(|it| it.0 == epoch);
        earlier.map_or(Offset::ZERO, |it| it.1)
    }

    /// Records the next offset of that backup, or `None` at its end.
    pub(super) fn set_overtaken(&self, epoch: Option<LeaderEpoch>, next: Option<Offset>) {
        self.overtaken.set(next.map(|next| (epoch, next)));
    }
}

/// Returns the pause after the backup of an overtaken log has spent `cost` on work that it must
/// repeat.
pub(super) fn pause_after(cost: Duration) -> Duration {
    BACKOFF_MAX.max(cost * COST_FACTOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_costly_failure_lengthens_the_pause() {
        assert_eq!(pause_after(Duration::ZERO), Duration::from_secs(4));
        assert_eq!(pause_after(Duration::from_secs(5)), Duration::from_secs(50));
        let progress = BackupProgress::default();
        let pause = |seconds| progress.check_failed(Duration::from_secs(seconds));
        let pauses = [0, 0, 3, 0, 0].map(|it| pause(it).as_millis());
        assert_eq!(pauses, [500, 1_000, 30_000, 4_000, 4_000]);
    }

    #[test]
    fn a_check_continues_for_the_same_leader_and_is_stale_after_a_minute() {
        let at = |seconds| Monotonic::from_start(Duration::from_secs(seconds));
        let (progress, offset) = (BackupProgress::default(), |it| Offset::new(it).unwrap());
        let resume = |epoch, seconds| {
            let epoch = LeaderEpoch::new(epoch).unwrap();
            progress.resume(epoch, offset(0)..offset(9), true, at(seconds))
        };
        let (mut check, _) = resume(1, 0);
        check.next = offset(4);
        progress.checked(&mut check, at(1));
        let resumed = [(1, 61), (1, 62), (2, 62)].map(|it| resume(it.0, it.1));
        let resumed = resumed.map(|(check, is_stale)| (check.next.get(), is_stale));
        assert_eq!(resumed, [(4, false), (4, true), (0, false)]);
    }
}
