//! A FIFO wait list of wakers.

use std::collections::BTreeMap;
use std::task::{Context, Waker};

/// The futures that wait for one condition, each under a unique key.
///
/// A future stores its key in an `Option`, registers on every pending poll, and removes itself on
/// drop. Waking a future removes its key. From the result of [`Waiters::remove`], a future that is
/// dropped after being woken can therefore detect that it must pass the wake-up on.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    wakers: BTreeMap<u64, Waker>,
    next: u64,
}

impl Waiters {
    /// Adds a waiter, or updates its waker without changing its position.
    pub(crate) fn register(&mut self, key: &mut Option<u64>, context: &Context<'_>) {
        let key = *key.get_or_insert_with(|| {
            self.next += 1;
            self.next
        });
        let waker = self
            .wakers
            .entry(key)
            .or_insert_with(|| context.waker().clone());
        if !waker.will_wake(context.waker()) {
            waker.clone_from(context.waker());
        }
    }

    /// Removes a waiter. Returns false if it had already been woken.
    pub(crate) fn remove(&mut self, key: u64) -> bool {
        self.wakers.remove(&key).is_some()
    }

    /// Removes the first waiter. The caller wakes it after releasing any `RefCell` borrow.
    pub(crate) fn pop(&mut self) -> Option<Waker> {
        self.wakers.pop_first().map(|(_, waker)| waker)
    }

    /// Removes all waiters. The caller wakes them after releasing any `RefCell` borrow.
    pub(crate) fn take(&mut self) -> Woken {
        Woken(std::mem::take(&mut self.wakers))
    }
}

/// Waiters that have been removed and must be woken.
#[must_use]
pub(crate) struct Woken(BTreeMap<u64, Waker>);

impl Woken {
    /// Wakes the waiters, coalescing consecutive ones that belong to the same task.
    pub(crate) fn wake(self) {
        let mut last: Option<Waker> = None;
        for waker in self.0.into_values() {
            if last.as_ref().is_some_and(|last| last.will_wake(&waker)) {
                continue;
            }
            if let Some(last) = last.replace(waker) {
                last.wake();
            }
        }
        if let Some(last) = last {
            last.wake();
        }
    }
}

/// Stores the waker of the task that is being polled, without cloning it if it is already there.
#[inline]
pub(crate) fn store_waker(slot: &mut Option<Waker>, context: &Context<'_>) {
    match slot {
        Some(waker) => waker.clone_from(context.waker()),
        None => *slot = Some(context.waker().clone()),
    }
}
