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
    older: BTreeMap<u64, Waker>,
    /// The waiter with the newest key. Most lists have no other, and so allocate nothing.
    newest: Option<Waker>,
    newest_key: u64,
}

impl Waiters {
    /// Adds a waiter, or updates its waker without changing its position.
    pub(crate) fn register(&mut self, key: &mut Option<u64>, context: &Context<'_>) {
        let key = *key.get_or_insert_with(|| {
            if let Some(waker) = self.newest.take() {
                self.older.insert(self.newest_key, waker);
            }
            self.newest_key += 1;
            self.newest_key
        });
        if key == self.newest_key {
            return store_waker(&mut self.newest, context);
        }
        let waker = self
            .older
            .entry(key)
            .or_insert_with(|| context.waker().clone());
        if !waker.will_wake(context.waker()) {
            waker.clone_from(context.waker());
        }
    }

    /// Removes a waiter. Returns false if it had already been woken.
    pub(crate) fn remove(&mut self, key: u64) -> bool {
        if key == self.newest_key {
            self.newest.take().is_some()
        } else {
            self.older.remove(&key).is_some()
        }
    }

    /// Removes the first waiter. The caller wakes it after releasing any `RefCell` borrow.
    pub(crate) fn pop(&mut self) -> Option<Waker> {
        let oldest = self.older.pop_first().map(|(_, waker)| waker);
        oldest.or_else(|| self.newest.take())
    }

    /// Removes all waiters. The caller wakes them after releasing any `RefCell` borrow.
    pub(crate) fn take(&mut self) -> Woken {
        Woken {
            older: (!self.older.is_empty()).then(|| std::mem::take(&mut self.older)),
            newest: self.newest.take(),
        }
    }
}

/// Waiters that have been removed and must be woken.
#[must_use]
pub(crate) struct Woken {
    older: Option<BTreeMap<u64, Waker>>,
    newest: Option<Waker>,
}

impl Woken {
    /// Wakes the waiters, coalescing consecutive ones that belong to the same task.
    pub(crate) fn wake(self) {
        let Some(older) = self.older else {
            if let Some(only) = self.newest {
                only.wake();
            }
            return;
        };
        let mut last: Option<Waker> = None;
        for waker in older.into_values().chain(self.newest) {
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
