//! A channel that carries a single value between two tasks on the same shard.

use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::waiters::store_waker;

/// The sender was dropped without sending a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the sender was dropped without sending")]
pub struct Dropped;

enum State<T> {
    Waiting(Option<Waker>),
    Sent(T),
    SenderGone,
    ReceiverGone,
}

/// Creates a channel for a single value.
pub fn oneshot<T>() -> (Sender<T>, Receiver<T>) {
    let state = Rc::new(RefCell::new(State::Waiting(None)));
    (Sender(Rc::clone(&state)), Receiver(state))
}

/// The sending half of a [`oneshot()`] channel.
pub struct Sender<T>(Rc<RefCell<State<T>>>);

impl<T> Sender<T> {
    /// Sends the value, or returns it if the receiver has been dropped.
    pub fn send(self, value: T) -> Result<(), T> {
        let before = {
            let mut state = self.0.borrow_mut();
            if matches!(*state, State::ReceiverGone) {
                return Err(value);
            }
            std::mem::replace(&mut *state, State::Sent(value))
        };
        if let State::Waiting(Some(waker)) = before {
            waker.wake();
        }
        Ok(())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let waker = {
            let mut state = self.0.borrow_mut();
            let State::Waiting(waker) = &mut *state else {
                return;
            };
            let waker = waker.take();
            *state = State::SenderGone;
            waker
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sender")
    }
}

/// The receiving half of a [`oneshot()`] channel. It is a future for the value.
#[must_use = "a receiver resolves only when it is awaited"]
pub struct Receiver<T>(Rc<RefCell<State<T>>>);

impl<T> Future for Receiver<T> {
    type Output = Result<T, Dropped>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.0.borrow_mut();
        match &mut *state {
            State::Waiting(waker) => {
                store_waker(waker, context);
                Poll::Pending
            }
            State::SenderGone => Poll::Ready(Err(Dropped)),
            State::Sent(_) => match std::mem::replace(&mut *state, State::SenderGone) {
                State::Sent(value) => Poll::Ready(Ok(value)),
                _ => unreachable!("the state was just matched as `Sent`"),
            },
            State::ReceiverGone => unreachable!("the receiver is being polled"),
        }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        // Drop a value that was already sent only after the `RefCell` borrow has ended.
        let _before = self.0.replace(State::ReceiverGone);
    }
}

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Receiver")
    }
}
