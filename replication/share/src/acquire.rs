//! Chooses the records that a fetch gets from the batches in memory (W1 and W4 to W6).

use types::{Offset, OffsetRange};

use crate::snapshot::{UNFINISHED_MAX, length};
use crate::window::{Change, Changes, Limits, Lock, Member, Run, Window};

/// A batch of the partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    pub offsets: OffsetRange,
    /// The size in bytes.
    pub size: usize,
    /// Set for a marker, an aborted batch or one without records. It is finished undelivered.
    pub is_skipped: bool,
}

/// A part of the log.
#[derive(Clone, Copy, Debug)]
pub struct Read<'a> {
    /// Those of these offsets that are in no batch are finished as gaps.
    pub offsets: OffsetRange,
    /// All batches that overlap `offsets`, in ascending order.
    pub batches: &'a [Batch],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// Limits on the number of records are rounded up to the end of a batch.
    BatchOptimized,
    RecordLimit,
}

/// The room that is left in a response. It is passed from one partition to the next.
#[derive(Clone, Debug)]
pub struct Want {
    pub member: Member,
    pub mode: AcquireMode,
    pub records: u32,
    pub bytes: usize,
    /// Whether the response has no records yet. Only then may a batch exceed `bytes`.
    pub is_empty: bool,
}

/// Consecutive records with the same delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub offsets: OffsetRange,
    pub count: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acquired {
    pub deliveries: Vec<Delivery>,
    /// The indexes of the batches that have these records. The response must have all of them,
    /// because a client finishes a missing record as a gap.
    pub batches: Vec<usize>,
}

/// The number of records that may still be taken from one run.
#[derive(Clone, Copy, Debug)]
struct Quota {
    /// May be exceeded up to the end of a batch, if `is_rounded` is set.
    soft: u32,
    hard: u32,
    is_rounded: bool,
}

/// Returns the lowest offset that can be acquired. `room` limits the new records.
pub(crate) fn next_offset(window: &Window, limits: &Limits, room: u32) -> Option<Offset> {
    let has_room = room > 0 && window.unfinished() < limits.locks_max.min(UNFINISHED_MAX);
    let new = (has_room && window.end() >= window.readable_from).then(|| window.end());
    window.available().next().map(|it| it.offsets.start).or(new)
}

/// One acquisition, until its changes are applied to the window.
pub(crate) struct Plan<'a> {
    pub(crate) read: &'a Read<'a>,
    pub(crate) lock: &'a Lock,
    pub(crate) want: &'a mut Want,
    pub(crate) changes: Changes<'a>,
    pub(crate) acquired: Acquired,
}

impl Plan<'_> {
    /// Takes redeliveries and then new records. The read must include the first of them.
    pub(crate) fn fill(&mut self, window: &Window, limits: &Limits, room: u32) {
        let is_rounded = self.want.mode == AcquireMode::BatchOptimized;
        for run in window.available() {
            let suspects = suspects_max(&run, limits.delivery_limit);
            if suspects.is_some() && !self.want.is_empty {
                return;
            }
            let quota = Quota {
                soft: u32::MAX,
                hard: suspects.unwrap_or(u32::MAX),
                is_rounded: is_rounded && suspects.is_none(),
            };
            let is_whole = self.visit(run.offsets, run.failed, quota);
            if suspects.is_some() && !self.want.is_empty {
                return self.want.records = 0;
            } else if !is_whole {
                return;
            }
        }
        let quota = Quota {
            soft: limits.locks_max.saturating_sub(window.unfinished()),
            hard: room.min(UNFINISHED_MAX - window.unfinished()),
            is_rounded,
        };
        let new = OffsetRange {
            start: window.end(),
            end: self.read.offsets.end,
        };
        self.visit(new, 0, quota);
    }

    /// Takes or skips the records of a run from its start. Returns whether it reached the end.
    fn visit(&mut self, run: OffsetRange, failed: u8, mut quota: Quota) -> bool {
        let (mut start, batches) = (run.start, self.read.batches);
        let limit = run.end.min(self.read.offsets.end);
        while start < limit {
            let index = batches.partition_point(|it| it.offsets.end <= start);
            let (end, is_skipped) = match batches.get(index) {
                Some(it) if it.offsets.start <= start => (it.offsets.end, it.is_skipped),
                Some(it) => (it.offsets.start, true),
                None => (limit, true),
            };
            let end = end.min(limit);
            let offsets = OffsetRange { start, end };
            if is_skipped {
                self.changes.push((offsets, Change::Skip));
            } else if !self.take(index, offsets, failed, &mut quota) {
                return false;
            }
            start = end;
        }
        start >= run.end
    }

    /// Takes records of one batch. Returns whether that were all of `offsets`.
    fn take(&mut self, batch: usize, offsets: OffsetRange, failed: u8, quota: &mut Quota) -> bool {
        let (want, acquired) = (&mut *self.want, &mut self.acquired);
        let is_begun = acquired.batches.last() == Some(&batch);
        let size = self.read.batches[batch].size;
        let allowed = if !(is_begun || want.is_empty || size <= want.bytes) {
            0
        } else if quota.is_rounded && quota.soft > 0 && (is_begun || want.records > 0) {
            quota.hard
        } else {
            quota.hard.min(quota.soft).min(want.records)
        };
        let count = allowed.min(u32::try_from(length(offsets)).unwrap_or(u32::MAX));
        if count == 0 {
            return false;
        }
        if !is_begun {
            acquired.batches.push(batch);
            want.bytes = want.bytes.saturating_sub(size);
        }
        (want.records, want.is_empty) = (want.records.saturating_sub(count), false);
        (quota.soft, quota.hard) = (quota.soft.saturating_sub(count), quota.hard - count);
        let taken = OffsetRange {
            end: offsets.start.advance(count),
            ..offsets
        };
        self.changes.push((taken, Change::Acquire(self.lock)));
        let count = failed.saturating_add(1);
        match acquired.deliveries.last_mut() {
            Some(last) if (last.offsets.end, last.count) == (taken.start, count) => {
                last.offsets.end = taken.end;
            }
            _ => acquired.deliveries.push(Delivery {
                offsets: taken,
                count,
            }),
        }
        taken == offsets
    }
}

/// Returns how many records of a run a response may have, if the run has failed so often that it
/// must be alone there (W6). Otherwise one bad record would take its neighbours with it.
fn suspects_max(run: &Run, delivery_limit: u8) -> Option<u32> {
    if run.failed >= delivery_limit.saturating_sub(1).max(1) {
        return Some(1);
    }
    let halvings = run.failed.checked_sub(delivery_limit.div_ceil(2).max(2))?;
    let count = u32::try_from(length(run.offsets)).unwrap_or(u32::MAX);
    Some(count.unbounded_shr(u32::from(halvings) + 1).max(1))
}
