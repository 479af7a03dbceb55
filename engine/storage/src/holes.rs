//! What could not be read when the past of a log was loaded.
//!
//! The leader epochs and the producers of those batches are not known. A log that is alone has to do without
//! them. A replica gets them back with a repair, and until then gives no answer that depends on them.

use std::time::Duration;

use types::{Monotonic, Offset};

use crate::error::ReadError;

/// So long idempotent producers wait for a repair. After that, no replica is expected to have the batches.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(30);

/// Damaged batches that follow each other in one segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hole {
    pub(crate) segment: Offset,
    /// Where the first of them starts.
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
    pub(crate) fn is_awaited(&self) -> bool {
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

    /// Notes a hole, which may continue the last one.
    pub(crate) fn note(&mut self, hole: Hole) {
        match self.0.last_mut() {
            Some(last) if (last.segment, last.next) == (hole.segment, hole.first) => {
                last.next = hole.next;
            }
            _ => self.0.push(hole),
        }
    }

    /// Forgets those of a repaired segment; returns whether it had any.
    pub(crate) fn fill(&mut self, segment: Offset) -> bool {
        let count = self.0.len();
        self.0.retain(|hole| hole.segment != segment);
        self.0.len() < count
    }

    /// Notes that a missing segment was divided at an offset.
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

    /// Forgets what lies behind a cut.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.0.retain(|hole| hole.first < end);
        if let Some(last) = self.0.last_mut() {
            last.next = last.next.min(end);
        }
    }
}
