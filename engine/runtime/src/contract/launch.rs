//! How shards are started, and why they may fail.

use std::io;

use types::{ByteCount, ShardId};

/// How shards are started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaunchOptions {
    /// The core of each shard, in order of shard: one shard per entry.
    pub cpus: Vec<usize>,
    /// Whether each shard is bound to its core.
    pub pinning: Pinning,
    /// The memory for direct I/O that each shard registers with the kernel.
    pub io_memory: ByteCount,
    /// The congestion control of accepted connections; the system's default if `None`.
    pub tcp_congestion: Option<String>,
}

/// Whether shards are bound to their cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pinning {
    /// Each shard runs on its core alone.
    Pinned,
    /// The kernel places them: for tests and for machines shared with others.
    Unpinned,
    /// Pinned if there is a shard for every core of the process's affinity. With fewer, nothing says which
    /// cores are meant, and every such process on the machine would choose the same ones.
    IfAllCores,
}

impl Default for LaunchOptions {
    /// One unpinned shard with little memory: what a test needs.
    fn default() -> Self {
        Self {
            cpus: vec![0],
            pinning: Pinning::Unpinned,
            io_memory: ByteCount::mib(10),
            tcp_congestion: None,
        }
    }
}

/// Why shards did not start or end well.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// No core was given, or more than a node may have.
    #[error("the number of shards is {count}; it must be from 1 to {count_max}")]
    ShardCount {
        /// How many were asked for.
        count: usize,
        /// How many are possible.
        count_max: u16,
    },
    /// This build has no arm for the real kernel.
    #[error("this build does not support io_uring")]
    NotBuilt,
    /// An executor could not be started.
    #[error("shard {shard} cannot start")]
    Start {
        shard: ShardId,
        /// What the kernel or the executor said.
        source: io::Error,
    },
    /// A task panicked and took its shard down (in a build where panics unwind).
    #[error("shard {shard} panicked: {message}")]
    Panicked {
        shard: ShardId,
        /// What the panic said.
        message: String,
    },
}
