//! Holes: ranges of damaged batches that were skipped when a log was loaded.
//!
//! The leader epochs and producers of those batches are unknown. An unreplicated log has to do
//! without them. A replica restores them by a repair, and until then rejects requests that depend
//! on them.

use std::time::Duration;

use types::{Monotonic, Offset};

use crate::error::ReadError;

/// The time for which idempotent producers wait for a repair. After that, no replica is expected to
/// have the batches.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(30);

/// Consecutive damaged batches in one segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hole {
    pub(crate) segment: Offset,
    /// The position of the first damaged batch.
    pub(crate) position: u64,
    pub(crate) first: Offset,
    pub(crate) next: Offset,
    pub(crate) found_at: Monotonic,
}

impl Hole {
    pub(crate) fn error(&self) -> ReadError {
        ReadError::Corrupt {
            segment: self.segment,
            position: self.position,
        }
    }

    /// Returns whether a repair is still worth waiting for.
    pub(crate) fn is_repair_expected(&self) -> bool {
        runtime::now() < self.found_at.after(REPAIR_TIME_MAX)
    }
}

/// The holes of a log, in offset order.
#[derive(Debug, Default)]
pub(crate) struct Holes(Vec<Hole>);

impl Holes {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Hole> {
        self.0.iter()
    }

    /// Adds a hole, merging it with the last one if they are adjacent.
    pub(crate) fn record(&mut self, hole: Hole) {
        match self.0.last_mut() {
            Some(last) if (last.segment, last.next) == (hole.segment, hole.first) => {
                last.next = hole.next;
            }
            _ => self.0.push(hole),
        }
    }

    /// Removes the holes of a repaired segment, and returns whether it had any.
    pub(crate) fn fill(&mut self, segment: Offset) -> bool {
        let count = self.0.len();
        self.0.retain(|hole| hole.segment != segment);
        self.0.len() < count
    }

    /// Splits the hole of a missing segment that was divided at offset `at`.
    pub(crate) fn split(&mut self, segment: Offset, at: Offset) {
        let is_divided = |hole: &Hole| hole.segment == segment && at < hole.next;
        let Some(index) = self.0.iter().position(is_divided) else {
            return;
        };
        let hole = self.0.remove(index);
        let rest = Hole {
            segment: at,
            first: at,
            ..hole
        };
        self.0
            .splice(index..index, [Hole { next: at, ..hole }, rest]);
    }

    /// Removes everything at or after `end`.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.0.retain(|hole| hole.first < end);
        if let Some(last) = self.0.last_mut() {
            last.next = last.next.min(end);
        }
    }
}
