//! A bounded FIFO queue between tasks on the same shard.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::task::{Context, Poll};

use crate::waiters::Waiters;

/// The queue is closed. Contains the rejected item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the queue is closed")]
pub struct Closed<T>(pub T);

/// An error from [`LocalQueue::try_push`]. Contains the rejected item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TryPushError<T> {
    #[error("the queue is full")]
    Full(T),
    #[error("the queue is closed")]
    Closed(T),
}

/// A bounded queue. Blocked producers and consumers are woken in FIFO order.
pub struct LocalQueue<T> {
    items: RefCell<VecDeque<T>>,
    capacity: usize,
    closed: Cell<bool>,
    pushers: RefCell<Waiters>,
    poppers: RefCell<Waiters>,
}

impl<T> LocalQueue<T> {
    /// Creates a queue that holds up to `capacity` items.
    ///
    /// Panics if `capacity` is zero.
    pub fn new(capacity: usize) -> Self {
        assert!(capacity > 0, "the capacity must not be zero");
        Self {
            items: RefCell::default(),
            capacity,
            closed: Cell::new(false),
            pushers: RefCell::default(),
            poppers: RefCell::default(),
        }
    }

    /// Appends an item, waiting while the queue is full.
    pub async fn push(&self, item: T) -> Result<(), Closed<T>> {
        let mut item = Some(item);
        let mut waiter = Waiter::new(&self.pushers);
        poll_fn(move |context| {
            let candidate = item.take().expect("polled after completion");
            match self.try_push(candidate) {
                Ok(()) => {
                    waiter.leave();
                    Poll::Ready(Ok(()))
                }
                Err(TryPushError::Closed(rejected)) => Poll::Ready(Err(Closed(rejected))),
                Err(TryPushError::Full(rejected)) => {
                    item = Some(rejected);
                    waiter.wait(context);
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// Appends an item without waiting.
    pub fn try_push(&self, item: T) -> Result<(), TryPushError<T>> {
        if self.closed.get() {
            return Err(TryPushError::Closed(item));
        }
        {
            let mut items = self.items.borrow_mut();
            if items.len() == self.capacity {
                return Err(TryPushError::Full(item));
            }
            items.push_back(item);
        }
        wake_first(&self.poppers);
        Ok(())
    }

    /// Removes the first item, waiting while the queue is empty. Returns `None` once the queue is
    /// closed and drained.
    pub async fn pop(&self) -> Option<T> {
        let mut waiter = Waiter::new(&self.poppers);
        poll_fn(move |context| {
            if let Some(item) = self.try_pop() {
                waiter.leave();
                return Poll::Ready(Some(item));
            }
            if self.closed.get() {
                return Poll::Ready(None);
            }
            waiter.wait(context);
            Poll::Pending
        })
        .await
    }

    /// Removes the first item without waiting.
    pub fn try_pop(&self) -> Option<T> {
        let item = self.items.borrow_mut().pop_front()?;
        wake_first(&self.pushers);
        Some(item)
    }

    /// Rejects further pushes. Items that are already queued can still be popped.
    pub fn close(&self) {
        self.closed.set(true);
        let (pushers, poppers) = (
            self.pushers.borrow_mut().take(),
            self.poppers.borrow_mut().take(),
        );
        pushers.wake();
        poppers.wake();
    }

    pub fn len(&self) -> usize {
        self.items.borrow().len()
    }

    pub fn is_empty(&self) -> bool {
        self.items.borrow().is_empty()
    }

    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }
}

impl<T> fmt::Debug for LocalQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LocalQueue({} of {})", self.len(), self.capacity)
    }
}

fn wake_first(waiters: &RefCell<Waiters>) {
    let waker = waiters.borrow_mut().pop();
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// A future's entry in a wait list. Dropping it removes the entry, and passes any unused wake-up on
/// to the next waiter.
struct Waiter<'a> {
    waiters: &'a RefCell<Waiters>,
    key: Option<u64>,
}

impl<'a> Waiter<'a> {
    fn new(waiters: &'a RefCell<Waiters>) -> Self {
        Self { waiters, key: None }
    }

    fn wait(&mut self, context: &Context<'_>) {
        self.waiters.borrow_mut().register(&mut self.key, context);
    }

    /// Leaves the wait list after succeeding, which consumes any wake-up.
    fn leave(&mut self) {
        if let Some(key) = self.key.take() {
            self.waiters.borrow_mut().remove(key);
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let Some(key) = self.key else { return };
        let was_woken = !self.waiters.borrow_mut().remove(key);
        if was_woken {
            wake_first(self.waiters);
        }
    }
}
