//! The deterministic simulator. Hosts, disks, clocks and a network run on one thread in virtual
//! time.
//!
//! ```text
//!   Simulation ----- drives ----> executor: ready tasks (in seeded order), events, virtual time
//!       |                             ^              ^              ^
//!       | nodes                       | polls        | events       | events
//!       v                             |              |              |
//!   Host = shards + mesh ---------- task           disk          network
//! ```
//!
//! The seed determines everything that could differ between two runs: the order of polls,
//! latencies, short reads, and the data that survives a power failure. A seed therefore reproduces
//! its run, which [`Simulation::trace_hash`] verifies.
//!
//! The simulator is more forgiving than a kernel, because operations only fail when a [`DiskPlan`]
//! or [`NetworkPlan`] makes them. For that reason, storage and server tests run on both backends.

mod buffer;
mod cipher;
mod clock;
mod context;
mod disk;
mod executor;
mod faults;
mod hardware;
mod mesh;
mod network;
mod node;
mod pool;
mod rng;
mod simulation;
mod supervisor;
mod task;
mod throttle;
mod wakeup;
mod world;

pub use cipher::SimulatedCipher;
pub use disk::DiskImage;
pub use faults::{DiskError, DiskFault, DiskPlan, FileSystem, NetworkPlan, Operation, SpaceLimit};
pub use hardware::{Caller, DiskIo, Hardware, Work};
pub use node::{Crash, NodeHandle, this_node};
pub use simulation::{NotReached, Simulation};
pub use throttle::{PausingHost, Throttle};

pub(crate) use buffer::{AlignedBuffer, ReadBuffer, take_buffer};
pub(crate) use clock::{
    busy_time, coarse_now, cpu_wait_time, modified_at, now, sleep_until, wall_clock,
    with_wall_clock,
};
pub(crate) use context::count;
pub(crate) use disk::directory::{
    DirLock, birth_time, create_dir, create_dir_all, denied, device_id, disk_space, exists,
    find_denied, isolate_directory, list_dir, lock_file, offload_disk_operations, pending_read_age,
    read_file, remove_dir_all, remove_file, rename, sync_dir, write_file_durably, write_limits,
};
pub(crate) use disk::file::{File, FileReader};
pub(crate) use mesh::{Mesh, Reply, Responder};
pub(crate) use network::stream::{Accepted, Listener, ReadHalf, Traffic, WriteHalf, connect};
pub(crate) use node::{boot_id, io_backend, next_signal, shortages, stalls, turns};
pub(crate) use pool::{Lease, Pool};
pub(crate) use supervisor::Supervisor;
pub(crate) use task::{
    BackgroundThreads, Task, fill_random, in_background, offload, spawn_named, yield_if_due,
    yield_if_due as yield_after_slice, yield_if_due as yield_briefly_if_due, yield_now,
};
pub(crate) use wakeup::Wakeup;
