//! Adds up the time for which a future waits in each [`Phase`].
//!
//! A wait ends at the start of the turn in which its task runs again, so it costs one clock read.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::time::Duration;

use types::Monotonic;

use crate::clock::{coarse_now, now};
use crate::phase::Phase;

/// The microseconds in each phase. They wrap, so a difference is right for up to 71 minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits([u32; Phase::ALL.len()]);

impl Waits {
    pub fn of(&self, phase: Phase) -> Duration {
        Duration::from_micros(u64::from(self.0[phase as usize]))
    }

    /// Returns the microseconds in the order of [`Phase::ALL`].
    pub fn as_micros(&self) -> &[u32; Phase::ALL.len()] {
        &self.0
    }

    #[must_use]
    pub fn minus(mut self, other: Self) -> Self {
        for (own, &other) in self.0.iter_mut().zip(&other.0) {
            *own = own.wrapping_sub(other);
        }
        self
    }

    /// Returns phases that add up to `total`. [`Phase::Shard`] gets what the others leave.
    #[must_use]
    pub fn within(mut self, total: Duration) -> Self {
        let mut left = micros(total);
        for time in &mut self.0 {
            *time = left.min(*time);
            left -= *time;
        }
        self.0[Phase::Shard as usize] += left;
        self
    }

    fn plus(mut self, phase: Phase, time: Duration) -> Self {
        let own = &mut self.0[phase as usize];
        *own = own.wrapping_add(micros(time));
        self
    }
}

fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

/// Measures the waits of one future at a time.
#[derive(Clone, Debug, Default)]
pub struct Stopwatch {
    ended: Cell<Waits>,
    current: Cell<Option<(Phase, Monotonic)>>,
}

impl Stopwatch {
    pub fn measure<F: Future + Unpin>(&self, mut future: F) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            if let Some((phase, since)) = self.current.take() {
                self.record(phase, coarse_now().since(since));
            }
            // Another task may have left its mark.
            Phase::take_mark();
            let polled = Pin::new(&mut future).poll(context);
            let phase = Phase::take_mark().filter(|&it| it != Phase::Shard && polled.is_pending());
            self.current.set(phase.map(|phase| (phase, now())));
            polled
        })
    }

    /// Adds a wait that was measured elsewhere, such as on another shard.
    pub fn record(&self, phase: Phase, time: Duration) {
        self.ended.set(self.ended.get().plus(phase, time));
    }

    /// Returns the waits so far, including the current one.
    pub fn waits(&self) -> Waits {
        let ended = self.ended.get();
        match self.current.get() {
            Some((phase, since)) => ended.plus(phase, coarse_now().since(since)),
            None => ended,
        }
    }

    pub fn reset(&self) {
        self.ended.set(Waits::default());
        self.current.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phases_add_up_to_the_total_even_after_a_counter_has_wrapped() {
        let millis = Duration::from_millis;
        let before = Waits::default().plus(Phase::Disk, Duration::MAX);
        let waits = before.plus(Phase::Disk, millis(3)).minus(before);
        for (total, disk, shard) in [(5, 3, 2), (2, 2, 0)] {
            let waits = waits.within(millis(total));
            assert_eq!(waits.of(Phase::Disk), millis(disk));
            assert_eq!(waits.of(Phase::Shard), millis(shard));
        }
    }
}
