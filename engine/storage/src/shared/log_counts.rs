//! Counts what each log keeps in memory, such as producers, to find the log with the most.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use types::Incarnation;

/// The counts of a store's logs.
///
/// Invariants:
/// 1. Each log with a nonzero count appears once in `by_count`, with the same count as in `by_log`.
/// 2. `total` is the sum of all counts.
#[derive(Debug, Default)]
pub(crate) struct LogCounts {
    by_log: BTreeMap<Incarnation, Count>,
    by_count: BTreeSet<(Count, Incarnation)>,
    total: usize,
    changes: u64,
}

/// A log's count, and when it last changed. Of two equal counts the more recently changed
/// one sorts lower, so that eviction rotates among such logs.
type Count = (usize, Reverse<u64>);

impl LogCounts {
    /// Sets a log's count, in logarithmic time.
    pub(crate) fn set(&mut self, log: Incarnation, count: usize) {
        let known = self.by_log.get(&log).copied();
        let before = known.map_or(0, |(before, _)| before);
        if count == before {
            return;
        }
        if let Some(known) = known {
            self.by_log.remove(&log);
            self.by_count.remove(&(known, log));
        }
        if count > 0 {
            self.changes += 1;
            let counted = (count, Reverse(self.changes));
            self.by_log.insert(log, counted);
            self.by_count.insert((counted, log));
        }
        self.total = self.total - before + count;
        assert_eq!(self.by_log.len(), self.by_count.len()); // invariant 1
    }

    pub(crate) fn total(&self) -> usize {
        self.total
    }

    /// Returns the log with the highest count. Ties go to the log whose count has been unchanged
    /// the longest.
    pub(crate) fn largest(&self) -> Option<Incarnation> {
        self.by_count.last().map(|&(_, log)| log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_log_is_found_and_ties_rotate() {
        let mut counts = LogCounts::default();
        assert_eq!((counts.total(), counts.largest()), (0, None));
        for (log, count) in [(1, 2), (2, 3), (3, 1)] {
            counts.set(Incarnation(log), count);
        }
        assert_eq!(
            (counts.total(), counts.largest()),
            (6, Some(Incarnation(2)))
        );
        counts.set(Incarnation(3), 3);
        assert_eq!(counts.largest(), Some(Incarnation(2)));
        counts.set(Incarnation(2), 2);
        counts.set(Incarnation(2), 3);
        assert_eq!(
            (counts.total(), counts.largest()),
            (8, Some(Incarnation(3)))
        );
        // Setting the same count again changes nothing.
        counts.set(Incarnation(3), 3);
        assert_eq!(counts.largest(), Some(Incarnation(3)));
        for log in 1..=3 {
            counts.set(Incarnation(log), 0);
        }
        assert_eq!((counts.total(), counts.largest()), (0, None));
        assert!(counts.by_log.is_empty() && counts.by_count.is_empty());
    }
}
