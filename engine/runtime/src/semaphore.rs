//! A shard-local semaphore, used for memory budgets and concurrency limits.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// A FIFO semaphore. Clones share the permits.
///
/// Small requests never overtake a large one that is waiting ahead of them.
#[derive(Clone)]
pub struct Semaphore(Rc<RefCell<State>>);

struct State {
    capacity: u64,
    available: u64,
    waiting: VecDeque<Waiter>,
    next_key: u64,
}

struct Waiter {
    key: u64,
    permits: u64,
    waker: Waker,
}

impl Semaphore {
    pub fn new(permits: u64) -> Self {
        Self(Rc::new(RefCell::new(State {
            capacity: permits,
            available: permits,
            waiting: VecDeque::new(),
            next_key: 0,
        })))
    }

    /// Waits for `permits` and holds them until the result is dropped.
    ///
    /// Panics if `permits` exceeds the capacity.
    pub fn acquire(&self, permits: u64) -> impl Future<Output = Permit> + use<> {
        let capacity = self.0.borrow().capacity;
        assert!(
            permits <= capacity,
            "{permits} permits exceed the capacity of {capacity}"
        );
        Acquire {
            state: Rc::clone(&self.0),
            permits,
            stage: Stage::New,
        }
    }

    /// Acquires `permits` if they are available and there are no waiters.
    pub fn try_acquire(&self, permits: u64) -> Option<Permit> {
        let mut state = self.0.borrow_mut();
        if !state.waiting.is_empty() || state.available < permits {
            return None;
        }
        state.available -= permits;
        Some(Permit {
            state: Rc::clone(&self.0),
            permits,
        })
    }

    pub fn available(&self) -> u64 {
        self.0.borrow().available
    }

    /// Returns the total number of permits, whether held or available.
    pub fn capacity(&self) -> u64 {
        self.0.borrow().capacity
    }
}

impl fmt::Debug for Semaphore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Semaphore({} of {})", self.available(), self.capacity())
    }
}

/// Permits acquired from a [`Semaphore`]. They are released on drop.
#[must_use = "dropping a permit releases it"]
pub struct Permit {
    state: Rc<RefCell<State>>,
    permits: u64,
}

impl Permit {
    /// Returns the number of permits held.
    pub fn permits(&self) -> u64 {
        self.permits
    }

    /// Releases all but `permits` of the held permits.
    ///
    /// Panics if fewer are held.
    pub fn shrink_to(&mut self, permits: u64) {
        assert!(permits <= self.permits, "a permit cannot grow");
        let surplus = self.permits - permits;
        self.permits = permits;
        release(&self.state, surplus);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        release(&self.state, self.permits);
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Permit({})", self.permits)
    }
}

/// Releases permits and grants them to the first waiters.
fn release(state: &RefCell<State>, permits: u64) {
    state.borrow_mut().available += permits;
    grant(state);
}

/// Grants permits to waiters in FIFO order for as long as enough are available. A waiter that has
/// been removed from the queue owns its permits.
fn grant(state: &RefCell<State>) {
    loop {
        let waker = {
            let mut state = state.borrow_mut();
            let Some(front) = state.waiting.front() else {
                return;
            };
            if front.permits > state.available {
                return;
            }
            state.available -= front.permits;
            let front = state.waiting.pop_front().expect("the queue is not empty");
            front.waker
        };
        waker.wake();
    }
}

enum Stage {
    New,
    Waiting(u64),
    Done,
}

struct Acquire {
    state: Rc<RefCell<State>>,
    permits: u64,
    stage: Stage,
}

impl Acquire {
    fn permit(&mut self) -> Poll<Permit> {
        self.stage = Stage::Done;
        Poll::Ready(Permit {
            state: Rc::clone(&self.state),
            permits: self.permits,
        })
    }
}

impl Future for Acquire {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Permit> {
        let shared = Rc::clone(&self.state);
        let mut state = shared.borrow_mut();
        match self.stage {
            Stage::New if state.waiting.is_empty() && state.available >= self.permits => {
                state.available -= self.permits;
                drop(state);
                self.permit()
            }
            Stage::New => {
                let key = state.next_key;
                state.next_key += 1;
                state.waiting.push_back(Waiter {
                    key,
                    permits: self.permits,
                    waker: context.waker().clone(),
                });
                self.stage = Stage::Waiting(key);
                Poll::Pending
            }
            Stage::Waiting(key) => {
                if let Some(waiter) = state.waiting.iter_mut().find(|waiter| waiter.key == key) {
                    if !waiter.waker.will_wake(context.waker()) {
                        waiter.waker.clone_from(context.waker());
                    }
                    return Poll::Pending;
                }
                drop(state);
                self.permit()
            }
            Stage::Done => unreachable!("polled after completion"),
        }
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        let Stage::Waiting(key) = self.stage else {
            return;
        };
        let mut state = self.state.borrow_mut();
        let index = state.waiting.iter().position(|waiter| waiter.key == key);
        if let Some(index) = index {
            state.waiting.remove(index);
            drop(state);
            // Removing a large request from the front may unblock smaller ones.
            grant(&self.state);
        } else {
            drop(state);
            release(&self.state, self.permits);
        }
    }
}
