//! The handle through which a test controls a simulated node.

use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::context::Context;
use super::disk::DiskImage;
use super::executor::HostId;
use super::faults::{DiskPlan, FileSystem, Operation};
use super::world::Host;
use crate::contract::{IoBackend, Signal, Stalls, Turns};
use crate::descriptors::Shortages;

/// A kind of crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed. Completed writes survive even if unsynced, and writes in flight may
    /// or may not.
    Process,
    /// The power fails. Each unsynced sector and directory entry may or may not survive.
    Power,
}

/// A simulated node, whose disk, address and clock persist across crashes. Clones refer to the same
/// node.
#[derive(Clone)]
pub struct NodeHandle {
    pub(crate) host: Rc<Host>,
}

impl NodeHandle {
    pub fn name(&self) -> &str {
        &self.host.name
    }

    /// Returns the address at which other hosts reach the given port on this node.
    pub fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.host.address.into(), port)
    }

    /// Returns whether `main` is still running on any shard.
    pub fn is_running(&self) -> bool {
        self.host.running.get() > 0
    }

    /// Sets a check that runs whenever the node's tasks have done all that they can do without I/O
    /// or timers, unless one of its shards is paused. It does not affect the run.
    pub fn on_idle(&self, check: impl Fn() + 'static) {
        self.host.on_idle.replace(Some(Box::new(check)));
    }

    /// Replaces the disk's plan. The new faults count operations from this point.
    pub fn set_disk(&self, plan: DiskPlan) {
        self.host.disk.set_plan(plan);
    }

    /// Sets the traits of the file system, which outlast crashes and new plans.
    pub fn set_file_system(&self, file_system: FileSystem) {
        self.host.disk.file_system.set(file_system);
    }

    /// Keeps every operation below a directory from completing, including those in flight. Other
    /// directories are unaffected, and `/` hangs the whole disk. The hang outlasts a crash.
    pub fn hang_directory(&self, directory: &Path) {
        self.host.disk.hang(directory, None);
    }

    /// Like [`NodeHandle::hang_directory`], but only for reads.
    pub fn hang_reads(&self, directory: &Path) {
        self.host.disk.hang(directory, Some(Operation::Read));
    }

    /// Undoes [`NodeHandle::hang_directory`] and [`NodeHandle::hang_reads`].
    pub fn resume_directory(&self, directory: &Path) {
        self.host.disk.resume(directory);
    }

    /// Allows the node to open `count` more files than it has open now. `None`, the default,
    /// removes the limit.
    pub fn limit_descriptors(&self, count: Option<u64>) {
        self.host.disk.limit_descriptors(count);
    }

    /// Returns the number of disk operations submitted so far. Tests use it to choose a crash
    /// point.
    pub fn disk_operations(&self) -> u64 {
        self.host.disk.operations()
    }

    /// Takes a point-in-time copy of the disk, like a volume snapshot.
    pub fn copy_disk(&self) -> DiskImage {
        self.host.disk.copy()
    }

    /// Durably replaces the content of the disk.
    ///
    /// Panics if the node is running.
    pub fn restore_disk(&self, image: &DiskImage) {
        assert!(!self.is_running(), "{} is running", self.name());
        self.host.disk.restore(image);
    }

    /// Returns the space that the files take, in whole blocks.
    pub fn disk_used(&self) -> types::ByteCount {
        self.host.disk.used()
    }

    /// Returns the path and size of every file on the disk.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        self.host.disk.files()
    }

    /// Returns the bytes of a file, even those in unreadable sectors.
    ///
    /// Panics if the file does not exist.
    pub fn content(&self, path: &Path) -> Vec<u8> {
        (self.host.disk).with_content(path, |it| it.read(0, usize::MAX))
    }

    /// Returns the positions of the blocks of a file that a power failure could garble, because they
    /// are being written or are not synced yet. A missing file has none.
    pub fn unsettled_blocks(&self, path: &Path) -> Vec<u64> {
        let disk = &self.host.disk;
        if disk.names.borrow().find(path).is_err() {
            return Vec::new();
        }
        disk.with_content(path, |it| it.unsettled_pages())
    }

    /// Like [`NodeHandle::flip_bits`], for all bits of the byte.
    pub fn corrupt(&self, path: &Path, position: u64) {
        self.flip_bits(path, position, u8::MAX);
    }

    /// Flips the bits of `mask` in one byte of a file, until that byte is written again. The node
    /// may be running.
    ///
    /// Panics if the file has no such byte.
    pub fn flip_bits(&self, path: &Path, position: u64, mask: u8) {
        self.host.disk.with_content(path, |content| {
            assert!(position < content.size(), "the file has no such byte");
            content.defects.flip(position, mask);
        });
    }

    /// Makes reads of the sectors that overlap a range fail with `EIO`, each until it is written
    /// again. The node may be running.
    ///
    /// Panics if the range begins beyond the file.
    pub fn make_unreadable(&self, path: &Path, range: Range<u64>) {
        self.host.disk.with_content(path, |content| {
            let end = range.end.min(content.size());
            assert!(range.start < end, "the file has no such byte");
            content.defects.make_unreadable(range.start..end);
        });
    }

    /// Ends the read errors of all files, whose bytes are then as before.
    pub fn make_readable(&self) {
        for (path, _) in self.damaged_files() {
            (self.host.disk).with_content(&path, |it| it.defects.make_readable());
        }
    }

    /// Returns the files that still have a flipped bit or an unreadable sector, each with the first
    /// such position.
    pub fn damaged_files(&self) -> Vec<(PathBuf, u64)> {
        self.host.disk.defects()
    }

    /// Returns whether a file exists, and has a flipped bit or an unreadable sector in a range.
    pub fn is_damaged(&self, path: &Path, range: Range<u64>) -> bool {
        let disk = &self.host.disk;
        let exists = disk.names.borrow().find(path).is_ok();
        exists && disk.with_content(path, |it| it.defects.affects(range))
    }

    /// Sends the node a signal, which [`crate::next_signal`] returns.
    pub fn signal(&self, signal: Signal) {
        let signals = Rc::clone(&self.host.signals.borrow());
        // Excess signals are dropped, much as the kernel coalesces pending ones.
        let _dropped = signals.try_push(signal).err();
    }

    /// Sets the number of shards for the node's next start.
    ///
    /// Panics if `shards` is zero.
    pub fn set_shards(&self, shards: u16) {
        assert!(shards > 0, "a node has at least one shard");
        self.host.shards.set(shards);
    }

    /// Steps the node's wall clock forward or backward.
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

/// Returns the node that the caller runs on, so that a test body can inject faults into its own
/// disk.
///
/// Panics outside a simulation.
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

/// Returns an ID that changes with every power failure of the host.
pub(crate) fn boot_id() -> Option<NonZeroU64> {
    Context::with(|context| NonZeroU64::new(context.host.power_failures.get() + 1))
}

/// Returns the current host's descriptor shortage state.
pub(crate) fn shortages() -> Rc<Shortages> {
    Context::with(|context| Rc::clone(&context.host.shortages))
}

/// A simulated shard never stalls, because its polls take almost no virtual time.
pub(crate) fn stalls() -> Stalls {
    Stalls::default()
}

pub(crate) fn turns() -> Turns {
    Turns::default()
}

/// A simulated shard uses neither io_uring nor threads.
pub(crate) fn io_backend() -> Option<IoBackend> {
    None
}
