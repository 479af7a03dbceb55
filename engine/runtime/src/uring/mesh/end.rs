//! One shard's endpoint of the mesh, and the delivery of its requests and responses.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TrySendError};
use std::task::{Context, Poll, Waker};

use types::ShardId;

use super::calls::{CallId, Calls, Reply};
use super::doorbell::{Doorbell, News};
use super::queues::Port;
use crate::semaphore::Semaphore;
use crate::uring::poller::Poller;
use crate::waiters::store_waker;

impl<Q: Send + 'static, R: Send + 'static> Port<Q, R> {
    /// Opens the port on its shard, whose pump must then poll [`Mesh::mailbox`].
    pub(in crate::uring) fn open(self, poller: &Poller) -> io::Result<Mesh<Q, R>> {
        let own = self.doorbells.get(self.id.index());
        let own = own.expect("every shard has its doorbell");
        poller.watch(own.eventfd())?;
        let peers = (0..).map(ShardId).zip(self.ends);
        let peers = peers.map(|(id, ends)| {
            let calls = Rc::new(RefCell::new(Calls::new()));
            Peer {
                port: Rc::new(ResponsePort {
                    responses: ends.responses_out,
                    doorbells: Arc::clone(&self.doorbells),
                    from: self.id,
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
                is_in_inbox: Cell::new(false),
            }
        });
        Ok(Mesh(Rc::new(Inner {
            id: self.id,
            doorbells: Arc::clone(&self.doorbells),
            peers: peers.collect(),
            inbox: RefCell::default(),
            incoming_waker: RefCell::new(None),
            is_finished: Cell::new(false),
        })))
    }
}

/// The pump's view of its shard's endpoint.
pub(in crate::uring) trait Mailbox {
    /// Wakes the tasks for which peers have news, and returns the number of announcements.
    fn collect(&self) -> usize;

    fn doorbell(&self) -> &Doorbell;
}

/// One shard's endpoint of the mesh.
pub(crate) struct Mesh<Q, R>(Rc<Inner<Q, R>>);

struct Inner<Q, R> {
    id: ShardId,
    doorbells: Arc<[Doorbell]>,
    peers: Vec<Peer<Q, R>>,
    /// The peers that may have queued requests, in round-robin order.
    inbox: RefCell<VecDeque<ShardId>>,
    incoming_waker: RefCell<Option<Waker>>,
    /// Set once `incoming` has returned `None`.
    is_finished: Cell<bool>,
}

struct Peer<Q, R> {
    port: Rc<ResponsePort<R>>,
    requests_out: SyncSender<(Option<CallId>, Q)>,
    requests_in: Receiver<(Option<CallId>, Q)>,
    responses_in: Receiver<(CallId, Option<R>)>,
    send_blocked: Arc<AtomicBool>,
    remote_blocked: Arc<AtomicBool>,
    calls: Rc<RefCell<Calls<R>>>,
    /// Keeps callers in FIFO order while the queue is full. Only the first one waits for space.
    send_lock: Semaphore,
    space_waker: RefCell<Option<Waker>>,
    is_in_inbox: Cell<bool>,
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

    pub(crate) fn call(&self, to: ShardId, request: Q) -> impl Future<Output = Reply<R>> {
        self.enqueue(to, request, true)
    }

    pub(crate) async fn notify(&self, to: ShardId, request: Q) {
        drop(self.enqueue(to, request, false).await);
    }

    /// Enqueues a request, waiting while the queue is full.
    async fn enqueue(&self, to: ShardId, request: Q, is_call: bool) -> Reply<R> {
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
            match peer.poll_enqueue(context, taken, is_call) {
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
        if to == self.0.id {
            self.0.add_to_inbox(to);
            self.0.wake_incoming();
        } else {
            bell.ring(self.0.id, News::Requests);
        }
        // If the peer has stopped since the check above, the pump has yet to collect that news, and
        // will then fail this call too.
        id.map_or_else(Reply::gone, |id| Reply::new(Rc::clone(&peer.calls), id))
    }

    pub(crate) async fn incoming(&self) -> Option<(ShardId, Q, Responder<R>)> {
        poll_fn(|context| self.0.poll_incoming(context)).await
    }

    pub(crate) fn close(&self) {
        self.0.bell(self.0.id).closed.store(true, Ordering::SeqCst);
        self.0.wake_incoming();
        // Wake every pump, including this shard's, so that blocked callers see the close.
        for doorbell in &*self.0.doorbells {
            doorbell.ring(self.0.id, News::Responses);
        }
    }

    pub(in crate::uring) fn mailbox(&self) -> Rc<dyn Mailbox> {
        Rc::<Inner<Q, R>>::clone(&self.0)
    }
}

impl<Q, R> Mailbox for Inner<Q, R> {
    fn collect(&self) -> usize {
        if !self.doorbell().has_news() {
            return 0;
        }
        let mut count = self.fill_inbox();
        if count > 0 {
            self.wake_incoming();
            // Dropping the requests that arrive after the close fails them with `PeerGone`.
            while self.is_finished.get() && self.take_request().is_some() {}
        }
        self.doorbell().take(News::Responses, |from| {
            let (peer, bell) = (self.peer(from), self.bell(from));
            peer.deliver_responses(bell.is_gone());
            peer.wake_blocked_sender(bell.is_closed());
            count += 1;
        });
        count
    }

    fn doorbell(&self) -> &Doorbell {
        self.bell(self.id)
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
        if let Some(waker) = self.incoming_waker.take() {
            waker.wake();
        }
    }

    /// Adds the peers that have announced requests to the inbox, and returns their number.
    fn fill_inbox(&self) -> usize {
        let mut count = 0;
        self.doorbell().take(News::Requests, |from| {
            self.add_to_inbox(from);
            count += 1;
        });
        count
    }

    fn add_to_inbox(&self, from: ShardId) {
        if !self.peer(from).is_in_inbox.replace(true) {
            self.inbox.borrow_mut().push_back(from);
        }
    }

    /// Dequeues a request. A peer leaves the inbox only when its queue is found empty.
    fn take_request(&self) -> Option<(ShardId, Q, Responder<R>)> {
        let mut inbox = self.inbox.borrow_mut();
        loop {
            let from = inbox.pop_front()?;
            let peer = self.peer(from);
            let Ok((id, request)) = peer.requests_in.try_recv() else {
                peer.is_in_inbox.set(false);
                continue;
            };
            inbox.push_back(from);
            fence(Ordering::SeqCst);
            if peer.remote_blocked.load(Ordering::Relaxed)
                && peer.remote_blocked.swap(false, Ordering::SeqCst)
            {
                self.bell(from).ring(self.id, News::Responses);
            }
            let call = id.map(|id| (Rc::clone(&peer.port), id));
            return Some((from, request, Responder { call }));
        }
    }

    fn poll_incoming(&self, context: &Context<'_>) -> Poll<Option<(ShardId, Q, Responder<R>)>> {
        // The pump does not run while one peer keeps this task busy, and the others must get their
        // turns.
        self.fill_inbox();
        if let Some(found) = self.take_request() {
            return Poll::Ready(Some(found));
        }
        if self.doorbell().is_closed() {
            self.is_finished.set(true);
            return Poll::Ready(None);
        }
        store_waker(&mut self.incoming_waker.borrow_mut(), context);
        Poll::Pending
    }
}

impl<Q, R> Peer<Q, R> {
    /// Tries to enqueue a request. If the queue is full, registers the waker and returns the
    /// request.
    fn poll_enqueue(
        &self,
        context: &Context<'_>,
        request: Q,
        is_call: bool,
    ) -> Result<Option<CallId>, Q> {
        let id = is_call.then(|| self.calls.borrow_mut().open());
        let request = match self.try_enqueue(id, request) {
            Ok(()) => return Ok(id),
            Err(request) => request,
        };
        self.send_blocked.store(true, Ordering::SeqCst);
        *self.space_waker.borrow_mut() = Some(context.waker().clone());
        fence(Ordering::SeqCst);
        self.try_enqueue(id, request).map(|()| id).inspect_err(|_| {
            if let Some(id) = id {
                self.calls.borrow_mut().cancel(id);
            }
        })
    }

    fn try_enqueue(&self, id: Option<CallId>, request: Q) -> Result<(), Q> {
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
    fn deliver_responses(&self, gone: bool) {
        let mut calls = self.calls.borrow_mut();
        while let Ok((id, response)) = self.responses_in.try_recv() {
            calls.complete(id, response);
        }
        if gone {
            calls.peer_gone();
        }
    }

    fn wake_blocked_sender(&self, closed: bool) {
        if (closed || !self.send_blocked.load(Ordering::SeqCst))
            && let Some(waker) = self.space_waker.take()
        {
            waker.wake();
        }
    }
}

/// The channel for responses to one peer.
struct ResponsePort<R> {
    responses: Sender<(CallId, Option<R>)>,
    doorbells: Arc<[Doorbell]>,
    from: ShardId,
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
            doorbell.ring(port.from, News::Responses);
        }
    }
}

impl<R> Drop for Responder<R> {
    fn drop(&mut self) {
        self.send(None);
    }
}
