//! Fault injection plans for disks and the network.

use std::path::Path;
use std::time::Duration;

use types::ByteCount;

use super::rng::Rng;

/// A kind of disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Opening or creating a file.
    Open,
    /// A direct read, or a read through a [`crate::FileReader`].
    Read,
    /// A write, synced or not.
    Write,
    /// A sync of a file's data.
    Sync,
    /// Allocating space or changing a file's size.
    Resize,
    /// A namespace change: creating a directory, renaming or removing.
    Name,
    /// A sync of a directory.
    SyncDir,
}

/// A fault to inject into a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskError {
    /// The operation fails with `EIO`. Each sector of a failed write may hold the old or the new
    /// bytes.
    Io,
    /// A write returns a short count. Other operations fail with `EIO`.
    Short,
    /// The operation fails as if the disk were full, regardless of the free space. Real file
    /// systems can need space even for a new directory entry or an overwrite.
    Full,
    /// The operation succeeds after this additional delay.
    Delay(Duration),
}

/// A planned fault. Matching operations are counted from the time that the plan is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFault {
    pub operation: Operation,
    /// Restricts the fault to paths that contain this string. An empty string matches every path.
    pub path_contains: String,
    /// The number of matching operations that succeed first.
    pub after: u64,
    /// The number of matching operations that then fail.
    pub times: u64,
    pub error: DiskError,
}

impl DiskFault {
    /// Plans a single failure, which follows `after` successful operations.
    pub fn once(operation: Operation, after: u64, error: DiskError) -> Self {
        Self {
            operation,
            path_contains: String::new(),
            after,
            times: 1,
            error,
        }
    }
}

/// The kind of limit that a disk's capacity represents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpaceLimit {
    /// The size of the device. Exceeding it fails with `ENOSPC`.
    #[default]
    Disk,
    /// A quota. Exceeding it fails with `EDQUOT`.
    Quota,
}

/// The lasting traits of a node's file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileSystem {
    /// Whether `fallocate` fails with `EOPNOTSUPP`.
    pub lacks_fallocate: bool,
    /// The share of direct reads, per mille, that return only some of their sectors.
    pub short_reads_permille: u16,
}

/// The capacity, latency and faults of a node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskPlan {
    /// The faults to inject. Each counts operations independently.
    pub faults: Vec<DiskFault>,
    /// The space available for file content.
    pub capacity: ByteCount,
    pub space_limit: SpaceLimit,
    /// The minimum and maximum latency of operations other than syncs.
    pub latency: (Duration, Duration),
    /// The minimum and maximum latency of a sync.
    pub sync_latency: (Duration, Duration),
    /// The share of operations, per mille, that take ten times as long.
    pub slow_permille: u16,
    /// The bytes that can be written per second. Writes queue for it, as on a cloud volume.
    pub bandwidth: Option<ByteCount>,
    /// The number of writes and syncs per second.
    pub operation_rate: Option<u32>,
}

impl Default for DiskPlan {
    /// A healthy, fast disk of 64 GiB.
    fn default() -> Self {
        Self {
            faults: Vec::new(),
            capacity: ByteCount::mib(64 * 1024),
            space_limit: SpaceLimit::Disk,
            latency: (Duration::from_micros(20), Duration::from_micros(300)),
            sync_latency: (Duration::from_micros(100), Duration::from_micros(1500)),
            slow_permille: 10,
            bandwidth: None,
            operation_rate: None,
        }
    }
}

impl DiskPlan {
    /// Counts an operation and returns its fault, if one is planned for it.
    pub(crate) fn next_fault(&mut self, operation: Operation, path: &Path) -> Option<DiskError> {
        let mut injected = None;
        for fault in &mut self.faults {
            let matches = fault.operation == operation
                && path.to_string_lossy().contains(&fault.path_contains);
            if !matches {
                continue;
            }
            if fault.after > 0 {
                fault.after -= 1;
            } else if fault.times > 0 {
                fault.times -= 1;
                injected = injected.or(Some(fault.error));
            }
        }
        injected
    }

    /// Returns the time for which a write of `size` bytes occupies a disk with limits.
    pub(crate) fn service_time(&self, size: u64) -> Duration {
        let transfer = self.bandwidth.map_or(0, |it| size * 1_000_000 / it.0);
        let operation = self.operation_rate.map_or(0, |rate| 1_000_000 / rate);
        Duration::from_micros(transfer.max(operation.into()))
    }

    /// Picks a random latency for an operation.
    pub(crate) fn delay(&self, operation: Operation, rng: &mut Rng) -> Duration {
        let (min, max) = match operation {
            Operation::Sync | Operation::SyncDir => self.sync_latency,
            _ => self.latency,
        };
        let delay = rng.duration(min, max);
        if rng.chance(self.slow_permille) {
            delay * 10
        } else {
            delay
        }
    }
}

/// The behaviour of the network between all hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkPlan {
    /// The minimum and maximum one-way latency.
    pub latency: (Duration, Duration),
    /// The number of unread bytes that one direction of a connection can buffer.
    pub window: ByteCount,
    /// The number of writes in ten thousand that reset their connection.
    pub reset_per_ten_thousand: u16,
}

impl Default for NetworkPlan {
    /// A healthy local network.
    fn default() -> Self {
        Self {
            latency: (Duration::from_micros(10), Duration::from_micros(200)),
            window: ByteCount::kib(256),
            reset_per_ten_thousand: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_hits_the_planned_operations() {
        let fault = DiskFault {
            path_contains: String::from(".log"),
            times: 2,
            ..DiskFault::once(Operation::Write, 1, DiskError::Io)
        };
        let mut plan = DiskPlan {
            faults: vec![fault],
            ..DiskPlan::default()
        };
        let injected: Vec<bool> = ["a.log", "b.index", "c.log", "d.log", "e.log"]
            .iter()
            .map(|path| plan.next_fault(Operation::Write, Path::new(path)).is_some())
            .collect();
        assert_eq!(injected, [false, false, true, true, false]);
        assert_eq!(plan.next_fault(Operation::Sync, Path::new("c.log")), None);
    }
}
