//! Tracks which parts of a journal file still have records, and when they must be gone. This module
//! does no I/O.
//!
//! ```text
//!   | head | chunks of the latest use | records of earlier uses | zeros |
//!   0                                end                    older.end
//! ```

use std::ops::Range;
use std::time::Duration;

use types::Monotonic;
use types::size::block_ceil;

/// Records are erased at this age. It is shortly after the latest time of their checkpoint, so that a
/// ring under load has overwritten them by then.
const AGE_MAX: Duration = Duration::from_secs(75);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Remains {
    /// The number of times that the file has come into use.
    uses: u64,
    /// The end of the latest use, once that is over.
    end: u64,
    /// The deadline for the records of that use, if it has any.
    due: Option<Monotonic>,
    older: Option<Older>,
}

#[derive(Clone, Copy, Debug)]
struct Older {
    end: u64,
    due: Monotonic,
}

/// Blocks that have to be overwritten with zeros.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Erasure {
    pub(super) range: Range<u64>,
    pub(super) due: Monotonic,
    uses: u64,
}

impl Erasure {
    pub(super) fn includes_head(&self) -> bool {
        self.range.start == 0
    }
}

impl Remains {
    /// Describes a file of `size` bytes that may have records of an earlier run anywhere.
    pub(crate) fn unknown(size: u64, now: Monotonic) -> Self {
        Self {
            end: size,
            due: Some(now.after(AGE_MAX)),
            ..Self::default()
        }
    }

    pub(super) fn begin_use(&mut self) {
        if let Some(due) = self.due.take() {
            let older = self.older.get_or_insert(Older { end: 0, due });
            older.end = older.end.max(self.end);
        }
        self.uses += 1;
    }

    pub(super) fn has_older(&self) -> bool {
        self.older.is_some()
    }

    /// Notes that the current use has records. Returns whether they are its first.
    pub(super) fn add_records(&mut self, now: Monotonic) -> bool {
        let is_first = self.due.is_none();
        if is_first {
            self.due = Some(now.after(AGE_MAX));
        }
        is_first
    }

    /// Notes that the current use has overwritten everything up to `position`, and is over.
    pub(super) fn end_use(&mut self, position: u64) {
        self.end = block_ceil(position);
        self.older.take_if(|it| it.end <= self.end);
    }

    /// Returns the part after the latest use, which no replay needs.
    pub(super) fn after_use(&self) -> Option<Erasure> {
        let older = self.older?;
        Some(self.erasure(self.end..older.end, older.due))
    }

    /// Returns the whole used part of a free file, if its latest use has records.
    pub(super) fn with_records(&self) -> Option<Erasure> {
        self.used(self.due?)
    }

    /// Returns the whole used part of a free file, even if that is only a head.
    pub(super) fn used(&self, due: Monotonic) -> Option<Erasure> {
        let end = self.older.map_or(self.end, |it| it.end);
        (end > 0).then(|| self.erasure(0..end, due))
    }

    fn erasure(&self, range: Range<u64>, due: Monotonic) -> Erasure {
        let uses = self.uses;
        Erasure { range, due, uses }
    }

    /// Returns `false` if the file has come into use again, which ends an erasure.
    pub(super) fn allows(&self, erasure: &Erasure) -> bool {
        self.uses == erasure.uses
    }

    pub(super) fn complete(&mut self, erasure: &Erasure) {
        if self.allows(erasure) {
            self.older = None;
            if erasure.includes_head() {
                self.end = 0;
                self.due = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use types::BLOCK_SIZE;

    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic::ZERO.after(Duration::from_secs(seconds))
    }

    fn fill(remains: &mut Remains, seconds: u64, blocks: u64) {
        remains.begin_use();
        remains.add_records(at(seconds));
        remains.end_use(blocks * BLOCK_SIZE - 1);
    }

    #[test]
    fn records_keep_their_deadline_until_they_are_overwritten() {
        let mut remains = Remains::default();
        for (seconds, blocks) in [(0, 9), (10, 7), (20, 8)] {
            fill(&mut remains, seconds, blocks);
        }
        let end = remains.after_use().unwrap();
        assert_eq!(end.range, 8 * BLOCK_SIZE..9 * BLOCK_SIZE);
        assert_eq!(end.due, at(75));
        let whole = remains.with_records().unwrap();
        assert_eq!((whole.range, whole.due), (0..9 * BLOCK_SIZE, at(95)));
        fill(&mut remains, 30, 9);
        assert_eq!(remains.after_use(), None);
    }

    #[test]
    fn an_erasure_counts_only_if_the_file_has_not_been_used_since() {
        let mut remains = Remains::unknown(9 * BLOCK_SIZE, at(0));
        let overtaken = remains.with_records().unwrap();
        fill(&mut remains, 80, 2);
        remains.complete(&overtaken);
        let whole = remains.with_records().unwrap();
        assert_eq!(whole.range, 0..9 * BLOCK_SIZE);
        remains.complete(&whole);
        assert_eq!(remains.used(at(0)), None);
    }
}
