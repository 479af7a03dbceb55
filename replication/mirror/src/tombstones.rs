//! Notices when a copy may miss tombstones or transaction markers that compaction has removed.
//!
//! The source keeps both for `delete.retention.ms`. So a *hole*, an offset without a record, is
//! harmless if the copy has had everything within that time. Otherwise the mirror gets a mark
//! before the records after the hole, and keeps it until it has been compared with its source. A
//! copier stores nothing, so the mark is a config of the mirror, where every command finds it.

use std::time::Duration;

use record::Batches;
use types::Monotonic;

use super::batches::{Cut, offsets_of};
use super::bounds::Bounds;
use super::report::Doubt;
use crate::mutants::{Mutant, is_on};

/// A moment at which the source had nothing from an offset on that compaction could remove.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Monotonic,
    end: i64,
}

/// The result of comparing a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Equal,
    Different,
}

/// Counts the events after which a comparison in progress no longer covers the copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Generation {
    /// This copier's own suspicions.
    holes: u64,
    all: u64,
}

/// A fetch, and the copy that it continues.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fetch {
    pub(super) sent: Monotonic,
    pub(super) now: Monotonic,
    pub(super) source: Bounds,
    /// The offsets that the copy has before the fetched ones.
    pub(super) start: i64,
    pub(super) end: i64,
    /// The end of the part of the copy that the target has committed.
    pub(super) committed: i64,
}

#[derive(Debug, Default)]
pub(super) struct Tombstones {
    /// The source's `delete.retention.ms`.
    pub(super) retention: Duration,
    /// The latest sample whose end the copy has reached, and the next one.
    reached: Option<Sample>,
    pending: Option<Sample>,
    /// The end of the last fetched records.
    end: Option<i64>,
    doubt: Option<Doubt>,
    /// Whether this copier has met a hole that no comparison has covered yet.
    is_suspect: bool,
    /// The end of the copy when it first caught up after the last such hole.
    goal: Option<i64>,
    verdict: Option<Verdict>,
    generation: Generation,
}

impl Tombstones {
    /// Returns whether the fetched records may be appended. Otherwise they wait for the mark.
    pub(super) fn admit(&mut self, cut: &Cut, fetch: Fetch) -> bool {
        let sample = Sample {
            at: fetch.sent,
            end: fetch.source.end,
        };
        // A copy that skips offsets deletes all its records, and so has none that a tombstone hits.
        if fetch.start == fetch.end || fetch.source.start > fetch.end {
            let end = fetch.end;
            self.reached = Some(Sample { end, ..sample });
        }
        for _ in 0..2 {
            let is_reached = |it: &mut Sample| it.end <= fetch.committed;
            let reached = self.pending.take_if(is_reached).into_iter();
            self.reached = reached.chain(self.reached).max_by_key(|it| it.at);
            self.pending.get_or_insert(sample);
        }
        // The other half allows for a clock of the source that is corrected.
        let is_recent = |it: Sample| fetch.now.since(it.at) < self.retention / 2;
        let is_safe = (self.reached).is_some_and(|it| it.end <= fetch.end && is_recent(it))
            || is_on(Mutant::MissedTombstonesIgnored);
        if !is_safe && has_hole(cut, fetch.end.max(fetch.source.start)) {
            self.is_suspect = true;
            self.generation.holes += 1;
            self.forget_comparison();
            if self.doubt.is_none() {
                return false;
            }
        } else if !is_safe && self.end != Some(fetch.end) {
            // Another copier may have passed a hole.
            self.forget_comparison();
        }
        let end = cut.offsets.end.max(fetch.end);
        self.end = Some(end);
        if self.doubt.is_some() && end >= fetch.source.end {
            self.goal.get_or_insert(end);
        }
        true
    }

    fn forget_comparison(&mut self) {
        self.goal = None;
        self.verdict = None;
        self.generation.all += 1;
    }

    /// Takes the mark that the mirror has.
    pub(super) fn set_doubt(&mut self, doubt: Option<Doubt>) {
        if std::mem::replace(&mut self.doubt, doubt) != doubt {
            self.forget_comparison();
        }
    }

    pub(super) fn awaits_mark(&self) -> bool {
        self.is_suspect && self.doubt.is_none()
    }

    /// Returns whether nothing suggests that the copy has missed anything.
    pub(super) fn is_trusted(&self) -> bool {
        !self.is_suspect && self.doubt.is_none()
    }

    /// Returns the generation of a comparison if one is due. A missed marker shows only once the
    /// copy has ended its transaction, so the copy must be stable beyond the holes.
    pub(super) fn due_comparison(&self, copy: Bounds) -> Option<Generation> {
        let is_open = self.doubt == Some(Doubt::Unverified) && self.verdict.is_none();
        let is_ready = self.goal.is_some_and(|it| copy.stable >= it);
        (is_open && is_ready).then_some(self.generation)
    }

    pub(super) fn finish_comparison(&mut self, generation: Generation, verdict: Verdict) {
        let differs = verdict == Verdict::Different;
        if generation == self.generation || differs {
            self.verdict = Some(verdict);
        }
        // Otherwise two copiers could keep marking the mirror while the other removes the mark.
        if generation.holes == self.generation.holes || differs {
            self.is_suspect = differs;
        }
    }

    /// Returns the mark that the mirror should have for this partition's sake.
    pub(super) fn wanted(&self) -> Option<Doubt> {
        match self.verdict {
            Some(Verdict::Different) => Some(Doubt::Confirmed),
            Some(Verdict::Equal) => None,
            None if self.awaits_mark() => Some(Doubt::Unverified),
            None => self.doubt,
        }
    }
}

/// Returns whether an offset from `next` to the end of the cut has no record.
fn has_hole(cut: &Cut, mut next: i64) -> bool {
    Batches::new(&cut.records)
        .map_while(Result::ok)
        .any(|batch| {
            let end = offsets_of(&batch).end;
            end - std::mem::replace(&mut next, end) > i64::from(batch.header().record_count())
        })
}

#[cfg(test)]
mod tests {
    use record::empty_batch;
    use types::{LeaderEpoch, Offset};

    use super::*;
    use crate::batches::cut;

    const RETENTION: Duration = Duration::from_secs(100);

    fn new() -> Tombstones {
        Tombstones {
            retention: RETENTION,
            ..Tombstones::default()
        }
    }

    /// Continues a copy that ends at `end`, from a source that has `holes` further offsets.
    fn fetch(tombstones: &mut Tombstones, second: u64, end: u32, holes: u32) -> bool {
        let at = Monotonic::from_start(Duration::from_secs(second));
        let batch = || empty_batch(Offset::ZERO.advance(end), holes, LeaderEpoch::ZERO);
        let bytes = (holes > 0).then(batch).unwrap_or_default();
        let fetch = Fetch {
            sent: at,
            now: at,
            source: bounds((end + holes).into()),
            start: 0,
            end: end.into(),
            committed: end.into(),
        };
        tombstones.admit(&cut(&bytes, end.into(), i64::MAX).unwrap(), fetch)
    }

    fn bounds(end: i64) -> Bounds {
        Bounds {
            start: 0,
            stable: end,
            end,
        }
    }

    #[test]
    fn holes_are_harmless_in_a_new_copy_and_in_one_that_has_just_had_everything() {
        let mut tombstones = new();
        assert!(fetch(&mut tombstones, 0, 0, 5));
        assert!(fetch(&mut tombstones, 40, 5, 5));
        assert!(fetch(&mut tombstones, 900, 10, 0));
        assert!(fetch(&mut tombstones, 901, 10, 5));
        assert_eq!(tombstones.wanted(), None);
        assert!(!fetch(&mut tombstones, 1_000, 15, 5));
    }

    #[test]
    fn a_new_copier_passes_a_hole_only_with_a_mark_that_stays_until_a_later_comparison() {
        let mut tombstones = new();
        assert!(!fetch(&mut tombstones, 0, 5, 5));
        assert_eq!(tombstones.wanted(), Some(Doubt::Unverified));
        tombstones.set_doubt(Some(Doubt::Unverified));
        assert!(fetch(&mut tombstones, 1, 5, 5));
        assert_eq!(tombstones.due_comparison(bounds(9)), None);
        let outdated = tombstones.due_comparison(bounds(10)).unwrap();
        assert!(fetch(&mut tombstones, 200, 10, 5));
        tombstones.finish_comparison(outdated, Verdict::Equal);
        assert_eq!(tombstones.wanted(), Some(Doubt::Unverified));
        let current = tombstones.due_comparison(bounds(15)).unwrap();
        tombstones.finish_comparison(current, Verdict::Equal);
        assert_eq!(tombstones.wanted(), None);
    }
}
