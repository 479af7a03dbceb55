//! Who listens where, and which connections there are.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::pipe::Pipe;
use super::socket::Socket;
use crate::queue::LocalQueue;
use crate::sim::executor::HostId;
use crate::sim::faults::NetworkPlan;

/// Connections that may wait to be accepted, per listener.
const BACKLOG_MAX: usize = 1024;

pub(crate) type Backlog = LocalQueue<Arc<Socket>>;

/// A connection that can be reset and cut from outside.
#[derive(Debug)]
struct Link {
    ends: [HostId; 2],
    /// What carries data from the first end, and what carries it back.
    pipes: [Pipe; 2],
}

impl Link {
    /// Returns what carries data from one host to another.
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

/// The network of one simulation.
#[derive(Default)]
pub(crate) struct Network {
    listeners: RefCell<BTreeMap<(HostId, u16), Rc<Backlog>>>,
    links: RefCell<Vec<Link>>,
    /// From which host nothing reaches which other one.
    cuts: RefCell<BTreeSet<(HostId, HostId)>>,
    /// The steady latency from one host to another, beyond that of the plan.
    delays: RefCell<BTreeMap<(HostId, HostId), Duration>>,
    plan: RefCell<NetworkPlan>,
    made: Cell<u64>,
}

impl Network {
    pub(crate) fn set_plan(&self, plan: NetworkPlan) {
        self.plan.replace(plan);
    }

    pub(crate) fn with_plan<R>(&self, use_it: impl FnOnce(&NetworkPlan) -> R) -> R {
        use_it(&self.plan.borrow())
    }

    pub(crate) fn set_delay(&self, from: HostId, to: HostId, delay: Duration) {
        self.delays.borrow_mut().insert((from, to), delay);
    }

    /// Returns the steady latency to a host, which is looked up only if any link has one.
    pub(crate) fn delay(&self, from: HostId, to: impl FnOnce() -> Option<HostId>) -> Duration {
        let delays = self.delays.borrow();
        let to = if delays.is_empty() { None } else { to() };
        let delay = to.and_then(|to| delays.get(&(from, to)));
        delay.copied().unwrap_or_default()
    }

    /// Opens a port for connections.
    pub(crate) fn listen(&self, host: HostId, port: u16) -> io::Result<Rc<Backlog>> {
        let mut listeners = self.listeners.borrow_mut();
        if listeners.contains_key(&(host, port)) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let backlog = Rc::new(LocalQueue::new(BACKLOG_MAX));
        listeners.insert((host, port), Rc::clone(&backlog));
        Ok(backlog)
    }

    /// Returns whether a port is open.
    pub(crate) fn listens(&self, host: HostId, port: u16) -> bool {
        self.listeners.borrow().contains_key(&(host, port))
    }

    /// Closes a port; connections that nobody accepted are reset.
    pub(crate) fn stop_listening(&self, host: HostId, port: u16) {
        let backlog = self.listeners.borrow_mut().remove(&(host, port));
        if let Some(backlog) = backlog {
            backlog.close();
            while backlog.try_pop().is_some() {}
        }
    }

    /// Offers a connection to whoever listens.
    pub(crate) fn offer(
        &self,
        ends: [HostId; 2],
        port: u16,
        accepting: Arc<Socket>,
    ) -> io::Result<()> {
        let backlog = self.listeners.borrow().get(&(ends[1], port)).cloned();
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let backlog = backlog.ok_or_else(refused)?;
        self.note(ends, &accepting);
        backlog.try_push(accepting).map_err(|_| refused())
    }

    /// Aborts every connection that has an end at a host; returns how many.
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

    /// Lets nothing from one host reach another; the way back is not touched.
    pub(crate) fn cut(&self, from: HostId, to: HostId, now: Duration) {
        self.cuts.borrow_mut().insert((from, to));
        for link in &*self.links.borrow() {
            if let Some(pipe) = link.pipe(from, to) {
                pipe.cut(now);
            }
        }
    }

    /// Lets everything from one host reach another again.
    pub(crate) fn join(&self, from: HostId, to: HostId, now: Duration) {
        self.cuts.borrow_mut().remove(&(from, to));
        for link in &*self.links.borrow() {
            if let Some(pipe) = link.pipe(from, to) {
                pipe.join(now);
            }
        }
    }

    /// Returns whether each of two hosts reaches the other.
    pub(crate) fn are_joined(&self, [near, far]: [HostId; 2]) -> bool {
        let cuts = self.cuts.borrow();
        !cuts.contains(&(near, far)) && !cuts.contains(&(far, near))
    }

    fn note(&self, ends: [HostId; 2], socket: &Arc<Socket>) {
        let mut links = self.links.borrow_mut();
        self.made.set(self.made.get() + 1);
        if self.made.get().is_multiple_of(64) {
            links.retain(|link| link.pipes[0].is_used());
        }
        links.push(Link {
            ends,
            pipes: [socket.incoming.clone(), socket.outgoing.clone()],
        });
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Network({} connections made)", self.made.get())
    }
}
