//! A list of logs with something to do, and the waiting for it.

use std::cell::RefCell;
use std::collections::VecDeque;

use runtime::Watch;

/// A FIFO queue of logs that a task can wait on. It is bounded because callers add each log at most
/// once.
#[derive(Debug)]
pub(crate) struct WorkList<T> {
    items: RefCell<VecDeque<T>>,
    has_work: Watch<bool>,
}

impl<T> WorkList<T> {
    pub(crate) fn new() -> Self {
        Self {
            items: RefCell::default(),
            has_work: Watch::new(false),
        }
    }

    pub(crate) fn push(&self, item: T) {
        self.items.borrow_mut().push_back(item);
        self.wake();
    }

    pub(crate) fn push_front(&self, item: T) {
        self.items.borrow_mut().push_front(item);
        self.wake();
    }

    pub(crate) fn take(&self) -> Option<T> {
        let item = self.items.borrow_mut().pop_front();
        if item.is_none() && self.has_work.get() {
            self.has_work.set(false);
        }
        item
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.borrow().is_empty()
    }

    /// Waits until the queue has an item or [`WorkQueue::wake`] is called.
    pub(crate) async fn wait(&self) {
        if self.is_empty() {
            self.has_work.set(false);
            self.has_work.wait_until(|has_work| *has_work).await;
        }
    }

    /// Wakes the waiters, so that they recheck their conditions.
    pub(crate) fn wake(&self) {
        if !self.has_work.get() {
            self.has_work.set(true);
        }
    }
}
