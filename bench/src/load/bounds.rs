//! Checks the high watermark and the last stable offset of a partition against what the same
//! connection has seen before. Consumers compute their lag and the end of a log from them.
//!
//! Kafka reads both before the records. They may therefore trail the records of their own response,
//! but not those of an earlier one. A negative offset is unknown.

use std::ops::Range;

use record::BatchHeader;

#[derive(Debug, Default)]
pub(super) struct Bounds {
    /// The offset that the high watermark is known to have reached.
    pub(super) reached: i64,
    /// The same for the last stable offset.
    stable: i64,
    log_start: i64,
    /// The offset at which a transaction must start, because the last stable offset has waited there.
    held_at: Option<i64>,
    /// The latest consecutive offsets that were read and belong to no transaction.
    plain: Range<i64>,
}

impl Bounds {
    /// Takes the offsets of a response, before its batches. The error completes "the partition".
    pub(super) fn update(
        &mut self,
        log_start: i64,
        last_stable: i64,
        high_watermark: i64,
    ) -> Result<(), &'static str> {
        if (0..self.reached).contains(&high_watermark) {
            return Err("has a high watermark that has moved back");
        }
        if (0..self.stable).contains(&last_stable) {
            return Err("has a last stable offset that has moved back");
        }
        // Retention may have removed the start of an open transaction.
        let is_cut = log_start > 0 && last_stable <= log_start;
        if (0..self.reached).contains(&last_stable) && !is_cut {
            self.held_at = Some(last_stable);
        }
        self.reached = self.reached.max(high_watermark);
        self.stable = self.stable.max(last_stable);
        self.log_start = self.log_start.max(log_start);
        self.check_held()
    }

    /// Takes a batch that was read.
    pub(super) fn read(
        &mut self,
        header: &BatchHeader,
        reads_committed: bool,
    ) -> Result<(), &'static str> {
        let base = header.base_offset().get();
        let end = base.saturating_add(i64::from(header.last_offset_delta()) + 1);
        self.reached = self.reached.max(end);
        if reads_committed {
            self.stable = self.stable.max(end);
        }
        if !header.attributes().is_transactional() {
            if base != self.plain.end {
                self.plain.start = base;
            }
            self.plain.end = end;
        }
        self.check_held()
    }

    /// Returns an offset that the log must have reached.
    pub(super) fn claimed_end(&self) -> i64 {
        self.reached.max(self.stable).max(self.log_start)
    }

    fn check_held(&self) -> Result<(), &'static str> {
        if self.held_at.is_some_and(|it| self.plain.contains(&it)) {
            return Err("has a last stable offset that trails without an open transaction");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_stable_offset_may_trail_only_where_a_transaction_can_be_open() {
        for (log_start, last_stable, is_valid) in [
            (0, -1, true),
            (0, 1, false),
            (0, 4, true),
            (0, 5, false),
            (5, 5, true),
            (0, 9, true),
        ] {
            let mut bounds = Bounds {
                reached: 9,
                stable: 2,
                plain: 5..9,
                ..Bounds::default()
            };
            let outcome = bounds.update(log_start, last_stable, 12);
            assert_eq!(outcome.is_ok(), is_valid, "{log_start} {last_stable}");
        }
    }
}
