//! Preflight checks, launching one executor per core, and stall statistics.

use std::future::Future;
use std::io;

use crate::contract::{LaunchError, LaunchOptions};
use crate::mesh::Mesh;

/// Returns the cores that this process may use: its affinity mask, limited to the cgroup CPU quota
/// rounded up. The list is never empty.
pub fn allowed_cpus() -> io::Result<Vec<usize>> {
    #[cfg(feature = "uring")]
    return crate::uring::allowed_cpus();
    #[cfg(not(feature = "uring"))]
    Err(io::Error::from(io::ErrorKind::Unsupported))
}

/// Registers the process for the membarrier(2) call that a shard makes before it sleeps.
///
/// [`launch`] also does this. Registration takes microseconds while the process is single-threaded
/// and 15 ms afterwards, so call this before starting any thread.
pub fn register_memory_barrier() {
    #[cfg(feature = "uring")]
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
    #[cfg(feature = "uring")]
    return crate::uring::launch(options, main);
    #[cfg(not(feature = "uring"))]
    {
        drop(main);
        Err(LaunchError::NotBuilt)
    }
}
