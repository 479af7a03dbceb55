//! Sends requests and collects responses across the links to all nodes.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use types::{Monotonic, NodeId, TimestampMs};
use wire::Call;
use wire::api::ApiKey;

use super::link::{Incoming, Link, LinkId, Relay};
use super::socket::Socket;
use crate::connection::{ClientResponse, Connection, Negotiation, Outgoing};
use crate::error::Error;
use crate::login::LoginStep;
use crate::security::Security;

/// The capacity of the inbox shared by all links. A reader thread blocks while it is full.
const INBOX_FRAMES_MAX: usize = 256;

/// Sees the events that the client's retries hide from its caller.
pub trait Observer: std::fmt::Debug + Sync {
    fn on_response(&self, response: &ClientResponse);

    /// Reports a connection that was closed, broke or timed out, except an idle bootstrap one.
    fn on_disconnect(&self);
}

/// Connection settings and timeouts.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    pub client_id: String,
    pub security: Security,
    /// If this is set, the client opens no connections of its own.
    pub relay: Option<Arc<dyn Relay>>,
    pub observer: Option<&'static dyn Observer>,
    /// The time allowed for connecting, including version negotiation and authentication.
    pub connect_timeout: Duration,
    /// The time to wait for a response.
    pub request_timeout: Duration,
    /// The time to wait for a new topic to get its leaders.
    pub topic_timeout: Duration,
    /// The time to wait for a group coordinator to become available.
    pub coordinator_timeout: Duration,
    /// The time to wait for other nodes to take over from an unreachable node, or for a node to
    /// return after it has lost a request.
    pub failover_timeout: Duration,
    /// The delay before a retry.
    pub retry_backoff: Duration,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            client_id: "riverrun".to_owned(),
            security: Security::default(),
            relay: None,
            observer: None,
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_mins(1),
            topic_timeout: Duration::from_secs(30),
            coordinator_timeout: Duration::from_secs(30),
            failover_timeout: Duration::from_secs(10),
            retry_backoff: Duration::from_millis(100),
        }
    }
}

/// The node that a link is connected to, or `None` for the bootstrap link.
pub(super) type LinkKey = Option<NodeId>;

/// Identifies a request in flight, so that it can be matched with its [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId {
    link: LinkId,
    correlation_id: i32,
}

/// The completion of a request.
#[derive(Debug)]
pub enum Event {
    Response(CallId, ClientResponse),
    /// The request failed and will get no response.
    Failed(CallId, Error),
}

impl Event {
    fn call_id(&self) -> CallId {
        match self {
            Self::Response(id, _) | Self::Failed(id, _) => *id,
        }
    }
}

/// The open links and their requests in flight.
#[derive(Debug)]
pub struct Exchange {
    options: ClusterOptions,
    links: BTreeMap<LinkKey, Link>,
    in_flight: BTreeMap<CallId, Monotonic>,
    events: VecDeque<Event>,
    inbox: Receiver<Incoming>,
    sender: SyncSender<Incoming>,
    link_next: u64,
    clock: Clock,
}

impl Exchange {
    pub fn new(options: ClusterOptions) -> Self {
        let (sender, inbox) = sync_channel(INBOX_FRAMES_MAX);
        Self {
            options,
            links: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            events: VecDeque::new(),
            inbox,
            sender,
            link_next: 0,
            clock: Clock::start(),
        }
    }

    pub(super) fn options(&self) -> &ClusterOptions {
        &self.options
    }

    pub(super) fn now(&self) -> Monotonic {
        self.clock.now()
    }

    /// Returns whether a link is open. Drains the inbox first in order to detect closed links.
    pub(super) fn is_linked(&mut self, key: LinkKey) -> bool {
        self.poll_inbox(Duration::ZERO);
        self.links.contains_key(&key)
    }

    /// Returns the highest version of an API that both ends of a link support.
    pub(super) fn version(&self, key: LinkKey, api: ApiKey) -> Option<i16> {
        let versions = self.links.get(&key)?.connection.versions()?;
        versions.choose(api, i16::MAX)
    }

    /// Sleeps for `duration` and queues the responses that arrive in the meantime.
    pub(super) fn pause(&mut self, duration: Duration) {
        let until = self.now().after(duration);
        while let Some(left) = self.left(until) {
            self.poll_inbox(left);
        }
    }

    /// Sends a request and waits for its response. Other responses are queued.
    pub(super) fn call<C: Call>(
        &mut self,
        key: LinkKey,
        message: &C,
        version_max: i16,
    ) -> Result<C::Response, Error> {
        let encode = |connection: &mut Connection| connection.request_at_most(message, version_max);
        self.call_encoded(key, encode)?.decode::<C>()
    }

    /// Like `call`, for a request of any type.
    pub fn call_encoded(
        &mut self,
        key: LinkKey,
        encode: impl FnOnce(&mut Connection) -> Result<Outgoing, Error>,
    ) -> Result<ClientResponse, Error> {
        let outgoing = encode(&mut self.authenticated_link(key)?.connection)?;
        let id = self.transmit(key, &outgoing)?;
        self.in_flight.insert(id, self.now());
        let until = self.now().after(self.options.request_timeout);
        self.await_response(id, until)
    }

    fn await_response(&mut self, id: CallId, until: Monotonic) -> Result<ClientResponse, Error> {
        loop {
            if let Some(event) = self.take_event(id) {
                return match event {
                    Event::Response(_, response) => Ok(response),
                    Event::Failed(_, error) => Err(error),
                };
            }
            let Some(left) = self.left(until) else {
                return Err(self.timed_out());
            };
            self.poll_inbox(left);
        }
    }

    /// Sends a request on an open link. On success, an event for the request follows.
    pub(super) fn send<C: Call>(
        &mut self,
        key: LinkKey,
        message: &C,
        version_max: i16,
    ) -> Result<CallId, Error> {
        let link = self.authenticated_link(key)?;
        let outgoing = link.connection.request_at_most(message, version_max)?;
        let id = self.transmit(key, &outgoing)?;
        self.in_flight.insert(id, self.clock.now());
        Ok(id)
    }

    /// Returns the link on which a request was sent, unless that link has closed.
    pub(super) fn link_of(&mut self, call: CallId) -> Result<LinkKey, Error> {
        self.poll_inbox(Duration::ZERO);
        let found = self.links.iter().find(|(_, link)| link.id == call.link);
        found.map(|(&key, _)| key).ok_or(Error::NotConnected)
    }

    /// Sends a request for which the broker sends no response.
    pub(super) fn send_without_response<C: Call>(
        &mut self,
        key: LinkKey,
        message: &C,
        version_max: i16,
    ) -> Result<(), Error> {
        let link = self.authenticated_link(key)?;
        let outgoing = link
            .connection
            .request_without_response(message, version_max)?;
        self.transmit(key, &outgoing).map(|_| ())
    }

    /// Waits up to `wait` for the next event, and closes links whose requests have timed out.
    pub(super) fn receive(&mut self, wait: Duration) -> Option<Event> {
        self.close_timed_out();
        let until = self.now().after(wait);
        loop {
            // Drain the inbox even if there is no time left to wait.
            self.poll_inbox(Duration::ZERO);
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            self.poll_inbox(self.left(until)?);
        }
    }

    fn take_event(&mut self, id: CallId) -> Option<Event> {
        let position = self.events.iter().position(|event| event.call_id() == id)?;
        self.events.remove(position)
    }

    /// Returns the time remaining before `until`, or `None` if it has passed.
    fn left(&self, until: Monotonic) -> Option<Duration> {
        let left = until.since(self.now());
        (!left.is_zero()).then_some(left)
    }

    /// Processes all received frames, waiting up to `wait` for the first one.
    fn poll_inbox(&mut self, wait: Duration) {
        let mut received = self.inbox.recv_timeout(wait);
        loop {
            match received {
                Ok((id, frame)) => self.handle_frame(id, frame),
                // The channel never disconnects, because `self` holds a sender.
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return,
            }
            received = self.inbox.recv_timeout(Duration::ZERO);
        }
    }

    fn handle_frame(&mut self, id: LinkId, frame: io::Result<bytes::Bytes>) {
        let found = self.links.iter_mut().find(|(_, link)| link.id == id);
        let Some((&key, link)) = found else { return };
        let response = match frame {
            Ok(frame) => link.connection.handle_response(&frame),
            Err(error) => Err(link.broken(error)),
        };
        match response {
            Ok(response) => {
                if let Some(observer) = self.options.observer {
                    observer.on_response(&response);
                }
                let correlation_id = response.correlation_id;
                let call = CallId {
                    link: id,
                    correlation_id,
                };
                self.in_flight.remove(&call);
                self.events.push_back(Event::Response(call, response));
            }
            Err(error) => self.close(key, error),
        }
    }

    /// Closes a link and fails its requests in flight.
    fn close(&mut self, key: LinkKey, error: Error) {
        let Some(link) = self.links.remove(&key) else {
            return;
        };
        let is_on_link = |id: &CallId| id.link == link.id;
        let lost = self.in_flight.keys().copied().filter(is_on_link);
        let lost: Vec<_> = lost.collect();
        if let Some(observer) = self.options.observer
            && (key.is_some() || !lost.is_empty())
        {
            observer.on_disconnect();
        }
        self.in_flight.retain(|id, _| !is_on_link(id));
        // The first request gets the original error, and the rest get a generic connection error.
        let gone = || link.broken(io::ErrorKind::ConnectionAborted.into());
        let mut error = Some(error);
        for id in lost {
            let cause = error.take().unwrap_or_else(gone);
            self.events.push_back(Event::Failed(id, cause));
        }
    }

    /// Returns an open link that has no request in flight, and prefers the bootstrap link.
    pub(super) fn idle_link(&mut self) -> Option<LinkKey> {
        self.poll_inbox(Duration::ZERO);
        let is_idle = |link: &Link| self.in_flight.keys().all(|it| it.link != link.id);
        let found = self.links.iter().find(|(_, link)| is_idle(link));
        found.map(|(&key, _)| key)
    }

    /// Closes the bootstrap link if it is open and idle. Returns whether it was.
    pub(super) fn close_idle_bootstrap(&mut self) -> bool {
        let is_idle = self.idle_link() == Some(None);
        if is_idle {
            self.close(None, Error::NotConnected);
        }
        is_idle
    }

    /// Closes all links and fails their requests in flight.
    pub(super) fn close_all(&mut self) {
        while let Some(&key) = self.links.keys().next() {
            self.close(key, Error::NotConnected);
        }
    }

    fn close_timed_out(&mut self) {
        let now = self.now();
        let limit = self.options.request_timeout;
        let overdue = |sent: &Monotonic| now.since(*sent) > limit;
        let late = self.in_flight.iter().find(|(_, sent)| overdue(sent));
        let Some(link) = late.map(|(id, _)| id.link) else {
            return;
        };
        let key = self
            .links
            .iter()
            .find(|(_, it)| it.id == link)
            .map(|(&key, _)| key);
        let error = self.timed_out();
        if let Some(key) = key {
            self.close(key, error);
        }
    }

    fn timed_out(&self) -> Error {
        Error::TimedOut {
            what: "a response",
            limit: self.options.request_timeout,
        }
    }

    fn link(&mut self, key: LinkKey) -> Result<&mut Link, Error> {
        self.links.get_mut(&key).ok_or(Error::NotConnected)
    }

    /// Returns a link, after authenticating again if its session is about to end.
    fn authenticated_link(&mut self, key: LinkKey) -> Result<&mut Link, Error> {
        if self.link(key)?.renew_at.is_some_and(|at| at <= self.now()) {
            // The responses to earlier requests come first, and may take their full time.
            self.authenticate(key, self.now().after(self.options.request_timeout))?;
        }
        self.link(key)
    }

    /// Authenticates on a link if the options ask for it. A failure closes the link.
    fn authenticate(&mut self, key: LinkKey, until: Monotonic) -> Result<(), Error> {
        let result = self.run_login(key, until);
        if result.is_err()
            && let Some(link) = self.links.get(&key)
        {
            let aborted = link.broken(io::ErrorKind::ConnectionAborted.into());
            self.close(key, aborted);
        }
        result
    }

    fn run_login(&mut self, key: LinkKey, until: Monotonic) -> Result<(), Error> {
        let Some(mut login) = self.options.security.login()? else {
            return Ok(());
        };
        let mut request = login.start(&mut self.link(key)?.connection)?;
        loop {
            let id = self.transmit(key, &request)?;
            self.in_flight.insert(id, self.now());
            let response = self.await_response(id, until);
            // After a timeout, nobody is waiting for an event for this request.
            self.in_flight.remove(&id);
            let response = response?;
            let now = self.now();
            let Some(link) = self.links.get_mut(&key) else {
                // A broker closes the connection right after it has reported a failure.
                return match login.advance(&mut Connection::new(""), &response) {
                    Err(error @ Error::Authentication { .. }) => Err(error),
                    _ => Err(Error::NotConnected),
                };
            };
            match login.advance(&mut link.connection, &response)? {
                LoginStep::Send(next) => request = next,
                LoginStep::Done { renew_after } => {
                    link.renew_at = renew_after.map(|after| now.after(after));
                    return Ok(());
                }
            }
        }
    }

    fn transmit(&mut self, key: LinkKey, outgoing: &Outgoing) -> Result<CallId, Error> {
        let link = self.link(key)?;
        let id = CallId {
            link: link.id,
            correlation_id: outgoing.correlation_id,
        };
        if let Err(error) = link.send(outgoing) {
            let again = link.broken(io::ErrorKind::BrokenPipe.into());
            self.close(key, again);
            return Err(error);
        }
        Ok(id)
    }

    /// Opens a link, negotiates API versions and authenticates.
    pub fn open(&mut self, key: LinkKey, address: &str) -> Result<(), Error> {
        let limit = self.options.connect_timeout;
        let until = self.now().after(limit);
        let id = LinkId(self.link_next);
        self.link_next += 1;
        let (name, client_id) = ((id, address), &self.options.client_id);
        let mut link = if let Some(relay) = self.options.relay.clone() {
            Link::relayed(name, (relay, key), client_id, &self.sender)
        } else {
            let socket = Socket::connect(address, &self.options.security, limit)?;
            Link::open(name, socket, client_id, &self.sender)?
        };
        let request = link.connection.start_negotiation()?;
        link.send(&request).map_err(|error| match error {
            // No request has been sent, so another node may be tried.
            Error::Broken { address, source } if self.options.relay.is_some() => {
                Error::Unreachable { address, source }
            }
            other => other,
        })?;
        loop {
            let what = "version negotiation";
            let left = self.left(until).ok_or(Error::TimedOut { what, limit })?;
            match self.inbox.recv_timeout(left) {
                Ok((from, frame)) if from == id => {
                    let frame = frame.map_err(|error| link.broken(error))?;
                    match link.connection.continue_negotiation(&frame)? {
                        Negotiation::Ready => break,
                        Negotiation::Retry(request) => link.send(&request)?,
                    }
                }
                Ok((from, frame)) => self.handle_frame(from, frame),
                Err(_) => return Err(Error::TimedOut { what, limit }),
            }
        }
        self.links.insert(key, link);
        self.authenticate(key, until)
    }
}

/// A monotonic clock that starts at zero when it is created.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    #[expect(
        clippy::disallowed_methods,
        reason = "the blocking client runs outside the runtime"
    )]
    pub fn start() -> Self {
        Self {
            start: Instant::now(),
        }
    }

    pub fn now(&self) -> Monotonic {
        Monotonic::from_start(self.start.elapsed())
    }
}

/// Returns the system time, which is used to timestamp records and to compute their age.
#[expect(
    clippy::disallowed_methods,
    reason = "the blocking client runs outside the runtime"
)]
pub fn wall_clock() -> TimestampMs {
    let since_1970 = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    TimestampMs(i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX))
}
