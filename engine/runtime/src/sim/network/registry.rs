//! The registry of listeners, connections and link faults.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use types::{ByteCount, Monotonic};

use super::pipe::Pipe;
use super::socket::Socket;
use crate::queue::LocalQueue;
use crate::sim::executor::HostId;
use crate::sim::faults::NetworkPlan;
use crate::sim::throttle::Throttle;

/// The capacity of a listener's accept queue.
const BACKLOG_MAX: usize = 1024;

/// The payload of a TCP segment with an MTU of 1,500.
const SMALL_PACKET_MAX: usize = 1_448;

pub(crate) type Backlog = LocalQueue<Arc<Socket>>;

/// A connection, tracked so that a test can reset or cut it.
#[derive(Debug)]
struct Link {
    /// The connecting host, then the accepting one.
    ends: [HostId; 2],
    /// The port that accepted the connection.
    port: u16,
    /// The pipe from `ends[0]` to `ends[1]`, then the reverse one.
    pipes: [Pipe; 2],
}

impl Link {
    fn is_to(&self, host: HostId, port: u16) -> bool {
        (self.ends[1], self.port) == (host, port)
    }

    /// Returns the pipe from one host to another, if this connection links them.
    fn pipe(&self, from: HostId, to: HostId) -> Option<&Pipe> {
        let [near, far] = self.ends;
        if (near, far) == (from, to) {
            Some(&self.pipes[0])
        } else if (far, near) == (from, to) {
            Some(&self.pipes[1])
        } else {
            None
        }
    }
}

/// The path from one host to another, which all their connections share.
#[derive(Default)]
struct Route {
    /// The fixed latency, in addition to the plan's random latency.
    delay: Duration,
    /// The latency of a fault.
    slowdown: Duration,
    bandwidth: Option<Throttle>,
}

/// The network of one simulation.
#[derive(Default)]
pub(crate) struct Network {
    listeners: RefCell<BTreeMap<(HostId, u16), Rc<Backlog>>>,
    links: RefCell<Vec<Link>>,
    /// The links that are cut, as `(from, to)`.
    cuts: RefCell<BTreeSet<(HostId, HostId)>>,
    /// The links that drop large packets, as `(from, to)`.
    narrow: RefCell<BTreeSet<(HostId, HostId)>>,
    /// The ports whose connections are cut in both directions.
    blocked: RefCell<BTreeSet<(HostId, u16)>>,
    routes: RefCell<BTreeMap<(HostId, HostId), Route>>,
    plan: RefCell<NetworkPlan>,
    created: Cell<u64>,
}

impl Network {
    pub(crate) fn set_plan(&self, plan: NetworkPlan) {
        self.plan.replace(plan);
    }

    pub(crate) fn with_plan<R>(&self, f: impl FnOnce(&NetworkPlan) -> R) -> R {
        f(&self.plan.borrow())
    }

    pub(crate) fn set_delay(&self, from: HostId, to: HostId, delay: Duration) {
        let mut routes = self.routes.borrow_mut();
        routes.entry((from, to)).or_default().delay = delay;
    }

    pub(crate) fn set_slowdown(&self, from: HostId, to: HostId, slowdown: Duration) {
        let mut routes = self.routes.borrow_mut();
        routes.entry((from, to)).or_default().slowdown = slowdown;
    }

    /// Makes a link drop large packets until it is restored.
    pub(crate) fn narrow(&self, from: HostId, to: HostId) {
        self.narrow.borrow_mut().insert((from, to));
    }

    /// Returns whether a write of this size is dropped, however often TCP repeats it.
    pub(crate) fn drops(
        &self,
        from: HostId,
        to: impl FnOnce() -> Option<HostId>,
        size: usize,
    ) -> bool {
        let narrow = self.narrow.borrow();
        size > SMALL_PACKET_MAX
            && !narrow.is_empty()
            && to().is_some_and(|to| narrow.contains(&(from, to)))
    }

    pub(crate) fn set_bandwidth(&self, from: HostId, to: HostId, per_second: ByteCount) {
        let throttle = Throttle::bucket(per_second.0, Duration::ZERO);
        let mut routes = self.routes.borrow_mut();
        routes.entry((from, to)).or_default().bandwidth = Some(throttle);
    }

    /// Returns the time that the route to a host adds for `size` bytes. `to` is only called if some
    /// route has a limit, which saves a lookup.
    pub(crate) fn delay(
        &self,
        from: HostId,
        to: impl FnOnce() -> Option<HostId>,
        size: u64,
        now: Duration,
    ) -> Duration {
        let mut routes = self.routes.borrow_mut();
        let to = if routes.is_empty() { None } else { to() };
        let Some(route) = to.and_then(|to| routes.get_mut(&(from, to))) else {
            return Duration::ZERO;
        };
        let queue = |it: &mut Throttle| it.admit(Monotonic::from_start(now), size);
        route.delay + route.slowdown + route.bandwidth.as_mut().map_or(Duration::ZERO, queue)
    }

    /// Starts listening on a port, and returns its accept queue.
    pub(crate) fn listen(&self, host: HostId, port: u16) -> io::Result<Rc<Backlog>> {
        let mut listeners = self.listeners.borrow_mut();
        if listeners.contains_key(&(host, port)) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let backlog = Rc::new(LocalQueue::new(BACKLOG_MAX));
        listeners.insert((host, port), Rc::clone(&backlog));
        Ok(backlog)
    }

    pub(crate) fn listens(&self, host: HostId, port: u16) -> bool {
        self.listeners.borrow().contains_key(&(host, port))
    }

    /// Closes a port and resets the connections in its accept queue.
    pub(crate) fn stop_listening(&self, host: HostId, port: u16) {
        let backlog = self.listeners.borrow_mut().remove(&(host, port));
        if let Some(backlog) = backlog {
            backlog.close();
            while backlog.try_pop().is_some() {}
        }
    }

    /// Adds a connection to a listener's accept queue. Fails if there is no listener or its queue
    /// is full.
    pub(crate) fn offer(
        &self,
        ends: [HostId; 2],
        port: u16,
        accepting: Arc<Socket>,
    ) -> io::Result<()> {
        let backlog = self.listeners.borrow().get(&(ends[1], port)).cloned();
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let backlog = backlog.ok_or_else(refused)?;
        self.track(ends, port, &accepting);
        backlog.try_push(accepting).map_err(|_| refused())
    }

    /// Resets every connection to or from a host, and returns how many there were.
    pub(crate) fn reset_all(&self, host: HostId) -> usize {
        let links = self.links.borrow();
        let of_host = links.iter().filter(|link| link.ends.contains(&host));
        let used = of_host.filter(|link| link.pipes[0].is_used());
        let mut count = 0;
        for link in used {
            link.pipes.iter().for_each(Pipe::reset);
            count += 1;
        }
        count
    }

    /// Counts the open connections to a port.
    pub(crate) fn connections(&self, host: HostId, port: u16) -> usize {
        let is_open = |link: &&Link| link.is_to(host, port) && link.pipes[0].is_used();
        self.links.borrow().iter().filter(is_open).count()
    }

    /// Times out every connection between two hosts.
    pub(crate) fn expire_between(&self, one: HostId, other: HostId) {
        let links = self.links.borrow();
        for link in links.iter().filter(|it| it.pipe(one, other).is_some()) {
            link.pipes.iter().for_each(Pipe::expire);
        }
    }

    /// Resets every connection that a port has accepted.
    pub(crate) fn reset_port(&self, host: HostId, port: u16) {
        let links = self.links.borrow();
        for link in links.iter().filter(|it| it.is_to(host, port)) {
            link.pipes.iter().for_each(Pipe::reset);
        }
    }

    /// Takes a connection from a listener's accept queue.
    pub(crate) fn accept(&self, host: HostId, port: u16) -> Option<Arc<Socket>> {
        self.listeners.borrow().get(&(host, port))?.try_pop()
    }

    /// Blocks traffic from one host to another. The reverse direction is unaffected.
    pub(crate) fn cut(&self, from: HostId, to: HostId, now: Duration) {
        self.cuts.borrow_mut().insert((from, to));
        for link in &*self.links.borrow() {
            if let Some(pipe) = link.pipe(from, to) {
                pipe.cut(now);
            }
        }
    }

    /// Unblocks traffic from one host to another.
    pub(crate) fn restore(&self, from: HostId, to: HostId, now: Duration) {
        self.cuts.borrow_mut().remove(&(from, to));
        self.narrow.borrow_mut().remove(&(from, to));
        for link in &*self.links.borrow() {
            if let Some(pipe) = link.pipe(from, to)
                && !self.blocked.borrow().contains(&(link.ends[1], link.port))
            {
                pipe.restore(now);
            }
        }
    }

    /// Blocks the connections to a port in both directions.
    pub(crate) fn block(&self, host: HostId, port: u16, now: Duration) {
        self.blocked.borrow_mut().insert((host, port));
        let links = self.links.borrow();
        for link in links.iter().filter(|it| it.is_to(host, port)) {
            link.pipes.iter().for_each(|pipe| pipe.cut(now));
        }
    }

    /// Unblocks the connections to a port, except where their link is cut.
    pub(crate) fn unblock(&self, host: HostId, port: u16, now: Duration) {
        self.blocked.borrow_mut().remove(&(host, port));
        let links = self.links.borrow();
        for link in links.iter().filter(|it| it.is_to(host, port)) {
            let [near, far] = link.ends;
            for (pipe, direction) in link.pipes.iter().zip([(near, far), (far, near)]) {
                if !self.cuts.borrow().contains(&direction) {
                    pipe.restore(now);
                }
            }
        }
    }

    /// Returns whether traffic flows in both directions between `near` and a port of `far`.
    pub(crate) fn are_connected(&self, [near, far]: [HostId; 2], port: u16) -> bool {
        let cuts = self.cuts.borrow();
        !cuts.contains(&(near, far))
            && !cuts.contains(&(far, near))
            && !self.blocked.borrow().contains(&(far, port))
    }

    fn track(&self, ends: [HostId; 2], port: u16, socket: &Arc<Socket>) {
        let mut links = self.links.borrow_mut();
        self.created.set(self.created.get() + 1);
        if self.created.get().is_multiple_of(64) {
            links.retain(|link| link.pipes[0].is_used());
        }
        links.push(Link {
            ends,
            port,
            pipes: [socket.incoming.clone(), socket.outgoing.clone()],
        });
    }
}
