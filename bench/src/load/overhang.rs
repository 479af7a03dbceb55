//! The batches that linger across the start or the end of a measurement. That wait is the
//! generator's own, so it must not lower the broker's rate.

use std::time::Duration;

use crate::tally::Counts;
use crate::units::as_f64;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Overhang {
    /// Records that were due in the measurement, but joined a batch of the warm-up.
    pub(super) early_records: u64,
    /// The time from the end of the schedule until the last batch was ready.
    pub(super) linger: Duration,
}

impl Overhang {
    pub(super) fn add(&mut self, other: Self) {
        self.early_records += other.early_records;
        self.linger = self.linger.max(other.linger);
    }

    /// Returns the time by which the totals of `acked` are divided to get their rates.
    pub(super) fn rate_time(
        self,
        acked: &Counts,
        elapsed: Duration,
        schedule_s: Option<f64>,
    ) -> Duration {
        let own = as_f64(acked.volume.records.max(1));
        let share = own / (own + as_f64(self.early_records));
        let schedule = Duration::from_secs_f64(schedule_s.unwrap_or_default() * share);
        acked.own_time(elapsed.saturating_sub(self.linger), schedule)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lingering_does_not_lower_a_rate_but_a_slow_broker_does() {
        let mut acked = Counts::new();
        acked.volume.records = 300;
        acked.warm_up.records = 200;
        let overhang = Overhang {
            early_records: 100,
            linger: Duration::from_secs(2),
        };
        let time = |seconds| overhang.rate_time(&acked, Duration::from_secs(seconds), Some(4.0));
        assert_eq!([6, 12].map(time), [3, 6].map(Duration::from_secs));
    }
}
