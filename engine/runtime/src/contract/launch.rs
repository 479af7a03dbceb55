//! Options and errors for launching shards.

use std::io;

use types::{ByteCount, ShardId};

/// Options for [`crate::launch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaunchOptions {
    /// The core of each shard, indexed by shard ID. One shard is started per entry.
    pub cpus: Vec<usize>,
    pub pinning: Pinning,
    /// The memory for direct I/O that each shard registers with the kernel.
    pub io_memory: ByteCount,
    /// The TCP congestion control algorithm for accepted connections, or `None` for the system
    /// default.
    pub tcp_congestion: Option<String>,
}

/// Whether shards are pinned to their cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pinning {
    /// Each shard runs only on its own core.
    Pinned,
    /// The kernel schedules shards freely. This suits tests and shared machines.
    Unpinned,
    /// Pinned only if there is a shard for every core in the process's affinity mask. With fewer
    /// shards, every such process on the machine would pin itself to the same cores.
    IfAllCores,
}

impl Default for LaunchOptions {
    /// One unpinned shard with little memory, which is enough for a test.
    fn default() -> Self {
        Self {
            cpus: vec![0],
            pinning: Pinning::Unpinned,
            io_memory: ByteCount::mib(10),
            tcp_congestion: None,
        }
    }
}

/// An error from [`crate::launch`].
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// The shard count is zero or above the limit.
    #[error("the number of shards is {count}; it must be from 1 to {count_max}")]
    ShardCount { count: usize, count_max: u16 },
    /// This build lacks the `uring` feature.
    #[error("this build does not support io_uring")]
    NotBuilt,
    /// An executor could not be started.
    #[error("shard {shard} cannot start")]
    Start { shard: ShardId, source: io::Error },
    /// A task panicked and stopped its shard. This only happens in builds where panics unwind.
    #[error("shard {shard} panicked: {message}")]
    Panicked { shard: ShardId, message: String },
}
