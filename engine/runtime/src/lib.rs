//! The broker's only interface to the operating system: tasks, clocks, randomness, direct I/O
//! files, directories, TCP, and the mesh between shards.
//!
//! Public types are concrete. Each wraps a private enum with one variant per backend:
//!
//! ```text
//!   storage, server, broker
//!        |  File, Connection, spawn, now ...        (public API: documentation and dispatch)
//!        v
//!   +---------+----------------+
//!   |  uring  |      sim       |                    (additive Cargo features)
//!   | glommio | one OS thread, |
//!   | kernel  | virtual time,  |
//!   |         | seeded faults  |
//!   +---------+----------------+
//! ```
//!
//! The current backend is thread-local. The launcher sets it on each shard's thread, and the
//! simulator sets it while it polls a task. This keeps `runtime::spawn`, `runtime::now` and
//! `File::open` plain functions, with no backend type parameter.
//!
//! # Guarantees
//!
//! 1. A shard is one thread. Every type here is shard-local unless it is documented as `Send`.
//! 2. A task runs until it awaits something that is not ready. Long computations must call
//!    [`yield_if_due`].
//! 3. Dropping a future cancels the wait, but a write or sync in flight may still take effect.
//! 4. A panic in a task indicates a broken invariant and ends the process.
//! 5. Every external failure is reported as a [`std::io::Error`].
//!
//! The `contract` module lists the items that a backend must provide. The synchronization
//! primitives ([`Watch`], [`oneshot()`], [`LocalQueue`], [`Semaphore`]), [`TaskGroup`],
//! [`BlockingWork`], the combinators ([`join_all()`], [`race()`], [`timeout()`]), framing
//! ([`FrameReader`]) and the send queue are shared by both backends.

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
pub use descriptors::{FILE_DESCRIPTORS, SHARD_DESCRIPTORS, descriptors_ran_out, raise_limits};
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
pub use process::{ProcessUsage, boot_id, memory_limit, process_usage, resident_memory};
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
