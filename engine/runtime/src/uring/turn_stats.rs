//! Counts a shard's turns, and finds the CPU time and the task of the long ones.
//!
//! Reading a thread's CPU time takes a system call, so short turns share one reading. They are
//! assumed to have had the CPU throughout, and the remainder belongs to the last turn.

use std::time::Duration;

use crate::contract::Turns;

/// A turn with this much CPU time is long.
const LONG_MIN: Duration = Duration::from_millis(1);

/// The CPU time is read once turns have taken this long.
const UNSAMPLED_TIME_MAX: Duration = Duration::from_micros(200);

/// It is also read after this many turns, because the sleeps between them use CPU time too.
const UNSAMPLED_TURNS_MAX: u32 = 32;

/// A turn begins with the pump.
const START: (&str, Duration) = ("pump", Duration::ZERO);

#[derive(Debug)]
pub(super) struct TurnStats {
    turns: Turns,
    /// The running task, and the time within the turn at which it began.
    running: (&'static str, Duration),
    /// The task that has run longest in this turn, and for how long.
    longest: (&'static str, Duration),
    /// The last reading of the thread's CPU time.
    sampled: Duration,
    unsampled_time: Duration,
    unsampled_turns: u32,
}

impl TurnStats {
    pub(super) fn new(thread_time: Duration) -> Self {
        Self {
            turns: Turns::default(),
            running: START,
            longest: START,
            sampled: thread_time,
            unsampled_time: Duration::ZERO,
            unsampled_turns: 0,
        }
    }

    pub(super) fn turns(&self) -> Turns {
        self.turns.clone()
    }

    /// Consecutive tasks of one kind count as one, and need no reading of the turn's `elapsed` time.
    pub(super) fn begin_poll(&mut self, task: &'static str, elapsed: impl FnOnce() -> Duration) {
        if !std::ptr::eq(task, self.running.0) {
            let elapsed = elapsed();
            self.end_poll(elapsed);
            self.running = (task, elapsed);
        }
    }

    pub(super) fn end_turn(&mut self, ran: Duration, thread_time: impl FnOnce() -> Duration) {
        self.turns.durations.record(ran);
        if self.unsampled_time + ran >= UNSAMPLED_TIME_MAX
            || self.unsampled_turns == UNSAMPLED_TURNS_MAX
        {
            self.sample(ran, thread_time());
        } else {
            self.unsampled_time += ran;
            self.unsampled_turns += 1;
        }
        self.running = START;
        self.longest = START;
    }

    /// Leaves out time spent polling, which belongs to no turn.
    pub(super) fn exclude(&mut self, time: Duration) {
        self.unsampled_time += time;
    }

    fn sample(&mut self, ran: Duration, thread_time: Duration) {
        let before = self.sampled + self.unsampled_time;
        let used = thread_time.saturating_sub(before).min(ran);
        self.sampled = thread_time;
        self.unsampled_time = Duration::ZERO;
        self.unsampled_turns = 0;
        self.turns.cpu_time_max = self.turns.cpu_time_max.max(used);
        if used >= LONG_MIN {
            self.end_poll(ran);
            // The type of a future is named after the function that contains it.
            let task = self.longest.0.trim_end_matches("::{{closure}}");
            *self.turns.long.entry(task).or_default() += 1;
        }
    }

    fn end_poll(&mut self, elapsed: Duration) {
        let (task, began) = self.running;
        let ran = elapsed.saturating_sub(began);
        if ran > self.longest.1 {
            self.longest = (task, ran);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn micros(count: u64) -> Duration {
        Duration::from_micros(count)
    }

    #[test]
    fn a_long_turn_names_the_task_that_ran_longest() {
        let mut stats = TurnStats::new(micros(7));
        stats.end_turn(micros(100), || panic!("a short turn makes no system call"));
        for (task, at) in [("first", 10), ("slow::{{closure}}", 300), ("last", 1_200)] {
            stats.begin_poll(task, || micros(at));
        }
        stats.end_turn(micros(1_500), || micros(1_507));
        let turns = stats.turns();
        assert_eq!(turns.cpu_time_max, micros(1_400));
        assert_eq!(Vec::from_iter(turns.long), [("slow", 1)]);
    }

    #[test]
    fn a_preempted_turn_is_not_long() {
        let mut stats = TurnStats::new(Duration::ZERO);
        stats.end_turn(micros(9_500), || micros(80));
        let turns = stats.turns();
        assert_eq!(turns.durations.sum(), micros(9_500));
        assert_eq!(turns.cpu_time_max, micros(80));
        assert!(turns.long.is_empty());
    }
}
