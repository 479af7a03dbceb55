//! The load that each client puts on a shard.
//!
//! A connection only keeps a few counters. Rates are computed when somebody looks: each look marks
//! the counters, and reports their growth since an earlier mark. Closed connections are summed for
//! each client, because a client that reconnects in a loop never has an open one for long.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::AddAssign;
use std::rc::Rc;
use std::time::Duration;

use types::{ClientId, Monotonic, Principal};

use crate::session::{ClientSoftware, Session};
use crate::usage::{Counts, Usage};

/// The shortest period of a rate.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// The number of clients with closed connections that are kept apart. Beyond it, they are summed for
/// each address and user, and beyond twice as many, they are not counted.
const CLOSED_MAX: usize = 256;

/// A client's closed connections are forgotten this long after the last one.
const CLOSED_AGE_MAX: Duration = Duration::from_mins(5);

/// What the connections of one row have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// The address, the user and the client ID.
    Client,
    Address,
    User,
}

/// Identifies a row. A part is `None` if the row is a sum over it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientKey {
    pub address: Option<IpAddr>,
    pub user: Option<Principal>,
    pub client_id: Option<ClientId>,
}

impl ClientKey {
    fn of(session: &Session) -> Self {
        Self {
            address: Some(session.peer().ip().to_canonical()),
            user: Some(session.principal().clone()),
            client_id: Some(session.client_id()),
        }
    }

    fn grouped(self, grouping: Grouping) -> Self {
        Self {
            address: self.address.filter(|_| grouping != Grouping::User),
            user: self.user.filter(|_| grouping != Grouping::Address),
            client_id: self.client_id.filter(|_| grouping == Grouping::Client),
        }
    }
}

/// The load of some connections.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientLoad {
    /// The number of open connections.
    pub connections: u64,
    /// The client's port of one of them.
    pub port: Option<u16>,
    pub software: Option<ClientSoftware>,
    pub total: Counts,
    pub rates: Rates,
    pub last_error: Option<&'static str>,
    /// Whether a quota delays one of the connections, or has done so within the period.
    pub is_throttled: bool,
}

/// The growth of [`Counts`] per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    pub connects: f64,
    pub requests: f64,
    pub received: f64,
    pub sent: f64,
    pub errors: f64,
}

impl ClientLoad {
    #[expect(clippy::cast_precision_loss, reason = "rates need few digits")]
    fn of(usage: &Usage, period: Option<Duration>) -> Self {
        let recent = period.map_or_default(|_| usage.recent());
        let rate = |count: u64| count as f64 / period.unwrap_or(PERIOD_MIN).as_secs_f64();
        Self {
            total: usage.total,
            rates: Rates {
                connects: rate(recent.connects),
                requests: rate(recent.requests),
                received: rate(recent.received),
                sent: rate(recent.sent),
                errors: rate(recent.errors),
            },
            last_error: usage.last_error,
            is_throttled: recent.throttled_ms > 0,
            ..Self::default()
        }
    }

    /// Returns the load in bytes per second. Requests and connections count as roughly the bytes that
    /// cost a node as much, so that a flood of them is not hidden below ordinary traffic.
    #[expect(clippy::cast_precision_loss, reason = "it only orders rows")]
    pub fn weight(&self) -> f64 {
        let rates = &self.rates;
        let bytes = rates.received + rates.sent;
        bytes + 4096.0 * rates.requests + 65536.0 * rates.connects + 256.0 * self.connections as f64
    }
}

impl AddAssign for ClientLoad {
    fn add_assign(&mut self, other: Self) {
        self.connections += other.connections;
        self.port = self.port.or(other.port);
        self.software = self.software.take().or(other.software);
        self.total += other.total;
        self.rates.connects += other.rates.connects;
        self.rates.requests += other.rates.requests;
        self.rates.received += other.rates.received;
        self.rates.sent += other.rates.sent;
        self.rates.errors += other.rates.errors;
        if other.rates.errors > 0.0 || self.last_error.is_none() {
            self.last_error = other.last_error.or(self.last_error);
        }
        self.is_throttled |= other.is_throttled;
    }
}

/// The closed connections of one client.
#[derive(Debug, Default)]
struct Closed {
    usage: Usage,
    software: Option<ClientSoftware>,
    at: Monotonic,
}

/// The clients of one shard.
#[derive(Debug, Default)]
pub struct Clients {
    open: RefCell<BTreeMap<u64, Rc<Session>>>,
    next_number: Cell<u64>,
    closed: RefCell<BTreeMap<ClientKey, Closed>>,
    pruned_at: Cell<Monotonic>,
    /// The times of the older and of the newer mark.
    marked_at: Cell<[Option<Monotonic>; 2]>,
}

/// Keeps a connection among the open ones until it is dropped.
pub(crate) struct Listed<'a> {
    clients: &'a Clients,
    number: u64,
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.clients.open.borrow_mut().remove(&self.number);
    }
}

impl Clients {
    pub(crate) fn list(&self, session: &Rc<Session>) -> Listed<'_> {
        let number = self.next_number.replace(self.next_number.get() + 1);
        self.open.borrow_mut().insert(number, Rc::clone(session));
        Listed {
            clients: self,
            number,
        }
    }

    /// Adds a connection that has ended to the closed ones of its client.
    pub(crate) fn note_closed(&self, session: &Session, now: Monotonic) {
        let (mut closed, mut key) = (self.closed.borrow_mut(), ClientKey::of(session));
        if closed.len() >= CLOSED_MAX && !closed.contains_key(&key) {
            if now.since(self.pruned_at.get()) >= PERIOD_MIN {
                self.pruned_at.set(now);
                closed.retain(|_, it| now.since(it.at) < CLOSED_AGE_MAX);
            }
            if closed.len() >= CLOSED_MAX {
                key.client_id = None;
            }
            if closed.len() >= 2 * CLOSED_MAX && !closed.contains_key(&key) {
                return;
            }
        }
        let entry = closed.entry(key).or_default();
        entry.usage.absorb(&session.usage());
        entry.software = session.software().or_else(|| entry.software.take());
        entry.at = now;
    }

    /// Returns the load of every client. Its rates cover the time since a look that was at least a
    /// second ago. Without one, they are zero.
    pub async fn look(&self, grouping: Grouping) -> BTreeMap<ClientKey, ClientLoad> {
        let now = runtime::now();
        let [_, newer] = self.marked_at.get();
        let marks = newer.is_none_or(|it| now.since(it) >= PERIOD_MIN);
        if marks {
            self.marked_at.set([newer, Some(now)]);
        }
        let period = self.marked_at.get()[0].map(|older| now.since(older));
        let load = |usage: &mut Usage| {
            if marks {
                usage.mark();
            }
            ClientLoad::of(usage, period)
        };
        let mut rows = BTreeMap::<_, ClientLoad>::new();
        self.closed.borrow_mut().retain(|key, closed| {
            let is_kept = now.since(closed.at) < CLOSED_AGE_MAX;
            if is_kept {
                let mut load = load(&mut closed.usage);
                load.software.clone_from(&closed.software);
                *rows.entry(key.clone().grouped(grouping)).or_default() += load;
            }
            is_kept
        });
        let open: Vec<_> = self.open.borrow().values().map(Rc::clone).collect();
        for session in open {
            let mut load = load(&mut session.usage());
            load.connections = 1;
            load.port = Some(session.peer().port());
            load.software = session.software();
            load.is_throttled |= session.is_throttled(now);
            let key = ClientKey::of(&session).grouped(grouping);
            *rows.entry(key).or_default() += load;
            runtime::yield_if_due().await;
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn session(host: u16, client_id: &str) -> Session {
        let peer = SocketAddr::from(([0, 0, 0, 0, 0, 0, 1, host], 1));
        let session = Session::new(peer, peer, Monotonic::ZERO);
        session.note_request(Some(client_id));
        session
    }

    #[test]
    fn closed_connections_take_bounded_memory_and_keep_their_address() {
        let clients = Clients::default();
        for number in 0..1000 {
            clients.note_closed(&session(1, &number.to_string()), Monotonic::ZERO);
        }
        let connects = || -> u64 {
            let closed = clients.closed.borrow();
            closed.values().map(|it| it.usage.total.connects).sum()
        };
        assert_eq!(clients.closed.borrow().len(), CLOSED_MAX + 1);
        assert_eq!(connects(), 1000);
        for host in 0..1000 {
            clients.note_closed(&session(host, "a"), Monotonic::ZERO);
        }
        assert_eq!(clients.closed.borrow().len(), 2 * CLOSED_MAX);
        clients.note_closed(&session(1, "b"), Monotonic::from_start(CLOSED_AGE_MAX));
        assert_eq!(connects(), 1);
    }
}
