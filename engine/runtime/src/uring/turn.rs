//! Measures turns. A turn is the time for which a shard's tasks run without I/O being polled.
//!
//! A new turn begins with each iteration of the pump, and whenever glommio has run its reactor.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use types::Monotonic;

use super::slice::Slice;
use super::turn_stats::TurnStats;
use super::watchdog::Heartbeat;
use super::{clock, sys};
use crate::contract::IoBackend;

/// The duration after which `yield_if_due` ends a turn, so that I/O is polled.
pub(super) const TURN_MAX: Duration = Duration::from_micros(200);

/// Tracks the shard's current turn. A run of the reactor is only noticed at the next poll of a
/// task.
#[derive(Debug)]
pub(super) struct Turn {
    has_reactor: bool,
    began: Cell<Monotonic>,
    /// The time of the last reactor run.
    in_reactor: Cell<Monotonic>,
    /// The time since the last reactor run that the pump has already counted or spent asleep.
    accounted: Cell<Duration>,
    /// The number of task polls so far.
    polls: Cell<u64>,
    /// The total duration of the turns that have ended.
    busy: Cell<Duration>,
    heartbeat: Arc<Heartbeat>,
    pub(super) stats: RefCell<TurnStats>,
    pub(super) slice: Slice,
}

impl Turn {
    pub(super) fn new(heartbeat: Arc<Heartbeat>, backend: IoBackend) -> Self {
        let now = clock::now();
        Self {
            has_reactor: backend == IoBackend::Uring,
            began: Cell::new(now),
            in_reactor: Cell::new(now),
            accounted: Cell::new(Duration::ZERO),
            polls: Cell::new(0),
            busy: Cell::new(Duration::ZERO),
            heartbeat,
            stats: RefCell::new(TurnStats::new(sys::thread_time())),
            slice: Slice::default(),
        }
    }

    pub(super) fn record_poll(&self, task: &'static str) {
        self.polls.set(self.polls.get() + 1);
        self.refresh();
        let elapsed = || clock::now().since(self.began());
        self.stats.borrow_mut().begin_poll(task, elapsed);
    }

    /// Counts as a poll, because the destructors of a cancelled task may wake other tasks.
    pub(super) fn record_drop(&self) {
        self.polls.set(self.polls.get() + 1);
    }

    /// Returns the number of task polls so far. If it is unchanged, no task has run.
    pub(super) fn polls(&self) -> u64 {
        self.polls.get()
    }

    /// Starts a new turn if the reactor has run since the last call. The previous turn's duration
    /// excludes time spent asleep.
    ///
    /// This takes 8 ns, and reads the clock only once per turn.
    pub(super) fn refresh(&self) {
        if !self.has_reactor {
            return;
        }
        // glommio adds to this before each run of its reactor, and reading it resets it.
        let ran = glommio::executor().executor_stats().total_runtime();
        if !ran.is_zero() {
            self.began.set(clock::now());
            self.in_reactor.set(self.began());
            self.end(ran.saturating_sub(self.accounted.take()));
        }
    }

    /// Records a reactor run directly, because `refresh` only notices one at the next poll.
    pub(super) fn record_reactor_run(&self) {
        self.in_reactor.set(clock::now());
    }

    /// Returns the time since the last reactor run.
    pub(super) fn since_reactor_run(&self, now: Monotonic) -> Duration {
        now.since(self.in_reactor.get())
    }

    /// Starts a new turn, and returns the duration of the previous one.
    pub(super) fn next(&self) -> Duration {
        let ran = self.restart();
        self.end(ran);
        ran
    }

    fn end(&self, ran: Duration) {
        self.busy.update(|busy| busy + ran);
        self.heartbeat.turn(ran);
        self.stats.borrow_mut().end_turn(ran, sys::thread_time);
    }

    pub(super) fn busy_time(&self) -> Duration {
        self.busy.get()
    }

    /// Starts a new turn without counting the elapsed time as a turn, as after a sleep. Returns the
    /// elapsed time.
    pub(super) fn restart(&self) -> Duration {
        let now = clock::now();
        let elapsed = now.since(self.began.replace(now));
        self.accounted.set(self.accounted.get() + elapsed);
        elapsed
    }

    pub(super) fn began(&self) -> Monotonic {
        self.began.get()
    }

    /// Returns whether the turn has exceeded [`TURN_MAX`].
    pub(super) fn is_due(&self) -> bool {
        clock::now() > self.began().after(TURN_MAX)
    }
}
