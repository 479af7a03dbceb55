//! Predicts how many batches a log's next direct write can carry (decision 0031).
//!
//! Producers send more batches once the previous ones are acknowledged. A write that starts at once
//! takes only those that were already waiting, so the batches in flight stay divided between two
//! writes, and each pays for a sync. On a saturated disk, it is cheaper to wait for all of them.

use std::time::Duration;

/// The longest wait, however slow the last write was.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// A write of this size is worth its sync.
const ENOUGH_SIZE: u64 = 512 * 1024;

/// An estimate of a log's next direct write, based on its last one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Forecast {
    batches: usize,
    wait_max: Duration,
}

impl Forecast {
    /// Describes the end of a write, at which the unacknowledged batches had these sizes.
    pub(crate) fn after(took: Duration, sizes: impl Iterator<Item = u64>) -> Self {
        Self {
            batches: count_below_enough(sizes).0,
            // A wrong forecast thus costs no more than the additional write would have.
            wait_max: took.min(WAIT_MAX),
        }
    }

    /// Returns whether a write should start with batches of these sizes.
    pub(crate) fn is_met(self, sizes: impl Iterator<Item = u64>) -> bool {
        let (count, is_enough) = count_below_enough(sizes);
        is_enough || count >= self.batches
    }

    /// Returns how long a write may wait for that.
    pub(crate) fn wait_max(self) -> Duration {
        self.wait_max
    }
}

/// Counts batches until they reach [`ENOUGH_SIZE`], and also returns whether they did.
fn count_below_enough(sizes: impl Iterator<Item = u64>) -> (usize, bool) {
    let (mut count, mut sum) = (0, 0);
    for size in sizes {
        (count, sum) = (count + 1, sum + size);
        if sum >= ENOUGH_SIZE {
            return (count, true);
        }
    }
    (count, false)
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    const BATCH: u64 = 64 * 1024;

    #[test]
    fn a_write_waits_for_as_many_batches_as_were_in_flight_or_for_enough_bytes() {
        assert!(Forecast::default().is_met(repeat_n(BATCH, 1)));
        for (in_flight, expected) in [(1, 1), (5, 5), (100, 8)] {
            let forecast = Forecast::after(WAIT_MAX, repeat_n(BATCH, in_flight));
            assert!(!forecast.is_met(repeat_n(BATCH, expected - 1)));
            assert!(forecast.is_met(repeat_n(BATCH, expected)));
            assert!(forecast.is_met(repeat_n(ENOUGH_SIZE, 1)));
        }
    }

    #[test]
    fn a_write_waits_no_longer_than_the_last_one_took() {
        let wait = |took| Forecast::after(took, repeat_n(BATCH, 5)).wait_max();
        assert_eq!(wait(WAIT_MAX / 10), WAIT_MAX / 10);
        assert_eq!(wait(WAIT_MAX * 10), WAIT_MAX);
    }
}
