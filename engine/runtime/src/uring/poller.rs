//! Descriptor readiness, with one epoll instance per shard.
//!
//! Polling every socket through the ring, as glommio does, interrupts a busy shard for each
//! incoming message. With 64 busy connections that costs 13 us per message. epoll collects events
//! without interrupts and costs 6 us.
//!
//! Events are edge-triggered. A readiness flag therefore stays set until an operation would block
//! or a read is short, and a stale event costs one failed system call.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_io::AsyncRead;
use slab::Slab;

use super::sys::{self, Event};
use crate::waiters::store_waker;

/// The interval at which sockets are polled when no descriptor is available for waiting on them.
const FALLBACK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum number of events per `epoll_wait`. All their tasks run in one turn, and a request
/// with its response takes about 10 microseconds. The kernel keeps the other events in order.
const EVENTS_MAX: usize = 64;

/// A shard's epoll instance and its registered descriptors.
pub(super) struct Poller {
    epoll: OwnedFd,
    events: RefCell<Vec<Event>>,
    sources: RefCell<Slab<Rc<Source>>>,
    /// Set once `epoll_pwait2` has been rejected, which happens before Linux 5.11 and under seccomp
    /// filters that do not know it.
    lacks_pwait2: Cell<bool>,
}

/// The readiness of one socket.
#[derive(Debug, Default)]
pub(super) struct Source {
    readable: Direction,
    writable: Direction,
    /// Set once the peer has shut down or the connection is broken. Readiness must then survive a
    /// short read, so that the next read sees the EOF or error.
    ended: Cell<bool>,
}

#[derive(Debug, Default)]
struct Direction {
    ready: Cell<bool>,
    waiting: RefCell<Option<Waker>>,
}

/// A socket's registration with the poller. Drop it together with the socket, whose close removes
/// it from epoll, or deregister it first.
pub(super) struct Registration {
    source: Rc<Source>,
    key: usize,
    poller: Rc<Poller>,
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            epoll: sys::epoll_create()?,
            events: RefCell::new(vec![Event::default(); EVENTS_MAX]),
            sources: RefCell::default(),
            lacks_pwait2: Cell::new(false),
        })
    }

    /// Registers a descriptor that wakes only the pump, not a task.
    pub(super) fn watch(&self, descriptor: BorrowedFd<'_>) -> io::Result<()> {
        sys::epoll_add(self.epoll.as_fd(), descriptor, u64::MAX)
    }

    /// Polls for events without blocking, wakes their tasks, and returns the number of events.
    pub(super) fn collect(&self) -> usize {
        let count = sys::epoll_collect(self.epoll.as_fd(), &mut self.events.borrow_mut())
            .expect("an open epoll instance can be read");
        self.notify(count);
        count
    }

    /// Blocks the thread for up to `timeout`, wakes the tasks of ready descriptors, and returns the
    /// number of events. Returns `None` if a signal or one of glommio's rings interrupted the wait.
    pub(super) fn sleep(&self, timeout: Duration) -> Option<usize> {
        match self.wait(timeout) {
            Ok(count) => {
                self.notify(count);
                Some(count)
            }
            Err(error) => {
                let kind = error.kind();
                assert_eq!(kind, io::ErrorKind::Interrupted, "the instance is open");
                None
            }
        }
    }

    fn wait(&self, timeout: Duration) -> io::Result<usize> {
        let (epoll, mut events) = (self.epoll.as_fd(), self.events.borrow_mut());
        if !self.lacks_pwait2.get() {
            match sys::epoll_sleep(epoll, &mut events, timeout) {
                Err(error) if sys::is_unsupported(&error) => self.lacks_pwait2.set(true),
                result => return result,
            }
        }
        // The timeout of `epoll_wait` is in milliseconds, which is too coarse for a commit round.
        sys::wait_readable(epoll, timeout)?;
        sys::epoll_collect(epoll, &mut events)
    }

    fn notify(&self, count: usize) {
        let events = self.events.borrow();
        let sources = self.sources.borrow();
        for event in events.iter().take(count) {
            let source = usize::try_from(event.key())
                .ok()
                .and_then(|key| sources.get(key));
            // Closing a socket removes it from epoll, so the key should be current. A stale one
            // only causes a spurious wake-up.
            if let Some(source) = source {
                source.notify(*event);
            }
        }
    }
}

impl Registration {
    /// Registers a socket, which starts out neither readable nor writable.
    pub(super) fn new(poller: &Rc<Poller>, socket: &impl AsFd) -> io::Result<Self> {
        let source = Rc::new(Source::default());
        let key = poller.sources.borrow_mut().insert(Rc::clone(&source));
        // Construct the guard first, so that it frees the key if a later step fails.
        let registration = Self {
            source,
            key,
            poller: Rc::clone(poller),
        };
        let number = u64::try_from(key).map_err(io::Error::other)?;
        sys::epoll_add(poller.epoll.as_fd(), socket.as_fd(), number)?;
        Ok(registration)
    }

    /// Removes the socket from epoll without closing it.
    pub(super) fn deregister(&self, socket: &impl AsFd) -> io::Result<()> {
        sys::epoll_remove(self.poller.epoll.as_fd(), socket.as_fd())
    }

    /// Waits until a read may succeed.
    pub(super) fn poll_readable(&self, context: &Context<'_>) -> Poll<()> {
        self.source.readable.poll(context)
    }

    /// Waits until a write may succeed.
    pub(super) async fn writable(&self) {
        poll_fn(|context| self.source.writable.poll(context)).await;
    }

    /// Clears read readiness after `WouldBlock`.
    pub(super) fn read_blocked(&self) {
        self.source.readable.ready.set(false);
    }

    /// Clears read readiness after a short read, which means that the socket is drained.
    pub(super) fn read_short(&self) {
        if !self.source.ended.get() {
            self.source.readable.ready.set(false);
        }
    }

    /// Restores read readiness that was cleared while bytes were left in the socket.
    pub(super) fn read_resumed(&self) {
        self.source.readable.ready.set(true);
    }

    /// Returns whether the peer has shut down or the connection is broken.
    pub(super) fn has_ended(&self) -> bool {
        self.source.ended.get()
    }

    /// Clears write readiness after `WouldBlock`.
    pub(super) fn write_blocked(&self) {
        self.source.writable.ready.set(false);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.poller.sources.borrow_mut().remove(self.key);
    }
}

impl Source {
    fn notify(&self, event: Event) {
        if event.has_ended() {
            self.ended.set(true);
        }
        if event.is_readable() {
            self.readable.notify();
        }
        if event.is_writable() {
            self.writable.notify();
        }
    }
}

impl Direction {
    fn poll(&self, context: &Context<'_>) -> Poll<()> {
        if self.ready.get() {
            return Poll::Ready(());
        }
        store_waker(&mut self.waiting.borrow_mut(), context);
        Poll::Pending
    }

    fn notify(&self) {
        self.ready.set(true);
        if let Some(waker) = self.waiting.borrow_mut().take() {
            waker.wake();
        }
    }
}

/// A wait on the epoll descriptor through glommio's ring. It is reused until it completes.
#[derive(Default)]
pub(super) struct EpollWait(Option<Pin<Box<dyn Future<Output = ()>>>>);

impl EpollWait {
    /// Waits until the epoll instance has events.
    pub(super) fn poll(&mut self, poller: &Poller, context: &mut Context<'_>) -> Poll<()> {
        let wait = self
            .0
            .get_or_insert_with(|| Box::pin(wait_readable(&poller.epoll)));
        let polled = wait.as_mut().poll(context);
        if polled.is_ready() {
            self.0 = None;
        }
        polled
    }
}

/// Waits for the epoll descriptor to become readable by wrapping a duplicate in a glommio stream.
///
/// Once its poll completes, glommio calls `recv`, which fails on an epoll descriptor, so any result
/// means readiness. Each wait needs a new stream, because only a new one polls before it receives.
fn wait_readable(epoll: &OwnedFd) -> impl Future<Output = ()> + 'static {
    let copy = sys::duplicate(epoll);
    async move {
        match copy {
            Ok(copy) => {
                let mut stream = sys::ring_stream(copy);
                poll_fn(|context| {
                    let polled = Pin::new(&mut stream).poll_read(context, &mut [0]);
                    polled.map(drop)
                })
                .await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot open a descriptor to wait on: polling sockets at intervals");
                glommio::timer::sleep(FALLBACK_POLL_INTERVAL).await;
            }
        }
    }
}
