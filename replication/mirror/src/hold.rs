//! Keeps records in a mirror after its source has deleted them, while a group may still need them.
//!
//! An application may delete records as soon as it has processed them, as Kafka Streams does. On
//! the target, its group passes them only with the next checkpoint.

use std::time::Duration;

use types::Monotonic;

use crate::mutants::{Mutant, is_on};

/// Offsets can wait for ever, so a record is held for between once and twice this time.
pub(super) const HOLD_TIME: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub(super) struct Hold {
    /// The highest log start that the source has shown.
    source_start: i64,
    /// The offset below which the mirror may delete.
    released: i64,
    /// A log start that is held, and the time at which it is released in any case.
    due: Option<(i64, Monotonic)>,
}

impl Hold {
    /// Takes the source's log start. Returns whether records have been held for too long, and are
    /// released now.
    pub(super) fn observe(&mut self, source_start: i64, now: Monotonic) -> bool {
        self.source_start = self.source_start.max(source_start);
        let overdue = self.due.filter(|it| it.1 <= now);
        if let Some((start, _)) = overdue {
            self.release(start);
        }
        if let Some(start) = self.held() {
            self.due
                .get_or_insert_with(|| (start, now.after(HOLD_TIME)));
        }
        overdue.is_some()
    }

    /// Returns the source's log start if the mirror may not follow it yet.
    pub(super) fn held(&self) -> Option<i64> {
        Some(self.source_start).filter(|&it| it > self.released)
    }

    pub(super) fn release(&mut self, start: i64) {
        self.released = self.released.max(start);
        self.due.take_if(|it| it.0 <= self.released);
    }

    /// Returns the part of a log start of the source that the mirror may follow.
    pub(super) fn limit(&self, start: i64) -> i64 {
        if is_on(Mutant::TrimsBeforeOffsets) {
            return start;
        }
        start.min(self.released)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_held_until_they_are_released_but_not_for_ever() {
        let after = |count| Monotonic::from_start(HOLD_TIME * count);
        let mut hold = Hold::default();
        assert!(!hold.observe(10, after(0)));
        hold.release(4);
        assert_eq!((hold.held(), hold.limit(10)), (Some(10), 4));
        assert!(hold.observe(20, after(1)));
        assert_eq!(hold.limit(20), 10);
        hold.release(20);
        assert!(!hold.observe(30, after(9)));
        assert_eq!((hold.limit(30), hold.limit(15)), (20, 15));
    }
}
