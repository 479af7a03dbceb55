//! The Linux backend. It uses glommio for its executors and thread pools, and io_uring, epoll and
//! plain system calls for I/O. Start with `shard` and `pump`.
//!
//! Where io_uring is not available, a plain executor (`executor`) and threads (`disk_threads`)
//! replace glommio and the ring. Everything else is shared.
//!
//! This module hides the bugs and gaps of glommio 0.9 from the rest of the code base:
//!
//! | problem and workaround | module |
//! |---|---|
//! | A due preemption timer loses a wake-up, so it is set to an hour and no queue requests low latency. | `executor` |
//! | A shard that still loses a wake-up is woken within seconds, and stalls are counted. | `watchdog` |
//! | `yield_now` does not poll I/O, but reading an always-ready eventfd does. | `io_polls`, `reactor` |
//! | A reactor wake-up costs 45 us, so a shard sleeps on its own epoll instance. | `pump`, `timers` |
//! | glommio's rings cost the same for each read and write, so the shard has its own ring. | `disk_ring` |
//! | Writes from glommio's memory pin it page by page, so the shard uses its own huge pages. | `arena`, `pool` |
//! | A commit round's writes queue behind reads in the disk, so cold reads are small and few. | `send_file`, `cold_limits` |
//! | glommio panics without io_uring or enough locked memory, so both are probed first. | `ring_probe` |
//! | A panic in the blocking pool hangs the future and breaks the pool, so it is forwarded to the caller. | `task` |
//! | Alignment is always 4,096 bytes, buffers are zeroed, and sizes come from fstat. | `buffer`, `file` |
//! | A file system may ignore `O_DIRECT` or need a larger alignment, so it is asked for each file. | `file_system` |
//! | glommio pins buffers that no operation uses, so they are small and are unpinned at once. | `executor` |
//! | `DmaFile` panics on device 259:0 and allocates from byte 0, so it is not used. | `direct` |
//! | One hung disk would block the whole blocking pool, so files have a pool for each directory. | `file_threads` |
//! | Freeing a large file at once stalls the disk's syncs, so it is truncated in steps. | `reclaim` |
//! | Listeners avoid `SO_REUSEPORT`, set close-on-exec, and back off when descriptors run out. | `tcp` |
//! | Polling sockets through the ring interrupts the shard for every message, so epoll is used. | `poller` |
//! | sendfile blocks on a page cache miss, so it is only used for resident ranges. | `send_file` |
//! | The kernel's read-ahead would continue on the shard, so it is confined to a helper thread. | `read_ahead` |
//! | Inherited soft resource limits are low, so they are raised before anything is opened. | `preflight` |
//! | The kernel's default worker limit allows only two concurrent syncs, so it is raised. | `disk_ring` |
//! | Registering for membarrier takes milliseconds once threads exist, so it is done first. | `shard` |
//! | Shard placement respects the affinity mask and the cgroup quota. | `cpus` |
//!
//! Two rules apply to callers and are documented on the public types: prefer racing futures to
//! cancelling tasks, and assume that a dropped write may have taken effect.

mod arena;
mod background;
mod buffer;
mod cache_probe;
mod cgroup;
mod clock;
mod cold_limits;
mod cold_read;
mod context;
mod cpu_meter;
mod cpus;
mod descriptor;
mod dir;
mod dir_checks;
mod direct;
mod disk;
mod disk_call;
mod disk_ring;
mod disk_threads;
mod executor;
mod file;
mod file_reader;
mod file_system;
mod file_threads;
mod filler;
mod filling;
mod io_polls;
mod load;
mod mesh;
mod other_queues;
mod poller;
mod pool;
mod preflight;
mod priority;
mod pump;
mod pump_waker;
mod reactor;
mod read_ahead;
mod reclaim;
mod residency;
mod ring_probe;
#[cfg(any(test, feature = "sim"))]
mod seccomp;
mod send_file;
mod shard;
mod slice;
mod stream;
mod supervisor;
mod sys;
mod task;
mod tcp;
mod timers;
mod turn;
mod turn_stats;
mod wakeup;
mod watchdog;

#[cfg(test)]
mod tests;

pub(crate) use background::{BackgroundThreads, in_background};
pub(crate) use buffer::{AlignedBuffer, ReadBuffer};
pub(crate) use cache_probe::{is_first_page_cached, probe_page_cache};
pub(crate) use cgroup::{memory_limit, throttled_time};
pub use clock::start_clocks;
pub(crate) use clock::{boot_id, cpu_wait_time, fill_random, modified_at, now, wall_clock};
pub(crate) use context::{
    busy_time, coarse_now, finish_file_operations, io_backend, next_signal, shortages, stalls,
    take_buffer, turns, with_wall_clock,
};
pub use cpu_meter::CpuMeter;
pub(crate) use cpus::{affinity, allowed_cpus};
pub(crate) use dir::{
    DirLock, birth_time, create_dir, create_dir_all, denied, denied_below, device_id, disk_space,
    exists, find_denied, isolate_directory, list_dir, lock_file, offload_disk_operations,
    pending_read_age, read_file, remove_dir_all, remove_file, rename, sync_dir, write_file_durably,
    write_limits,
};
pub(crate) use dir_checks::{check_data_dir, check_file_calls};
pub(crate) use file::File;
pub(crate) use file_reader::FileReader;
pub(crate) use mesh::{Mesh, Reply, Responder};
pub(crate) use pool::{Lease, Pool};
pub(crate) use preflight::{preflight, raise_limits};
#[cfg(any(test, feature = "sim"))]
pub(crate) use seccomp::deny_syscall;
pub(crate) use shard::launch;
pub(crate) use supervisor::Supervisor;
pub(crate) use sys::{block_signals, register_memory_barrier};
pub(crate) use task::{
    Task, offload, sleep_until, spawn_named, yield_after_slice, yield_briefly_if_due, yield_if_due,
    yield_now,
};
pub(crate) use tcp::{Accepted, Listener, ReadHalf, Traffic, WriteHalf, connect};
pub(crate) use wakeup::Wakeup;
