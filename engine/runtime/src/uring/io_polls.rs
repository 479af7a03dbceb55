//! Lets a task yield until the pump has polled all I/O.
//!
//! glommio's `yield_now` would only requeue the task behind those that are already runnable.
//!
//! Each task that resumes takes at least one step, so many of them would add up to a long turn.
//! They therefore share a budget. The rest keep their places for the next poll, and the first in
//! line always resumes, so none starves. Tasks that serve many clients skip the line.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use types::Monotonic;

use super::clock;
use super::pump_waker::PumpWaker;
use super::turn::TURN_MAX;
use crate::phase::Phase;

/// Tasks resume for this long after a poll. The first may use a whole turn, and those with short
/// steps must still get theirs.
const RESUMING_MAX: Duration = TURN_MAX.saturating_mul(2);

/// The most tasks that one poll wakes, which limits the cost of those that cannot resume.
const WAKES_MAX: usize = 128;

/// The places below this one belong to tasks that skip the line.
const LINE_START: u64 = 1 << 63;

#[derive(Debug)]
pub(super) struct IoPolls {
    /// The tasks that have not been woken, by their place in line.
    waiting: RefCell<BTreeMap<u64, Waker>>,
    next_place: Cell<u64>,
    /// The places up to this one resume regardless of the budget.
    first_place: Cell<u64>,
    /// The time at which the first task resumed after the last poll.
    resumed_at: Cell<Option<Monotonic>>,
    pump: Rc<PumpWaker>,
}

impl IoPolls {
    pub(super) fn new(pump: Rc<PumpWaker>) -> Self {
        Self {
            waiting: RefCell::default(),
            next_place: Cell::new(0),
            first_place: Cell::new(0),
            resumed_at: Cell::new(None),
            pump,
        }
    }

    /// Returns whether any task is waiting for the next poll.
    pub(super) fn is_awaited(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    /// Records that I/O was polled, and wakes the tasks that have waited longest.
    pub(super) fn complete(&self) {
        self.resumed_at.set(None);
        let skipping = self.waiting.borrow().range(..LINE_START).count();
        for index in 0..skipping + WAKES_MAX {
            let first = self.waiting.borrow_mut().pop_first();
            let Some((place, waker)) = first else {
                return;
            };
            if index == skipping {
                self.first_place.set(place);
            }
            waker.wake();
        }
    }

    /// Waits until the pump has polled all I/O, and the budget allows the task to resume.
    pub(super) fn next(self: &Rc<Self>) -> NextIoPoll {
        NextIoPoll {
            start: LINE_START,
            place: None,
            polls: Rc::clone(self),
        }
    }

    /// Waits only until the pump has polled all I/O.
    pub(super) fn next_skipping_line(self: &Rc<Self>) -> NextIoPoll {
        NextIoPoll {
            start: 0,
            ..self.next()
        }
    }

    fn try_resume(&self, place: u64) -> bool {
        if self.waiting.borrow().contains_key(&place) {
            return false;
        }
        if place < LINE_START {
            return true;
        }
        let now = clock::now();
        let began = self.resumed_at.get().unwrap_or(now);
        self.resumed_at.set(Some(began));
        place <= self.first_place.get() || now.since(began) < RESUMING_MAX
    }
}

/// The future returned by [`IoPolls::next`]. If it is dropped, its task gets a spurious wake-up.
#[derive(Debug)]
pub(super) struct NextIoPoll {
    /// The lowest place that the task can get.
    start: u64,
    place: Option<u64>,
    polls: Rc<IoPolls>,
}

impl Future for NextIoPoll {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let polls = &self.polls;
        let place = match self.place {
            Some(place) if polls.try_resume(place) => return Poll::Ready(()),
            Some(place) => place,
            None => self.start + polls.next_place.replace(polls.next_place.get() + 1),
        };
        let waker = context.waker().clone();
        polls.waiting.borrow_mut().insert(place, waker);
        polls.pump.wake();
        self.place = Some(place);
        Phase::Shard.mark();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resumes(wait: &mut NextIoPoll) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        Pin::new(wait).poll(&mut context).is_ready()
    }

    fn take_long_step() {
        let began = clock::now();
        while clock::now().since(began) < RESUMING_MAX {}
    }

    #[test]
    fn tasks_that_skip_the_line_wait_for_one_poll_and_do_not_starve_it() {
        let polls = Rc::new(IoPolls::new(Rc::default()));
        let mut line: Vec<_> = (0..=WAKES_MAX).map(|_| polls.next()).collect();
        let mut skipping: Vec<_> = line.iter().map(|_| polls.next_skipping_line()).collect();
        assert!(!line.iter_mut().chain(&mut skipping).any(resumes));
        assert!(!skipping.iter_mut().any(resumes));
        polls.complete();
        assert!(resumes(&mut line[1]));
        take_long_step();
        assert!(skipping.iter_mut().all(resumes));
        assert!(resumes(&mut line[0]));
    }

    #[test]
    fn tasks_with_long_steps_resume_one_for_each_poll() {
        let polls = Rc::new(IoPolls::new(Rc::default()));
        let mut waits: Vec<_> = (0..WAKES_MAX + 2).map(|_| polls.next()).collect();
        while !waits.is_empty() {
            assert!(!waits.iter_mut().any(resumes));
            polls.complete();
            assert!(resumes(&mut waits.remove(0)));
            take_long_step();
        }
        assert!(!polls.is_awaited());
    }

    #[test]
    fn the_first_in_line_resumes_even_if_its_queue_runs_last() {
        let polls = Rc::new(IoPolls::new(Rc::default()));
        let mut waits = [polls.next(), polls.next(), polls.next()];
        assert!(!waits.iter_mut().any(resumes));
        polls.complete();
        assert!(resumes(&mut waits[2]));
        take_long_step();
        assert!(!resumes(&mut waits[1]));
        assert!(resumes(&mut waits[0]));
    }
}
