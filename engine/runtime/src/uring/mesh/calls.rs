//! Tracks the calls from one shard to another that are awaiting a response.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use slab::Slab;

use crate::contract::PeerGone;
use crate::waiters::store_waker;

/// Identifies a call between two shards. It is reused after the response has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CallId(usize);

/// One shard's outstanding calls to one peer.
///
/// 1. A request's ID is not reused until its response has arrived or the peer has stopped.
/// 2. A slot is freed only when its response has arrived and its `Reply` has been consumed or
///    dropped.
pub(super) struct Calls<R> {
    slots: Slab<Slot<R>>,
}

enum Slot<R> {
    Waiting(Option<Waker>),
    /// Holds `None` if the peer stopped or dropped the request.
    Completed(Option<R>),
    /// The `Reply` was dropped, but the response is still outstanding.
    Abandoned,
}

impl<R> Calls<R> {
    pub(super) fn new() -> Self {
        Self { slots: Slab::new() }
    }

    /// Allocates an ID for a request that is about to be sent.
    pub(super) fn open(&mut self) -> CallId {
        CallId(self.slots.insert(Slot::Waiting(None)))
    }

    /// Frees the ID of a request that was not sent.
    pub(super) fn cancel(&mut self, id: CallId) {
        self.release(id);
    }

    /// Stores a response and wakes the caller.
    pub(super) fn complete(&mut self, id: CallId, response: Option<R>) {
        let before = std::mem::replace(self.slot(id), Slot::Completed(response));
        match before {
            Slot::Waiting(waker) => {
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            Slot::Abandoned => self.release(id),
            Slot::Completed(_) => {
                unreachable!("a call completes only once (invariant 1)")
            }
        }
    }

    /// Fails all outstanding calls, because the peer has stopped.
    pub(super) fn peer_gone(&mut self) {
        let slots = self.slots.iter();
        let open = slots.filter(|(_, slot)| !matches!(slot, Slot::Completed(_)));
        for id in open.map(|(key, _)| CallId(key)).collect::<Vec<_>>() {
            self.complete(id, None);
        }
    }

    fn poll(&mut self, id: CallId, context: &Context<'_>) -> Poll<Option<R>> {
        match self.slot(id) {
            Slot::Waiting(waker) => {
                store_waker(waker, context);
                Poll::Pending
            }
            Slot::Completed(response) => {
                let response = response.take();
                self.release(id);
                Poll::Ready(response)
            }
            Slot::Abandoned => unreachable!("a reply holds its slot (invariant 2)"),
        }
    }

    fn drop_reply(&mut self, id: CallId) {
        match self.slot(id) {
            slot @ Slot::Waiting(_) => *slot = Slot::Abandoned,
            Slot::Completed(_) => self.release(id),
            Slot::Abandoned => unreachable!("a reply holds its slot (invariant 2)"),
        }
    }

    fn release(&mut self, CallId(id): CallId) {
        self.slots.remove(id);
    }

    fn slot(&mut self, CallId(id): CallId) -> &mut Slot<R> {
        let slot = self.slots.get_mut(id);
        slot.expect("an ID is in use until it is released (invariants 1 and 2)")
    }
}

/// A future for the response to a call.
pub(crate) struct Reply<R> {
    /// `None` once the response has been taken, or if the peer had stopped before the call.
    open: Option<(Rc<RefCell<Calls<R>>>, CallId)>,
}

impl<R> Reply<R> {
    pub(super) fn new(calls: Rc<RefCell<Calls<R>>>, id: CallId) -> Self {
        Self {
            open: Some((calls, id)),
        }
    }

    pub(super) fn gone() -> Self {
        Self { open: None }
    }
}

impl<R> Future for Reply<R> {
    type Output = Result<R, PeerGone>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some((calls, id)) = &self.open else {
            return Poll::Ready(Err(PeerGone));
        };
        let Poll::Ready(response) = calls.borrow_mut().poll(*id, context) else {
            return Poll::Pending;
        };
        self.open = None;
        Poll::Ready(response.ok_or(PeerGone))
    }
}

impl<R> Drop for Reply<R> {
    fn drop(&mut self) {
        if let Some((calls, id)) = self.open.take() {
            calls.borrow_mut().drop_reply(id);
        }
    }
}
