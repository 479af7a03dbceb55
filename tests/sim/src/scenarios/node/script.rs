//! The script of a node run. A run consists of epochs, each of which lasts from the start of a
//! process to its end.

use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, NetworkPlan, Operation};
use types::ByteCount;

use crate::harness::clients::tenant::TenantPlan;
use crate::history::Durability;
use crate::rng::Rng;

/// The number of log directories of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Directories {
    One,
    /// Two directories, of which the second may fail independently.
    Two,
}

/// The directory that holds the metadata log.
pub(crate) const FIRST_DIRECTORY: &str = "/data";

pub(crate) const SECOND_DIRECTORY: &str = "/more";

impl Directories {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        rng.pick(&[Self::One, Self::Two])
    }

    /// Returns the `data.dir` setting.
    pub(crate) fn setting(self) -> String {
        match self {
            Self::One => format!("data.dir={FIRST_DIRECTORY}"),
            Self::Two => format!("data.dir={FIRST_DIRECTORY},{SECOND_DIRECTORY}"),
        }
    }
}

/// The way in which a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    PowerFailure,
    Kill,
    /// A clean shutdown.
    Stop,
    /// A clean shutdown that a power failure interrupts.
    InterruptedStop {
        /// The time from SIGTERM to the power failure.
        after: Duration,
    },
}

/// A fault that is injected while a process runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InjectedFault {
    None,
    /// Writes and syncs are slow.
    SlowDisk,
    /// One write or sync fails. The process continues with the affected store offline.
    DiskFault(DiskFault),
    /// From some point on, all operations of one kind fail in the second directory.
    FailingDirectory(DiskFault),
    /// The disk may run out of space.
    FullDisk {
        capacity: ByteCount,
    },
    /// Connections are reset at random.
    Resets,
    /// File descriptors run out: from some point on, only `left` more files can be opened.
    FewDescriptors {
        left: u64,
    },
}

/// The script for one process.
#[derive(Clone, Debug)]
pub(crate) struct Epoch {
    pub(crate) shards: u16,
    pub(crate) length: Duration,
    /// The time after which all connections are reset, if any.
    pub(crate) reset_after: Option<Duration>,
    pub(crate) fault: InjectedFault,
    pub(crate) ending: Ending,
}

pub(crate) fn epochs(rng: &mut Rng, directories: Directories) -> Vec<Epoch> {
    let count = rng.between(2, 6);
    (0..count).map(|_| epoch(rng, directories)).collect()
}

fn epoch(rng: &mut Rng, directories: Directories) -> Epoch {
    let length_us = match rng.between(1, 10) {
        // Short enough to crash during startup.
        1..=2 => rng.between(0, 30_000),
        3..=8 => rng.between(20_000, 300_000),
        _ => rng.between(300_000, 900_000),
    };
    let ending = match rng.between(1, 10) {
        1..=5 => Ending::PowerFailure,
        6..=7 => Ending::Kill,
        8..=9 => Ending::Stop,
        _ => Ending::InterruptedStop {
            after: Duration::from_micros(rng.between(0, 20_000)),
        },
    };
    let reset_after = rng.percent(30);
    let reset_after = reset_after.then(|| Duration::from_micros(rng.between(0, length_us)));
    Epoch {
        shards: shards(rng),
        length: Duration::from_micros(length_us),
        reset_after,
        fault: draw_fault(rng, directories),
        ending,
    }
}

/// Every disk operation that can fail.
const OPERATIONS: &[Operation] = &[
    Operation::Open,
    Operation::Read,
    Operation::Write,
    Operation::Sync,
    Operation::Resize,
    Operation::Name,
    Operation::SyncDir,
];

/// Draws the number of shards for a process.
pub(crate) fn shards(rng: &mut Rng) -> u16 {
    rng.pick(&[1, 1, 2, 2, 3, 4])
}

fn draw_fault(rng: &mut Rng, directories: Directories) -> InjectedFault {
    match rng.between(1, 20) {
        1..=3 => InjectedFault::SlowDisk,
        4..=5 => {
            let operation = rng.pick(&[Operation::Write, Operation::Sync, Operation::Write]);
            let error = rng.pick(&[DiskError::Io, DiskError::Io, DiskError::Short]);
            let after = rng.between(0, 400);
            InjectedFault::DiskFault(DiskFault::once(operation, after, error))
        }
        6 => InjectedFault::FullDisk {
            capacity: ByteCount::kib(rng.between(1_000, 20_000)),
        },
        7..=9 => InjectedFault::Resets,
        14..=15 => InjectedFault::FewDescriptors {
            left: rng.pick(&[0, 1, 4]),
        },
        10..=13 if directories == Directories::Two => InjectedFault::FailingDirectory(DiskFault {
            path_contains: SECOND_DIRECTORY.to_owned(),
            times: u64::MAX,
            ..DiskFault::once(
                rng.pick(OPERATIONS),
                rng.pick(&[0, 0, 5, 20, 100, 400]),
                DiskError::Io,
            )
        }),
        _ => InjectedFault::None,
    }
}

impl InjectedFault {
    pub(crate) fn disk(&self) -> DiskPlan {
        let healthy = DiskPlan::default();
        match self {
            Self::SlowDisk => DiskPlan {
                latency: (Duration::from_micros(200), Duration::from_millis(5)),
                sync_latency: (Duration::from_millis(1), Duration::from_millis(30)),
                slow_permille: 50,
                ..healthy
            },
            Self::DiskFault(fault) | Self::FailingDirectory(fault) => DiskPlan {
                faults: vec![fault.clone()],
                ..healthy
            },
            Self::FullDisk { capacity } => DiskPlan {
                capacity: *capacity,
                ..healthy
            },
            Self::None | Self::Resets | Self::FewDescriptors { .. } => healthy,
        }
    }

    /// Returns the number of additional files that can be opened, if it is limited.
    pub(crate) fn descriptors_left(&self) -> Option<u64> {
        if let Self::FewDescriptors { left } = self {
            Some(*left)
        } else {
            None
        }
    }

    pub(crate) fn network(&self) -> NetworkPlan {
        NetworkPlan {
            reset_per_ten_thousand: if *self == Self::Resets { 100 } else { 0 },
            ..NetworkPlan::default()
        }
    }

    /// Returns whether this fault may make startup or shutdown fail.
    pub(crate) fn excuses_failure(&self) -> bool {
        matches!(self, Self::DiskFault(_) | Self::FullDisk { .. })
    }

    /// Returns whether this fault may leave data unflushed at shutdown.
    pub(crate) fn excuses_dirty_stop(&self) -> bool {
        self.excuses_failure() || self.affects_one_directory()
    }

    /// Returns whether this fault must affect only the second directory.
    pub(crate) fn affects_one_directory(&self) -> bool {
        matches!(self, Self::FailingDirectory(_))
    }
}

pub(crate) fn tenants(rng: &mut Rng) -> Vec<TenantPlan> {
    let count = rng.between(1, 3);
    let mut tenants = Vec::new();
    for number in 0..count {
        let durability = match rng.between(1, 8) {
            1 => Durability::Os,
            _ => Durability::Group,
        };
        let is_lasting = number == 0 || rng.percent(40);
        tenants.push(TenantPlan {
            name: format!("topic-{number}"),
            partitions: rng.pick(&[1, 1, 2, 3, 6]),
            producers: rng.between(1, 2),
            consumers: rng.between(0, 2),
            groups: rng.pick(&[0, 1, 1, 2]),
            topic_lifetime_ms: (!is_lasting).then(|| rng.between(5, 400)),
            durability,
        });
    }
    tenants
}

/// Returns a disk on which every sync below a path takes this long.
pub(crate) fn slow_syncs(path: &str, time: Duration) -> DiskPlan {
    let slow = |operation| DiskFault {
        path_contains: path.to_owned(),
        times: u64::MAX,
        ..DiskFault::once(operation, 0, DiskError::Delay(time))
    };
    DiskPlan {
        faults: vec![slow(Operation::Sync), slow(Operation::SyncDir)],
        ..DiskPlan::default()
    }
}
