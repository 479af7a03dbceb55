//! The state of a simulation: its hosts, network and executor.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use types::ShardId;

use super::disk::Disk;
use super::executor::{Executor, HostId, TaskId};
use super::hardware::Hardware;
use super::network::Network;
use crate::clock_jumps::{Origin, WallClock};
use crate::contract::Signal;
use crate::descriptors::Shortages;
use crate::queue::LocalQueue;

/// The initial wall clock time of every host: 2026-01-01 00:00:00 UTC.
pub(super) const WALL_CLOCK_START_MS: i64 = 1_767_225_600_000;

/// The maximum number of pending signals per node.
const SIGNALS_MAX: usize = 16;

/// The first ephemeral port.
const EPHEMERAL_PORT_FIRST: u16 = 32_768;

/// A simulated machine.
pub(crate) struct Host {
    pub(crate) id: HostId,
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    pub(crate) disk: Rc<Disk>,
    /// The wall clock's offset from virtual time.
    pub(crate) clock_offset_ms: Cell<i64>,
    pub(crate) wall_clock: WallClock,
    pub(crate) signals: RefCell<Rc<LocalQueue<Signal>>>,
    pub(crate) shards: Cell<u16>,
    pub(crate) power_failures: Cell<u64>,
    /// The number of processes that have been started on this host.
    pub(crate) starts: Cell<u64>,
    /// The number of shards whose `main` is still running.
    pub(crate) running: Cell<u16>,
    pub(crate) shortages: Rc<Shortages>,
    pub(crate) is_paused: Cell<bool>,
    pub(crate) paused_shard: Cell<Option<ShardId>>,
    /// Tasks that became ready while they were paused.
    pub(crate) deferred: RefCell<Vec<TaskId>>,
    /// See [`super::NodeHandle::on_idle`].
    pub(crate) on_idle: RefCell<Option<Box<dyn Fn()>>>,
    /// Whether a task has been polled since the last call of `on_idle`.
    pub(crate) has_run: Cell<bool>,
    port_next: Cell<u16>,
}

impl Host {
    pub(crate) fn new(id: HostId, name: &str) -> Self {
        let number = u32::try_from(id.0).expect("there are few hosts");
        Self {
            id,
            name: name.to_owned(),
            address: Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + number),
            disk: Rc::new(Disk::new()),
            clock_offset_ms: Cell::new(0),
            wall_clock: WallClock::new(&Origin::new(types::TimestampMs(WALL_CLOCK_START_MS)), true),
            signals: RefCell::new(Self::new_signal_queue()),
            shards: Cell::new(0),
            power_failures: Cell::new(0),
            starts: Cell::new(0),
            running: Cell::new(0),
            shortages: Rc::new(Shortages::new()),
            is_paused: Cell::new(false),
            paused_shard: Cell::new(None),
            deferred: RefCell::default(),
            on_idle: RefCell::new(None),
            has_run: Cell::new(false),
            port_next: Cell::new(EPHEMERAL_PORT_FIRST),
        }
    }

    /// Creates an empty signal queue for a new process.
    pub(crate) fn new_signal_queue() -> Rc<LocalQueue<Signal>> {
        Rc::new(LocalQueue::new(SIGNALS_MAX))
    }

    /// Allocates an ephemeral port, for an outgoing connection or a listener bound to port 0.
    pub(crate) fn next_port(&self) -> u16 {
        let port = self.port_next.get();
        let next = port.checked_add(1).unwrap_or(EPHEMERAL_PORT_FIRST);
        self.port_next.set(next);
        port
    }
}

/// The state shared by all tasks of a simulation.
pub(crate) struct World {
    pub(crate) executor: Executor,
    pub(crate) network: Network,
    /// One seed in eight has machines without huge pages.
    pub(crate) has_huge_pages: bool,
    pub(crate) hardware: OnceCell<Rc<dyn Hardware>>,
    hosts: RefCell<Vec<Rc<Host>>>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            executor: Executor::new(seed),
            network: Network::default(),
            has_huge_pages: seed % 8 != 7,
            hardware: OnceCell::new(),
            hosts: RefCell::default(),
        }
    }

    pub(crate) fn add_host(&self, name: &str) -> Rc<Host> {
        let mut hosts = self.hosts.borrow_mut();
        let host = Rc::new(Host::new(HostId(hosts.len()), name));
        hosts.push(Rc::clone(&host));
        host
    }

    pub(crate) fn host(&self, id: HostId) -> Rc<Host> {
        Rc::clone(&self.hosts.borrow()[id.0])
    }

    pub(crate) fn hosts(&self) -> Vec<Rc<Host>> {
        self.hosts.borrow().clone()
    }

    /// Calls `on_idle` of the hosts that have run and are not paused. No task may be ready.
    pub(crate) fn report_idle(&self) {
        for host in &*self.hosts.borrow() {
            let is_paused = host.is_paused.get() || host.paused_shard.get().is_some();
            if host.has_run.take()
                && !is_paused
                && let Some(on_idle) = &*host.on_idle.borrow()
            {
                on_idle();
            }
        }
    }

    /// Resolves an address to a host. Loopback and unspecified addresses resolve to `from`.
    pub(crate) fn host_at(&self, address: IpAddr, from: HostId) -> Option<Rc<Host>> {
        if address.is_loopback() || address.is_unspecified() {
            return Some(self.host(from));
        }
        let hosts = self.hosts.borrow();
        hosts.iter().find(|host| host.address == address).cloned()
    }
}
