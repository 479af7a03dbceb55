//! Cores and the kernel: the one crate that names the operating system.
//!
//! Tasks, clocks, randomness, direct-I/O files, directories, TCP and the mesh between shards. Public
//! types are concrete; behind each stands a private enum with one arm per backend:
//!
//! ```text
//!   storage, server, riverrun
//!        |  File, Connection, spawn, now ...        (this crate's public items: docs and dispatch)
//!        v
//!   +---------+----------------+
//!   |  uring  |      sim       |                    (features, additive)
//!   | glommio | one OS thread, |
//!   | kernel  | virtual time,  |
//!   |         | seeded faults  |
//!   +---------+----------------+
//! ```
//!
//! The arm in force is ambient: the launcher sets it for the thread of each shard, the simulator
//! for the time it polls a node's task. So `runtime::spawn`, `runtime::now` and `File::open` are
//! plain functions, and no type parameter for the backend appears anywhere.
//!
//! # What may be assumed
//!
//! 1. A shard is one thread: everything here is that shard's alone unless it says `Send`.
//! 2. A task runs until it awaits something that is not ready. Long work calls [`yield_if_due`].
//! 3. Dropping a future cancels the wait; a write or sync that was under way may still take effect.
//! 4. A panic in a task ends the process: it is a broken invariant.
//! 5. Every error of the outside world is a value of [`std::io::Error`].
//!
//! What each arm offers stands in the module `contract`. Independent of the arm, and written once, are
//! [`Watch`], [`oneshot()`], [`LocalQueue`], [`Semaphore`], [`TaskGroup`], [`LongWork`], [`join_all()`],
//! [`race()`], [`timeout()`], frame parsing and the growth of read buffers ([`FrameReader`]), and the queue
//! of chunks to send (`SendQueue`).

#[cfg(not(any(feature = "uring", feature = "sim")))]
compile_error!("the runtime needs at least one arm: feature `uring` or `sim`");

#[macro_use]
mod arm;

mod access;
mod buffer;
mod chunk;
mod clock;
mod contract;
mod descriptors;
mod dir;
mod file;
mod frame;
mod group;
mod join;
mod long_work;
mod mesh;
mod oneshot;
mod preflight;
mod process;
mod queue;
mod race;
mod resolver;
mod rng;
mod seldom;
mod semaphore;
mod shard;
mod signal;
mod task;
mod tcp;
pub mod testing;
mod throttle;
mod waiters;
mod watch;
mod watchdog;

#[cfg(feature = "sim")]
pub mod sim;
#[cfg(feature = "uring")]
mod uring;

pub use access::{denied, denied_below, find_denied};
pub use buffer::{AlignedBuffer, ReadBuffer};
pub use chunk::Chunk;
pub use clock::{now, recently, wall_clock};
pub use contract::{
    Check, Denied, DirEntry, DiskSpace, EntryKind, LaunchError, LaunchOptions, LockError, OpenMode,
    Outcome, PeerGone, Pinning, Queue, Signal, Stalls, Synced, TRIAL_PREFIX, Transferred,
    is_disk_full,
};
pub use descriptors::{FILE_DESCRIPTORS, SHARD_DESCRIPTORS, descriptors_ran_out};
pub use dir::{
    DirLock, create_dir_all, disk_space, exists, list_dir, lock_file, read_file, remove_dir_all,
    remove_file, rename, sync_dir, write_file_durably,
};
pub use file::{File, FileReader};
pub use frame::{ConnectionLimits, FrameReader, InvalidLength};
pub use group::TaskGroup;
pub use join::join_all;
pub use long_work::LongWork;
pub use mesh::{Mesh, Reply, Responder};
pub use oneshot::{Dropped, Receiver, Sender, oneshot};
pub use preflight::{check_data_dir, preflight};
pub use process::{
    ProcessUsage, boot_id, memory_limit, process_usage, raise_limits, resident_memory,
};
pub use queue::{Closed, LocalQueue, TryPushError};
pub use race::{Either, Elapsed, race, timeout};
pub use resolver::Resolver;
pub use rng::{random_bytes, random_u64};
pub use seldom::Seldom;
pub use semaphore::{Permit, Semaphore};
pub use shard::{allowed_cpus, launch, register_memory_barrier};
pub use signal::{hold_signals, next_signal};
pub use task::{Task, offload, sleep, sleep_until, spawn, yield_if_due};
pub use tcp::{Accepted, ChunkWriter, Connection, Listener, Traffic, bind_retrying, connect};
pub use watch::Watch;
pub use watchdog::stalls;
