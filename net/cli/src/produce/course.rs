//! Decides when `riverrun produce` stops reading, how long it waits, and whether it commits. This
//! state machine does no I/O.
//!
//! ```text
//!   Reading ── end of input, signal, error or rejection ──► Draining ──► Ended: commit or abort
//! ```
//!
//! Invariants:
//! 1. The command succeeds only if it has read all of its input and every record was delivered.
//! 2. A transaction is committed only in that case, and never after a signal. Ctrl-C also ends the
//!    program that writes the input, so an end that is seen first proves nothing.
//! 3. Nothing is read after a signal, an error or a rejected record.
//! 4. After a signal, a transaction ends at once, and any other run within [`INTERRUPTED_WAIT_MAX`].
//! 5. Otherwise the command waits for every outcome, unless the wait itself fails.

use std::time::Duration;

use types::Monotonic;

/// The time to wait for responses after a signal. The command must exit within two seconds.
const INTERRUPTED_WAIT_MAX: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Plain,
    /// All records belong to one transaction.
    Transactional,
}

/// What the session has observed. It may report a signal or a rejection more than once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    EndOfInput,
    Signal,
    /// The last step has failed.
    Error,
    /// A record has failed.
    Rejection,
}

/// What the session must do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Send more of the input.
    Read,
    /// Wait for outcomes.
    Drain,
    End(Ending),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ending {
    /// The first reason why the command fails, if it does.
    pub(super) stop: Option<Stop>,
    /// The fate of the transaction, if there is one.
    pub(super) decision: Option<Decision>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Signal,
    Error,
    Rejection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Commit,
    Abort,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Reading,
    Draining,
    Ended,
}

/// The course of one run of the command.
#[derive(Debug)]
pub(super) struct Course {
    mode: Mode,
    phase: Phase,
    stop: Option<Stop>,
    is_signalled: bool,
    /// The end of the wait that follows a signal.
    deadline: Option<Monotonic>,
}

impl Course {
    pub(super) fn new(mode: Mode) -> Self {
        Self {
            mode,
            phase: Phase::Reading,
            stop: None,
            is_signalled: false,
            deadline: None,
        }
    }

    pub(super) fn handle(&mut self, event: Event) {
        self.is_signalled |= event == Event::Signal;
        let stop = match event {
            Event::EndOfInput => None,
            // With all of the input sent, a run without a transaction can still succeed.
            Event::Signal if self.phase != Phase::Reading && self.mode == Mode::Plain => None,
            Event::Signal => Some(Stop::Signal),
            Event::Error => Some(Stop::Error),
            Event::Rejection => Some(Stop::Rejection),
        };
        self.stop = self.stop.or(stop);
        self.phase = match (self.phase, event) {
            (Phase::Draining, Event::Error) | (Phase::Ended, _) => Phase::Ended,
            (Phase::Reading | Phase::Draining, _) => Phase::Draining,
        };
    }

    /// Returns the next step, given the number of records that have no outcome yet.
    pub(super) fn step(&mut self, now: Monotonic, unsettled: u64) -> Step {
        let is_transactional = self.mode == Mode::Transactional;
        match self.phase {
            Phase::Reading => return Step::Read,
            Phase::Draining if unsettled > 0 && !self.is_signalled => return Step::Drain,
            Phase::Draining if unsettled > 0 && !is_transactional => {
                let deadline = self
                    .deadline
                    .get_or_insert_with(|| now.after(INTERRUPTED_WAIT_MAX));
                if now < *deadline {
                    return Step::Drain;
                }
                self.stop.get_or_insert(Stop::Signal);
            }
            Phase::Draining | Phase::Ended => {}
        }
        self.phase = Phase::Ended;
        let decision = self.stop.map_or(Decision::Commit, |_| Decision::Abort);
        Step::End(Ending {
            stop: self.stop,
            decision: is_transactional.then_some(decision),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// What happens during one step of a session.
    #[derive(Clone, Copy, Debug)]
    struct Turn {
        took_ms: u64,
        pushed: u64,
        settled: u64,
        event: Option<Event>,
        is_signalled: bool,
    }

    /// Ends the input and settles all records, so that every run comes to an end.
    const LAST_TURN: Turn = Turn {
        took_ms: 1,
        pushed: 0,
        settled: u64::MAX,
        event: Some(Event::EndOfInput),
        is_signalled: false,
    };

    fn turns() -> impl Strategy<Value = Vec<Turn>> {
        let event = prop_oneof![
            20 => Just(None),
            6 => Just(Some(Event::EndOfInput)),
            1 => Just(Some(Event::Error)),
            1 => Just(Some(Event::Rejection)),
        ];
        let parts = (
            0..600_u64,
            0..6_u64,
            0..3_u64,
            event,
            prop::bool::weighted(0.08),
        );
        let turn = parts.prop_map(|(took_ms, pushed, settled, event, is_signalled)| Turn {
            took_ms,
            pushed,
            settled,
            event,
            is_signalled,
        });
        prop::collection::vec(turn, 0..30)
    }

    /// What has really happened in a run.
    #[derive(Debug, Default)]
    struct World {
        now_ms: u64,
        unsettled: u64,
        /// The events so far, each with the step that it has followed.
        events: Vec<(Event, Step)>,
        signal_ms: Option<u64>,
    }

    impl World {
        fn has(&self, event: Event) -> bool {
            self.events.iter().any(|it| it.0 == event)
        }

        fn waited(&self) -> Option<Duration> {
            (self.signal_ms).map(|since| Duration::from_millis(self.now_ms - since))
        }

        fn play(&mut self, course: &mut Course, step: Step, turn: Turn) {
            self.now_ms += turn.took_ms;
            self.unsettled += if step == Step::Read { turn.pushed } else { 0 };
            self.unsettled = self.unsettled.saturating_sub(turn.settled);
            let event = turn
                .event
                .filter(|&it| it != Event::EndOfInput || step == Step::Read);
            if turn.is_signalled {
                self.signal_ms.get_or_insert(self.now_ms);
            }
            for event in event
                .into_iter()
                .chain(self.signal_ms.map(|_| Event::Signal))
            {
                self.events.push((event, step));
                course.handle(event);
            }
        }

        fn check_step(&self, mode: Mode, step: Step) {
            assert_eq!(step == Step::Read, self.events.is_empty(), "invariant 3");
            if let Some(waited) = self.waited() {
                assert!(
                    mode == Mode::Plain && waited < INTERRUPTED_WAIT_MAX,
                    "invariant 4"
                );
            }
            assert!(
                step == Step::Read || self.unsettled > 0,
                "it waits for nothing"
            );
        }

        fn check_ending(&self, mode: Mode, ending: Ending) {
            let is_transactional = mode == Mode::Transactional;
            let is_cancelled = is_transactional && self.has(Event::Signal);
            let is_complete = self.has(Event::EndOfInput)
                && self.unsettled == 0
                && !self.has(Event::Error)
                && !self.has(Event::Rejection);
            let succeeds = is_complete && !is_cancelled;
            assert_eq!(ending.stop.is_none(), succeeds, "invariant 1");
            let decision = if succeeds {
                Decision::Commit
            } else {
                Decision::Abort
            };
            assert_eq!(
                ending.decision,
                is_transactional.then_some(decision),
                "invariant 2"
            );
            let may_give_up = is_cancelled
                || self.waited() >= Some(INTERRUPTED_WAIT_MAX)
                || self.events.contains(&(Event::Error, Step::Drain));
            assert!(self.unsettled == 0 || may_give_up, "invariant 5");
            let cause = ending.stop.map(|stop| match stop {
                Stop::Signal => Event::Signal,
                Stop::Error => Event::Error,
                Stop::Rejection => Event::Rejection,
            });
            assert!(
                cause.is_none_or(|it| self.has(it)),
                "the reason is invented"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn the_invariants_hold_for_any_order_of_events(is_plain: bool, turns in turns()) {
            let mode = if is_plain { Mode::Plain } else { Mode::Transactional };
            let mut course = Course::new(mode);
            let mut world = World::default();
            let mut turns = turns.into_iter().chain([LAST_TURN]);
            loop {
                let now = Monotonic::from_start(Duration::from_millis(world.now_ms));
                let step = course.step(now, world.unsettled);
                if let Step::End(ending) = step {
                    world.check_ending(mode, ending);
                    break;
                }
                world.check_step(mode, step);
                world.play(&mut course, step, turns.next().expect("the run has ended by now"));
            }
        }
    }
}
