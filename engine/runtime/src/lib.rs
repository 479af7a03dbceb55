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
//!   |  uring  |      sim       |                    (`sim` is a Cargo feature)
//!   | glommio | one OS thread, |
//!   | kernel  | virtual time,  |
//!   |         | seeded faults  |
//!   +---------+----------------+
//! ```
//!
//! Where the kernel refuses io_uring, the `uring` backend runs on threads instead ([`IoBackend`]).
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
//! ([`FrameReader`]), encryption ([`Cipher`]) and the send queue are shared by both backends.

#[macro_use]
mod backend;

mod background;
mod bad_blocks;
mod blocking_work;
mod buffer;
mod checked;
mod chunk;
mod cipher;
mod clock;
pub mod clock_jumps;
pub mod clock_votes;
mod combinators;
mod contract;
mod descriptors;
mod dir;
mod families;
mod file;
mod frame;
mod gather;
mod group;
mod handshake;
mod log_limiter;
mod log_rate_limiter;
mod mesh;
mod oneshot;
mod pages;
mod payer;
mod pending;
mod phase;
mod pool;
mod ports;
mod process;
mod queue;
mod ranges;
mod resolver;
mod semaphore;
mod shard;
mod shared_lock;
mod short_reads;
mod stopwatch;
mod supervisor;
mod task;
mod tcp;
pub mod testing;
mod topology;
mod waiters;
mod wakeup;
mod walk;
mod watch;

#[cfg(feature = "sim")]
pub mod sim;
mod uring;

pub use background::BackgroundThreads;
pub use bad_blocks::BadBlocks;
pub use blocking_work::BlockingWork;
pub use buffer::{AlignedBuffer, ReadBuffer};
pub use checked::{Caching, Digest, Unchecked};
pub use chunk::Chunk;
pub use cipher::{Cipher, Records};
pub use clock::{
    busy_time, coarse_now, cpu_wait_time, modified_at, now, random_bytes, random_u64, wall_clock,
};
pub use clock_jumps::{TimeBounds, expiry_time, stamp_time, time_bounds};
pub use combinators::{Either, Elapsed, join_all, race, timeout};
pub use contract::{
    Check, DIRECT_IO_CHECK, Denied, DirEntry, DiskSpace, EntryKind, IoBackend, LaunchError,
    LaunchOptions, LockError, OpenMode, Outcome, PROBE_FILE_PREFIX, PeerGone, Pinning, Queue,
    Signal, Stalls, Synced, Transferred, Turns, WriteLimits, is_disk_full, is_unreadable,
};
pub use descriptors::{FILE_DESCRIPTORS, SHARD_DESCRIPTORS, descriptor_shortage};
pub use dir::{
    DirLock, birth_time, create_dir, create_dir_all, denied, denied_below, device_id, disk_space,
    exists, find_denied, isolate_directory, list_dir, lock_file, offload_disk_operations,
    pending_read_age, read_file, remove_dir_all, remove_file, rename, sync_dir, write_file_durably,
    write_limits,
};
pub use families::bind_blocking;
pub use file::{File, FileReader};
pub use frame::{FrameReader, InvalidLength};
pub use gather::{Gather, WriteBuffer};
pub use group::TaskGroup;
pub use handshake::{Pacer, Pacing, handshake, paced_handshake, simulated_cipher};
pub use log_limiter::{LogLimiter, LogLimits, LoggedClient, Suppressed, loggable};
pub use log_rate_limiter::LogRateLimiter;
pub use mesh::{Mesh, Reply, Responder};
pub use oneshot::{Dropped, Receiver, Sender, oneshot};
pub use pages::Discard;
pub use payer::{Payer, Stint};
pub use phase::Phase;
pub use pool::{PagePool, Piece};
pub use ports::{NewCipher, Ports};
pub use process::{
    ProcessUsage, available_memory, block_signals, boot_id, is_overcommit_strict, memory_limit,
    next_signal, process_usage, raise_limits, resident_memory,
};
pub use queue::{Closed, LocalQueue, TryPushError};
pub use resolver::Resolver;
pub use semaphore::{Permit, Semaphore};
pub use shard::{
    affinity, allowed_cpus, check_data_dir, check_file_calls, io_backend, launch, preflight,
    register_memory_barrier, stalls, turns,
};
pub use shared_lock::lock_shared;
pub use stopwatch::{Stopwatch, Waits};
pub use supervisor::{Supervisor, supervise};
pub use task::{
    Task, drop_on_helper, in_background, offload, sleep, sleep_until, spawn, yield_after_slice,
    yield_briefly_if_due, yield_if_due, yield_now,
};
pub use tcp::{Accepted, ChunkWriter, Connection, Listener, Traffic, bind_retrying, connect};
pub use topology::Cpu;
pub use uring::CpuMeter;
pub use uring::start_clocks;
pub use wakeup::Wakeup;
pub use walk::Walk;
pub use watch::Watch;
