//! One shard's endpoint of the mesh, and the pump that delivers its requests and responses.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TrySendError};
use std::task::{Context, Poll, Waker};

use types::ShardId;

use super::calls::{CallId, Calls, Reply};
use super::doorbell::Doorbell;
use super::queues::Port;
use crate::semaphore::Semaphore;
use crate::uring::poller::{Poller, Registration};

impl<Q: Send + 'static, R: Send + 'static> Port<Q, R> {
    /// Opens the port on its shard. Returns the endpoint and its pump, which the shard must spawn.
    pub(in crate::uring) fn open(
        self,
        poller: &Rc<Poller>,
    ) -> io::Result<(Mesh<Q, R>, impl Future<Output = ()> + use<Q, R>)> {
        let own = self.doorbells.get(self.id.index());
        let own = own.expect("every shard has its doorbell");
        let bell = Registration::new(poller, &own.bell)?;
        let peers = (0..).map(ShardId).zip(self.ends);
        let peers = peers.map(|(id, ends)| {
            let calls = Rc::new(RefCell::new(Calls::new()));
            Peer {
                port: Rc::new(ResponsePort {
                    responses: ends.responses_out,
                    doorbells: Arc::clone(&self.doorbells),
                    to: id,
                    own: (id == self.id).then(|| Rc::clone(&calls)),
                }),
                requests_out: ends.requests_out,
                requests_in: ends.requests_in,
                responses_in: ends.responses_in,
                send_blocked: ends.send_blocked,
                remote_blocked: ends.remote_blocked,
                calls,
                send_lock: Semaphore::new(1),
                space_waker: RefCell::new(None),
            }
        });
        let inner = Rc::new(Inner {
            id: self.id,
            doorbells: Arc::clone(&self.doorbells),
            peers: peers.collect(),
            inbox: RefCell::new(Inbox {
                stash: None,
                waiting: None,
                next: 0,
                finished: false,
            }),
            ended: Cell::new(false),
        });
        let pump = pump(Rc::downgrade(&inner), bell);
        Ok((Mesh(inner), pump))
    }
}

/// One shard's endpoint of the mesh.
pub(crate) struct Mesh<Q, R>(Rc<Inner<Q, R>>);

struct Inner<Q, R> {
    id: ShardId,
    doorbells: Arc<[Doorbell]>,
    peers: Vec<Peer<Q, R>>,
    inbox: RefCell<Inbox<Q>>,
    /// Set when the shard is shutting down, to stop the pump.
    ended: Cell<bool>,
}

struct Peer<Q, R> {
    port: Rc<ResponsePort<R>>,
    requests_out: SyncSender<(CallId, Q)>,
    requests_in: Receiver<(CallId, Q)>,
    responses_in: Receiver<(CallId, Option<R>)>,
    send_blocked: Arc<AtomicBool>,
    remote_blocked: Arc<AtomicBool>,
    calls: Rc<RefCell<Calls<R>>>,
    /// Keeps callers in FIFO order while the queue is full. Only the first one waits for space.
    send_lock: Semaphore,
    space_waker: RefCell<Option<Waker>>,
}

struct Inbox<Q> {
    /// A request that the pump dequeued while `incoming` was waiting.
    stash: Option<(usize, CallId, Q)>,
    waiting: Option<Waker>,
    /// The peer whose queue is checked first, for round-robin fairness.
    next: usize,
    /// Set once `incoming` has returned `None`.
    finished: bool,
}

impl<Q, R> Clone for Mesh<Q, R> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<Q: Send + 'static, R: Send + 'static> Mesh<Q, R> {
    pub(crate) fn id(&self) -> ShardId {
        self.0.id
    }

    pub(crate) fn shards(&self) -> u16 {
        u16::try_from(self.0.peers.len()).expect("the launcher has checked the shard count")
    }

    pub(crate) fn has_capacity(&self, to: ShardId) -> bool {
        self.0.bell(to).load.has_capacity()
    }

    pub(crate) fn try_admit(&self, to: ShardId) -> bool {
        self.0.bell(to).load.try_admit()
    }

    /// Enqueues a request, waiting while the queue is full.
    pub(crate) async fn call(&self, to: ShardId, request: Q) -> Reply<R> {
        let (peer, bell) = (self.0.peer(to), self.0.bell(to));
        let mut request = Some(request);
        let _permit = match peer.send_lock.try_acquire(1) {
            Some(permit) => permit,
            None => peer.send_lock.acquire(1).await,
        };
        let enqueue = poll_fn(|context| {
            if bell.is_closed() {
                return Poll::Ready(None);
            }
            let Some(taken) = request.take() else {
                return Poll::Ready(None);
            };
            match peer.poll_enqueue(context, taken) {
                Ok(id) => Poll::Ready(Some(id)),
                Err(rejected) => {
                    request = Some(rejected);
                    Poll::Pending
                }
            }
        });
        let Some(id) = enqueue.await else {
            return Reply::gone();
        };
        let reply = Reply::new(Rc::clone(&peer.calls), id);
        if to == self.0.id {
            self.0.wake_incoming();
        } else {
            bell.ring();
        }
        if bell.is_gone() {
            // The peer may have stopped and rung the doorbell between the check above and the
            // enqueue.
            peer.deliver_responses(true);
        }
        reply
    }

    pub(crate) async fn incoming(&self) -> Option<(ShardId, Q, Responder<R>)> {
        poll_fn(|context| self.0.poll_incoming(context)).await
    }

    pub(crate) fn close(&self) {
        self.0.bell(self.0.id).closed.store(true, Ordering::SeqCst);
        self.0.wake_incoming();
        // Wake every pump, including this shard's, so that blocked callers see the close.
        for doorbell in &*self.0.doorbells {
            doorbell.ring();
        }
    }

    /// Stops the pump after the shard's main task has returned.
    pub(in crate::uring) fn end(&self) {
        self.close();
        self.0.ended.set(true);
        self.0.bell(self.0.id).kick();
    }
}

impl<Q, R> Inner<Q, R> {
    fn peer(&self, id: ShardId) -> &Peer<Q, R> {
        let peer = self.peers.get(id.index());
        peer.expect("the public API has checked the shard ID")
    }

    fn bell(&self, id: ShardId) -> &Doorbell {
        let bell = self.doorbells.get(id.index());
        bell.expect("every shard has its doorbell")
    }

    fn wake_incoming(&self) {
        if let Some(waker) = self.inbox.borrow_mut().waiting.take() {
            waker.wake();
        }
    }

    /// Dequeues a request, visiting peers in round-robin order.
    fn take_request(&self, next: &mut usize) -> Option<(usize, CallId, Q)> {
        let count = self.peers.len();
        for step in 0..count {
            let index = (*next + step) % count;
            let Some(peer) = self.peers.get(index) else {
                continue;
            };
            if let Ok((id, request)) = peer.requests_in.try_recv() {
                *next = (index + 1) % count;
                fence(Ordering::SeqCst);
                if peer.remote_blocked.load(Ordering::Relaxed)
                    && peer.remote_blocked.swap(false, Ordering::SeqCst)
                {
                    self.bell(peer.port.to).ring();
                }
                return Some((index, id, request));
            }
        }
        None
    }

    fn poll_incoming(&self, context: &Context<'_>) -> Poll<Option<(ShardId, Q, Responder<R>)>> {
        let mut inbox = self.inbox.borrow_mut();
        let stash = inbox.stash.take();
        let found = stash.or_else(|| self.take_request(&mut inbox.next));
        if let Some((index, id, request)) = found {
            let port = self.peers.get(index).map(|peer| Rc::clone(&peer.port));
            let port = port.expect("the index refers to a peer");
            let from = port.to;
            let responder = Responder {
                call: Some((port, id)),
            };
            return Poll::Ready(Some((from, request, responder)));
        }
        if self.bell(self.id).is_closed() {
            inbox.finished = true;
            return Poll::Ready(None);
        }
        inbox.waiting = Some(context.waker().clone());
        Poll::Pending
    }

    /// Delivers pending responses, wake-ups and requests. Returns whether there were any.
    fn deliver(&self) -> bool {
        let mut busy = false;
        for peer in &self.peers {
            busy |= peer.deliver_responses(self.bell(peer.port.to).is_gone());
            busy |= peer.wake_blocked_sender(self.bell(peer.port.to).is_closed());
        }
        busy | self.deliver_requests()
    }

    fn deliver_requests(&self) -> bool {
        let mut inbox = self.inbox.borrow_mut();
        if inbox.finished {
            // Drop requests that arrive after the close, which fails them with `PeerGone`.
            let mut next = 0;
            let late = std::iter::from_fn(|| self.take_request(&mut next));
            return late.fold(false, |_, (index, id, _)| {
                let port = self.peers.get(index).map(|peer| Rc::clone(&peer.port));
                drop(Responder {
                    call: port.map(|port| (port, id)),
                });
                true
            });
        }
        if inbox.waiting.is_none() || inbox.stash.is_some() {
            // The next call to `incoming` checks the queues itself.
            return false;
        }
        let mut next = inbox.next;
        inbox.stash = self.take_request(&mut next);
        inbox.next = next;
        if inbox.stash.is_none() {
            return false;
        }
        if let Some(waker) = inbox.waiting.take() {
            waker.wake();
        }
        true
    }
}

impl<Q, R> Peer<Q, R> {
    /// Tries to enqueue a request. If the queue is full, registers the waker and returns the
    /// request.
    fn poll_enqueue(&self, context: &Context<'_>, request: Q) -> Result<CallId, Q> {
        let id = self.calls.borrow_mut().open();
        let request = match self.try_enqueue(id, request) {
            Ok(()) => return Ok(id),
            Err(request) => request,
        };
        self.send_blocked.store(true, Ordering::SeqCst);
        *self.space_waker.borrow_mut() = Some(context.waker().clone());
        fence(Ordering::SeqCst);
        self.try_enqueue(id, request).map(|()| id).inspect_err(|_| {
            self.calls.borrow_mut().cancel(id);
        })
    }

    fn try_enqueue(&self, id: CallId, request: Q) -> Result<(), Q> {
        self.requests_out
            .try_send((id, request))
            .map_err(|error| match error {
                TrySendError::Full((_, request)) | TrySendError::Disconnected((_, request)) => {
                    request
                }
            })
    }

    /// Delivers the responses that have arrived. If the peer has stopped, fails the remaining
    /// calls.
    fn deliver_responses(&self, gone: bool) -> bool {
        let mut calls = self.calls.borrow_mut();
        let mut busy = false;
        while let Ok((id, response)) = self.responses_in.try_recv() {
            calls.complete(id, response);
            busy = true;
        }
        if gone {
            calls.peer_gone();
        }
        busy
    }

    fn wake_blocked_sender(&self, closed: bool) -> bool {
        if self.send_blocked.load(Ordering::SeqCst) && !closed {
            return false;
        }
        let waker = self.space_waker.borrow_mut().take();
        waker.map(Waker::wake).is_some()
    }
}

/// Waits on the doorbell, and delivers messages whenever it rings.
async fn pump<Q, R>(inner: Weak<Inner<Q, R>>, bell: Registration) {
    loop {
        let Some(mesh) = inner.upgrade() else { break };
        let own = mesh.bell(mesh.id);
        own.asleep.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        let busy = mesh.deliver();
        if mesh.ended.get() {
            break;
        }
        if busy {
            own.asleep.store(false, Ordering::SeqCst);
            continue;
        }
        drop(mesh);
        poll_fn(|context| bell.poll_readable(context)).await;
        // The eventfd is edge-triggered, so the next ring produces a new event even though the
        // counter is never read.
        bell.read_blocked();
    }
}

/// The channel for responses to one peer.
struct ResponsePort<R> {
    responses: Sender<(CallId, Option<R>)>,
    doorbells: Arc<[Doorbell]>,
    to: ShardId,
    /// Set for calls from a shard to itself, which are completed directly.
    own: Option<Rc<RefCell<Calls<R>>>>,
}

/// Sends the response to one request.
pub(crate) struct Responder<R> {
    call: Option<(Rc<ResponsePort<R>>, CallId)>,
}

impl<R> Responder<R> {
    pub(crate) fn respond(mut self, response: R) {
        self.send(Some(response));
    }

    fn send(&mut self, response: Option<R>) {
        let Some((port, id)) = self.call.take() else {
            return;
        };
        if let Some(calls) = &port.own {
            calls.borrow_mut().complete(id, response);
            return;
        }
        // The send fails if the calling shard has stopped.
        if port.responses.send((id, response)).is_ok()
            && let Some(doorbell) = port.doorbells.get(port.to.index())
        {
            doorbell.ring();
        }
    }
}

impl<R> Drop for Responder<R> {
    fn drop(&mut self) {
        self.send(None);
    }
}
