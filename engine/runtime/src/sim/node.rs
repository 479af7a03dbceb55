//! A node of the simulation, as the test that drives it sees it.

use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::context::Context;
use super::disk::DiskImage;
use super::executor::HostId;
use super::faults::DiskPlan;
use super::world::Host;
use crate::contract::{Shortages, Signal, Stalls};

/// How a node stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed: what it wrote stays, synced or not; writes under way are done or not.
    Process,
    /// The power fails: what was not synced survives or not, sector by sector and name by name.
    Power,
}

/// A node: its disk, address and clock outlive its crashes. A clone is the same node.
#[derive(Clone)]
pub struct NodeHandle {
    pub(crate) host: Rc<Host>,
}

impl NodeHandle {
    pub fn name(&self) -> &str {
        &self.host.name
    }

    /// Returns the address at which other hosts reach a port of it.
    pub fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.host.address.into(), port)
    }

    /// Returns whether any shard's main has not returned.
    pub fn is_running(&self) -> bool {
        self.host.running.get() > 0
    }

    /// Sets what its disk does from now on; faults count from here.
    pub fn set_disk(&self, plan: DiskPlan) {
        self.host.disk.set_plan(plan);
    }

    /// Leaves it descriptors for so many files beside those that are open now; `None` for as many as it
    /// wants, as at first.
    pub fn leave_descriptors(&self, count: Option<u64>) {
        self.host.disk.leave_descriptors(count);
    }

    /// Returns how many operations its disk was given so far: a place to crash at.
    pub fn disk_operations(&self) -> u64 {
        self.host.disk.operations()
    }

    /// Copies its disk at this instant, as a snapshot of a volume does.
    pub fn copy_disk(&self) -> DiskImage {
        self.host.disk.copy()
    }

    /// Replaces the content of its disk, durably.
    ///
    /// *Panics*: if it is running.
    pub fn restore_disk(&self, image: &DiskImage) {
        assert!(!self.is_running(), "{} is running", self.name());
        self.host.disk.restore(image);
    }

    /// Returns the path and the size of every file on its disk.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        self.host.disk.files()
    }

    /// Inverts one byte of a file, durably, whether or not the node runs.
    ///
    /// *Panics*: if the file has no such byte.
    pub fn damage(&self, path: &Path, position: u64) {
        self.host.disk.damage(path, position);
    }

    /// Sends it a signal, which [`crate::next_signal`] returns.
    pub fn signal(&self, signal: Signal) {
        let signals = Rc::clone(&self.host.signals.borrow());
        // More signals than a process can remember are one.
        let _forgotten = signals.try_push(signal).err();
    }

    /// Sets how many shards its next start gives it.
    ///
    /// *Panics*: if there is none.
    pub fn set_shards(&self, shards: u16) {
        assert!(shards > 0, "a node has at least one shard");
        self.host.shards.set(shards);
    }

    /// Moves its wall clock, forth or back.
    pub fn step_wall_clock(&self, by_ms: i64) {
        let offset = &self.host.clock_offset_ms;
        offset.set(offset.get() + by_ms);
    }

    pub(crate) fn id(&self) -> HostId {
        self.host.id
    }
}

impl fmt::Debug for NodeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeHandle({})", self.host.name)
    }
}

/// Returns the node that the code which asks runs on: for a test body that breaks its own disk.
///
/// *Panics*: outside a simulation.
pub fn this_node() -> NodeHandle {
    Context::with(|context| NodeHandle {
        host: Rc::clone(&context.host),
    })
}

pub(crate) async fn next_signal() -> Signal {
    let signals = Context::with(|context| Rc::clone(&context.host.signals.borrow()));
    let signal = signals.pop().await;
    signal.expect("the queue of a running process is open")
}

/// Returns which boot of the host this is.
pub(crate) fn boot_id() -> Option<NonZeroU64> {
    Context::with(|context| NonZeroU64::new(context.host.power_failures.get() + 1))
}

/// Returns when the processes of this host had no descriptor left.
pub(crate) fn shortages() -> Rc<Shortages> {
    Context::with(|context| Rc::clone(&context.host.shortages))
}

/// A simulated shard never stalls: its polls take next to no time.
pub(crate) fn stalls() -> Stalls {
    Stalls::default()
}
