//! Turns `async` code into a state machine that emits requests and takes responses and the time.
//!
//! A machine has a few tasks for each broker, so it needs no wakers: every event polls every task,
//! in a fixed order. A waiting task must therefore have a condition that is cheap to check.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use client::Error;
use client::connection::{ClientResponse, Connection, Outgoing};
use client::request::RequestId;
use types::Monotonic;
use wire::Call;
use wire::api::ApiKey;

/// The most notices that wait for the caller, and the most warnings in one period.
const NOTICES_MAX: usize = 1_000;

/// A warning is repeated at most this often.
const WARNING_PERIOD: Duration = Duration::from_mins(1);

type Task<T> = Pin<Box<dyn Future<Output = T>>>;
type Encode = Box<dyn Fn(&mut Connection) -> Result<Outgoing, Error> + Send>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Source,
    Target,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "the source",
            Self::Target => "the target",
        })
    }
}

/// Separates the connections to one broker, so that a slow kind of request delays no other kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Records,
    Metadata,
    Admin,
}

/// Identifies a connection. It carries one request at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub side: Side,
    /// The broker's `host:port`.
    pub address: String,
    pub lane: Lane,
}

/// A request for the caller to send.
///
/// The caller opens the route's connection if it has none, and closes it after any failure. It must
/// not hide a lost connection by sending the request again, because the broker may have lost
/// records in between.
pub struct Request {
    pub id: RequestId,
    pub route: Route,
    pub key: ApiKey,
    /// The time after which the caller reports a failure.
    pub timeout: Duration,
    encode: Encode,
}

impl Request {
    pub fn encode(&self, connection: &mut Connection) -> Result<Outgoing, Error> {
        (self.encode)(connection)
    }
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {:?}", self.key, self.route)
    }
}

/// A message for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub is_warning: bool,
    pub text: String,
}

/// An operation on two clusters that ends with a `T`.
pub struct Machine<T> {
    io: Io,
    main: Option<Task<T>>,
    others: Vec<Task<()>>,
}

impl<T> Machine<T> {
    pub(super) fn new(io: Io, main: impl Future<Output = T> + 'static) -> Self {
        Self {
            io,
            main: Some(Box::pin(main)),
            others: Vec::new(),
        }
    }

    /// Does everything that is possible at `now`, and returns the result once. Call it at the
    /// start, after [`Self::complete`] and at [`Self::wake_at`].
    pub fn poll(&mut self, now: Monotonic) -> Option<T> {
        let context = &mut Context::from_waker(Waker::noop());
        self.io.0.borrow_mut().now = now;
        loop {
            self.io.0.borrow_mut().wake_at = None;
            let result = self.main.as_mut()?.as_mut().poll(context);
            self.others
                .retain_mut(|task| task.as_mut().poll(context).is_pending());
            let mut shared = self.io.0.borrow_mut();
            self.others.append(&mut shared.spawned);
            if let Poll::Ready(result) = result {
                self.main = None;
                return Some(result);
            }
            if !std::mem::take(&mut shared.has_changed) {
                return None;
            }
        }
    }

    pub fn next_request(&mut self) -> Option<Request> {
        self.io.0.borrow_mut().requests.pop_front()
    }

    /// Reports the outcome of a request. Call it exactly once for each.
    pub fn complete(&mut self, id: RequestId, result: Result<ClientResponse, Error>) {
        let mut shared = self.io.0.borrow_mut();
        shared.failures += u64::from(result.is_err());
        shared.results.insert(id, result);
    }

    /// Returns the time of the next poll, unless a request completes before.
    pub fn wake_at(&self) -> Option<Monotonic> {
        self.io.0.borrow().wake_at
    }

    pub fn next_notice(&mut self) -> Option<Notice> {
        self.io.0.borrow_mut().notices.pop_front()
    }
}

impl<T> fmt::Debug for Machine<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Machine")
    }
}

/// The tasks' view of their machine.
#[derive(Clone, Default)]
pub(super) struct Io(Rc<RefCell<Shared>>);

#[derive(Default)]
struct Shared {
    now: Monotonic,
    wake_at: Option<Monotonic>,
    /// Whether a task has done something that another one may be waiting for.
    has_changed: bool,
    spawned: Vec<Task<()>>,
    request_next: u64,
    requests: VecDeque<Request>,
    busy: BTreeSet<Route>,
    results: BTreeMap<RequestId, Result<ClientResponse, Error>>,
    failures: u64,
    notices: VecDeque<Notice>,
    warned: BTreeMap<String, Monotonic>,
}

impl Io {
    pub(super) fn now(&self) -> Monotonic {
        self.0.borrow().now
    }

    pub(super) fn failures(&self) -> u64 {
        self.0.borrow().failures
    }

    /// Starts a task that ends with the machine at the latest.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.0.borrow_mut().spawned.push(Box::pin(task));
        self.wake();
    }

    /// Makes every waiting task check its condition again.
    pub(super) fn wake(&self) {
        self.0.borrow_mut().has_changed = true;
    }

    pub(super) async fn sleep(&self, duration: Duration) {
        self.wait(Some(self.now().after(duration)), || false).await;
    }

    /// Waits for the condition, but not beyond the deadline.
    pub(super) async fn wait(&self, deadline: Option<Monotonic>, condition: impl Fn() -> bool) {
        poll_fn(|_| {
            if condition() || deadline.is_some_and(|it| it <= self.now()) {
                return Poll::Ready(());
            }
            let mut shared = self.0.borrow_mut();
            shared.wake_at = shared.wake_at.into_iter().chain(deadline).min();
            Poll::Pending
        })
        .await;
    }

    /// Sends a request once its route is free. The future must be awaited to its end.
    pub(super) async fn call<C: Call + Send + 'static>(
        &self,
        route: Route,
        (message, version_max): (C, i16),
        timeout: Duration,
    ) -> Result<C::Response, Error> {
        let encode: Encode = Box::new(move |it| it.request_at_most(&message, version_max));
        let response = self.exchange(route, C::KEY, encode, timeout).await;
        response?.decode::<C>()
    }

    async fn exchange(
        &self,
        route: Route,
        key: ApiKey,
        encode: Encode,
        timeout: Duration,
    ) -> Result<ClientResponse, Error> {
        self.wait(None, || !self.0.borrow().busy.contains(&route))
            .await;
        let id = {
            let mut shared = self.0.borrow_mut();
            let id = RequestId(shared.request_next);
            shared.request_next += 1;
            shared.busy.insert(route.clone());
            shared.requests.push_back(Request {
                id,
                route: route.clone(),
                key,
                timeout,
                encode,
            });
            id
        };
        let take = || self.0.borrow_mut().results.remove(&id);
        let result = poll_fn(|_| take().map_or(Poll::Pending, Poll::Ready)).await;
        self.0.borrow_mut().busy.remove(&route);
        self.wake();
        result
    }

    pub(super) fn note(&self, text: String) {
        self.tell(false, text);
    }

    pub(super) fn warn(&self, warning: impl fmt::Display) {
        let text = warning.to_string();
        self.warn_of(text.clone(), text);
    }

    /// Warns, unless there was a recent warning of the same kind.
    pub(super) fn warn_of(&self, kind: String, text: String) {
        let mut shared = self.0.borrow_mut();
        let now = shared.now;
        if (shared.warned.get(&kind)).is_some_and(|at| now.since(*at) < WARNING_PERIOD) {
            return;
        }
        if shared.warned.len() == NOTICES_MAX {
            shared
                .warned
                .retain(|_, at| now.since(*at) < WARNING_PERIOD);
        }
        if shared.warned.len() < NOTICES_MAX {
            shared.warned.insert(kind, now);
            drop(shared);
            self.tell(true, text);
        }
    }

    fn tell(&self, is_warning: bool, text: String) {
        let notices = &mut self.0.borrow_mut().notices;
        if notices.len() < NOTICES_MAX {
            notices.push_back(Notice { is_warning, text });
        }
    }
}

/// Runs the futures at the same time, and returns their results in order.
pub(super) async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut entries: Vec<_> = futures.map(|it| (Box::pin(it), None)).collect();
    poll_fn(|context| {
        for (future, result) in entries.iter_mut().filter(|it| it.1.is_none()) {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                *result = Some(output);
            }
        }
        if entries.iter().any(|it| it.1.is_none()) {
            return Poll::Pending;
        }
        Poll::Ready(entries.drain(..).filter_map(|it| it.1).collect())
    })
    .await
}

#[cfg(test)]
mod tests {
    use wire::messages::list_groups;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn call(io: &Io, address: &str) -> bool {
        let route = Route {
            side: Side::Source,
            address: address.to_owned(),
            lane: Lane::Admin,
        };
        let request = (list_groups::Request::default(), i16::MAX);
        io.call(route, request, SECOND).await.is_ok()
    }

    #[test]
    fn a_route_carries_one_request_at_a_time_and_delays_no_other() {
        let io = Io::default();
        let mut machine = Machine::new(io.clone(), async move {
            join_all(["a:1", "a:1", "b:1"].into_iter().map(|it| call(&io, it))).await
        });
        for addresses in [&["a:1", "b:1"][..], &["a:1"]] {
            assert_eq!(machine.poll(Monotonic::ZERO), None);
            for address in addresses {
                let request = machine.next_request().unwrap();
                assert_eq!(request.route.address, *address);
                machine.complete(request.id, Err(Error::NotConnected));
            }
            assert!(machine.next_request().is_none());
        }
        assert_eq!(machine.poll(Monotonic::ZERO), Some(vec![false; 3]));
    }

    #[test]
    fn a_warning_is_repeated_only_after_its_period() {
        let io = Io::default();
        let mut machine = Machine::new(io.clone(), async move {
            for _ in 0..=WARNING_PERIOD.as_secs() {
                io.warn("again");
                io.sleep(SECOND).await;
            }
        });
        let mut now = Monotonic::ZERO;
        while machine.poll(now).is_none() {
            now = machine.wake_at().unwrap();
        }
        assert_eq!(std::iter::from_fn(|| machine.next_notice()).count(), 2);
    }
}
