//! A shard's timers, fired by its pump.
//!
//! glommio only fires its own timers in the reactor, which a busy shard avoids.
//!
//! Most long timers are timeouts of requests, and are cancelled within milliseconds. They are
//! therefore only sorted once one of them may be due, or once there are many.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::OccupiedEntry;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use slab::Slab;
use types::Monotonic;

use super::clock;
use super::pump_waker::PumpWaker;

/// A shorter timer is likely to fire, so it is sorted at once.
const UNSORTED_DURATION_MIN: Duration = Duration::from_millis(50);

/// Limits the time that sorting takes in one turn.
const UNSORTED_COUNT_MAX: usize = 512;

/// The pending timers, which fire in the order of their deadlines and then of their registration.
#[derive(Debug)]
pub(super) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    unsorted: RefCell<Slab<(Key, Waker)>>,
    /// No unsorted timer is due before this time, which is `None` if there are none.
    sort_at: Cell<Option<Monotonic>>,
    created: Cell<u64>,
    pump: Rc<PumpWaker>,
}

type Key = (Monotonic, u64);

impl Timers {
    pub(super) fn new(pump: Rc<PumpWaker>) -> Self {
        Self {
            waiting: RefCell::default(),
            unsorted: RefCell::default(),
            sort_at: Cell::new(None),
            created: Cell::new(0),
            pump,
        }
    }

    pub(super) fn sleep_until(self: &Rc<Self>, deadline: Monotonic) -> Sleep {
        Sleep {
            deadline,
            key: None,
            slot: 0,
            timers: Rc::clone(self),
        }
    }

    /// Returns the time at which [`Self::fire`] must next be called.
    pub(super) fn earliest(&self) -> Option<Monotonic> {
        let waiting = self.waiting.borrow();
        let sorted = waiting.first_key_value().map(|((at, _), _)| *at);
        match (sorted, self.sort_at.get()) {
            (Some(sorted), Some(unsorted)) => Some(sorted.min(unsorted)),
            (sorted, unsorted) => sorted.or(unsorted),
        }
    }

    /// Wakes all expired timers and returns their count.
    pub(super) fn fire(&self, now: Monotonic) -> usize {
        if self.sort_at.get().is_some_and(|at| at <= now) {
            self.sort();
        }
        let mut fired = 0;
        loop {
            let mut waiting = self.waiting.borrow_mut();
            let due = waiting.first_entry().filter(|entry| entry.key().0 <= now);
            let Some((_, waker)) = due.map(OccupiedEntry::remove_entry) else {
                return fired;
            };
            drop(waiting);
            waker.wake();
            fired += 1;
        }
    }

    /// Adds an unsorted timer, and returns its slot.
    fn add_unsorted(&self, key: Key, waker: Waker) -> usize {
        if self.unsorted.borrow().len() == UNSORTED_COUNT_MAX {
            self.sort();
        }
        if self.sort_at.get().is_none_or(|at| key.0 < at) {
            self.wake_pump_for(key.0);
            self.sort_at.set(Some(key.0));
        }
        self.unsorted.borrow_mut().insert((key, waker))
    }

    /// The pump may be sleeping until a later time than that of a timer that is about to be added.
    fn wake_pump_for(&self, deadline: Monotonic) {
        if self.earliest().is_none_or(|at| deadline < at) {
            self.pump.wake();
        }
    }

    fn sort(&self) {
        let mut unsorted = self.unsorted.borrow_mut();
        self.waiting.borrow_mut().extend(unsorted.drain());
        self.sort_at.set(None);
    }
}

/// The future returned by [`Timers::sleep_until`].
pub(super) struct Sleep {
    deadline: Monotonic,
    key: Option<Key>,
    /// The timer is unsorted as long as this slot has its key.
    slot: usize,
    timers: Rc<Timers>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let timers = &self.timers;
        if let Some(key) = self.key {
            // The pump removes a timer when it is due, so the clock need not be read again.
            let mut waiting = timers.waiting.borrow_mut();
            let mut unsorted = timers.unsorted.borrow_mut();
            let own = unsorted.get_mut(self.slot).filter(|it| it.0 == key);
            let Some(waker) = own.map(|it| &mut it.1).or_else(|| waiting.get_mut(&key)) else {
                return Poll::Ready(());
            };
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        let left = self.deadline.since(clock::now());
        if left.is_zero() {
            return Poll::Ready(());
        }
        timers.created.set(timers.created.get() + 1);
        let key = (self.deadline, timers.created.get());
        let waker = context.waker().clone();
        if left >= UNSORTED_DURATION_MIN {
            self.slot = timers.add_unsorted(key, waker);
        } else {
            timers.wake_pump_for(self.deadline);
            timers.waiting.borrow_mut().insert(key, waker);
        }
        self.key = Some(key);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        let Some(key) = self.key else { return };
        let mut unsorted = self.timers.unsorted.borrow_mut();
        if unsorted.get(self.slot).is_some_and(|it| it.0 == key) {
            unsorted.remove(self.slot);
            if unsorted.is_empty() {
                self.timers.sort_at.set(None);
            }
        } else {
            self.timers.waiting.borrow_mut().remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_ready(sleep: &mut Sleep) -> bool {
        let context = &mut Context::from_waker(Waker::noop());
        Pin::new(sleep).poll(context).is_ready()
    }

    #[test]
    fn long_timers_fire_at_their_deadlines_although_their_slots_are_reused() {
        let timers = Rc::new(Timers::new(Rc::default()));
        let start = clock::now();
        let hour = |count| start.after(Duration::from_hours(count));
        let mut sleeps: Vec<_> = (1..=1_500)
            .rev()
            .map(|it| (it, timers.sleep_until(hour(it))))
            .collect();
        assert!(!sleeps.iter_mut().any(|it| is_ready(&mut it.1)));
        sleeps.retain(|it| it.0 % 3 == 0);
        while let Some((due, mut sleep)) = sleeps.pop() {
            assert!(timers.earliest().unwrap() <= hour(due));
            assert_eq!(timers.fire(hour(due - 1)), 0);
            assert!(!is_ready(&mut sleep));
            assert_eq!(timers.fire(hour(due)), 1);
            let mut cancelled = timers.sleep_until(hour(due + 1));
            assert!(!is_ready(&mut cancelled));
            assert!(is_ready(&mut sleep));
        }
        assert_eq!(timers.earliest(), None);
    }
}
