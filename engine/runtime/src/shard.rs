//! Preflight checks, launching one executor per core, and stall statistics.

use std::future::Future;
use std::io;
use std::path::Path;

use crate::contract::{Check, IoBackend, LaunchError, LaunchOptions, Stalls, Turns};
use crate::mesh::Mesh;

/// Returns the CPUs of this thread's affinity mask, in ascending order.
pub fn affinity() -> io::Result<Vec<usize>> {
    crate::uring::affinity()
}

/// Returns the cores that this process may use: its affinity mask, limited to the cgroup CPU quota
/// rounded up. The list is never empty, and is in [pinning order](crate::Cpu::in_pinning_order).
pub fn allowed_cpus() -> io::Result<Vec<usize>> {
    crate::uring::allowed_cpus()
}

/// Registers the process for the membarrier(2) call that a shard makes before it sleeps.
///
/// [`launch`] also does this. Registration takes microseconds while the process is single-threaded
/// and 15 ms afterwards, so call this before starting any thread.
pub fn register_memory_barrier() {
    crate::uring::register_memory_barrier();
}

/// Starts one shard per entry of `options.cpus`, runs `main` on each, and blocks until all have
/// returned. It first blocks the signals that [`crate::next_signal`] reads, so call it before
/// starting other threads.
///
/// Returns the first failure. The other shards see that failure as [`crate::PeerGone`].
pub fn launch<Q, R, M, F>(options: &LaunchOptions, main: M) -> Result<(), LaunchError>
where
    Q: Send + 'static,
    R: Send + 'static,
    M: Fn(Mesh<Q, R>) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    let count = options.cpus.len();
    let count_max = types::limits::SHARDS_MAX;
    if count == 0 || count > usize::from(count_max) {
        return Err(LaunchError::ShardCount { count, count_max });
    }
    crate::uring::launch(options, main)
}

/// Raises the process's resource limits, then checks io_uring and the CPUs for the given
/// [`LaunchOptions::io_backend`]. Never panics, and can be called outside a shard.
pub fn preflight(io_backend: Option<IoBackend>) -> Vec<Check> {
    crate::uring::preflight(io_backend)
}

/// Checks direct I/O, fdatasync and fallocate in an existing data directory, which is quick enough
/// for every start. Never panics, and can be called outside a shard.
pub fn check_data_dir(path: &Path) -> Vec<Check> {
    crate::uring::check_data_dir(path)
}

/// Like [`check_data_dir`], for all other calls that a node makes on its files.
pub fn check_file_calls(path: &Path) -> Check {
    crate::uring::check_file_calls(path)
}

/// Returns the backend on which the current shard runs, or `None` in the simulator.
pub fn io_backend() -> Option<IoBackend> {
    dispatch!(io_backend())
}

/// Returns the current shard's stall statistics, which are always zero in the simulator.
pub fn stalls() -> Stalls {
    dispatch!(stalls())
}

/// Returns the statistics of the current shard's turns, which are empty in the simulator.
pub fn turns() -> Turns {
    dispatch!(turns())
}
