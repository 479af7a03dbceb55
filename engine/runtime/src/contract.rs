//! The interface between the public API and the backends, and the plain types that both use.
//!
//! Each backend module (`crate::uring`, `crate::sim`) exports the following items at its root.
//! Unless noted, an item has the same methods and signatures as the public item of that name. The
//! public API only dispatches and never adds backend-specific behaviour.
//!
//! | item | signature |
//! |---|---|
//! | `spawn_named` | `fn<F: Future + 'static>(Queue, &'static str, F) -> Task<F::Output>` |
//! | `Task<T>` | `Future<Output = T> + Unpin` with `fn detach(self)`. Dropping it cancels the task. |
//! | `yield_now`, `yield_if_due`, `yield_briefly_if_due`, `yield_after_slice` | `async fn()` |
//! | `sleep_until` | `async fn(Monotonic)`. Returns immediately if the deadline has passed. |
//! | `offload`, `in_background` | `async fn<T: Send + 'static>(impl FnOnce() -> T + Send + 'static) -> T` |
//! | `BackgroundThreads`, `Wakeup` | Like the public types. |
//! | `now`, `coarse_now` | `fn() -> Monotonic` |
//! | `busy_time`, `cpu_wait_time` | `fn() -> Duration` |
//! | `wall_clock` | `fn() -> TimestampMs` |
//! | `modified_at` | `fn(&Path) -> Option<TimestampMs>` |
//! | `with_wall_clock` | `fn<T>(impl FnOnce(&WallClock) -> T) -> T` passes this shard's view of the wall clock's jumps. |
//! | `fill_random` | `fn(&mut [u8])` |
//! | `take_buffer` | `fn(len: usize) -> AlignedBuffer`. The content is stale. The caller has checked the length. |
//! | `AlignedBuffer` | `as_slice(&self)`, `as_mut_slice(&mut self)` |
//! | `Pool` | `fn new(size: usize) -> Option<Self>`, `fn lease(&mut self, len: usize, resident_max: usize) -> Option<Lease>`, `fn lease_absent(&mut self, resident_max: usize) -> Option<Lease>`, `fn discard(&mut self, which: Discard) -> bool`, `fn pages(&mut self) -> &mut Pages` |
//! | `Lease` | `Send + Sync`, `as_slice(&self)`, `as_mut_slice(&mut self)`. The content is stale. |
//! | `ReadBuffer` | `Clone`, `fn as_slice(&self) -> &[u8]` |
//! | `File` | Like [`crate::File`], with the backend's own read buffer and reader types. It also has `trusted` like its reader, `async fn cache(&self, range: Range<u64>) -> io::Result<bool>`, which returns whether the range is in the page cache, `fn read_ahead(&self, range: Range<u64>)`, and `async fn read_cold(&self, position: u64, len: usize) -> io::Result<Bytes>`. The only write method is `async fn write(&self, WriteBuffer, from: usize, position: u64, Synced) -> (WriteBuffer, io::Result<usize>)`, which may be short. It keeps the buffer's memory until the write completes, even if it is cancelled. `allocate` is only `fallocate`, and may leave a partial allocation if it fails. `fn is_sparse(&self) -> io::Result<bool>` returns whether the file takes less space than its size, and `fn duplicate(&self) -> Self` shares the open file. The caller has checked alignment. |
//! | `FileReader` | `Clone + Send + Sync`, `async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes>`, `fn allow_read_ahead(&self, end: u64)`, `fn is_cached(&self, position: u64, length: u64) -> bool`, and `fn trusted(&self) -> &Trusted` |
//! | `isolate_directory`, `offload_disk_operations`, `pending_read_age`, `create_dir`, `create_dir_all`, `sync_dir`, `list_dir`, `exists`, `remove_file`, `remove_dir_all`, `rename`, `device_id`, `birth_time`, `disk_space`, `read_file`, `write_file_durably` | Like the public functions. |
//! | `lock_file` | Returns the backend's `DirLock`, which has `fn path(&self) -> &Path` and unlocks on drop. |
//! | `Listener` | `fn bind(SocketAddr) -> io::Result<Self>`, `local_addr(&self) -> SocketAddr`, `async accept(&self) -> io::Result<Accepted>` |
//! | `Accepted` | `Send`, `peer_addr`, `local_addr`, `fn into_halves(self) -> io::Result<(ReadHalf, WriteHalf)>` and its inverse `async fn reunite(ReadHalf, WriteHalf)` |
//! | `connect` | `async fn(SocketAddr) -> io::Result<Connected>`, with `Connected { peer, local, read: ReadHalf, write: WriteHalf }` |
//! | `ReadHalf` | `fn poll_read(&mut self, &mut Context<'_>, &mut BytesMut) -> Poll<io::Result<usize>>` reads into the spare capacity, which is at least one byte, and never grows or moves the buffer. 0 means EOF. On `Pending`, the buffer is unchanged and no reference to it is kept. `async fn wait_for_unread(&self, count: usize) -> io::Result<()>` waits until that many bytes can be read or the stream has ended. It is cancel-safe. |
//! | `WriteHalf` | `async fn send(&mut self, &mut SendQueue) -> io::Result<()>` drains the queue. It is cancel-safe, because it advances the queue as soon as the kernel accepts bytes. `async fn read_front(&mut self, &SendQueue, size_max: u64) -> io::Result<Bytes>` reads the start of the file range at the front of the queue, for encryption. `async fn finish(self) -> io::Result<()>` shuts down writing and drops the half. |
//! | both halves | They share the socket. Dropping the last one closes the connection if `finish` was called, and resets it otherwise. |
//! | `Mesh<Q, R>`, `Reply<R>`, `Responder<R>` | Like the public types. |
//! | `boot_id`, `io_backend`, `next_signal`, `stalls`, `turns`, `denied`, `find_denied` | Like the public functions. |
//! | `shortages` | `fn() -> Rc<Shortages>` returns this shard's descriptor shortage state. Every open goes through `descriptors::retry_on_shortage`. |
//! | `launch`, `affinity`, `allowed_cpus`, `preflight`, `check_data_dir`, `check_file_calls`, `raise_limits`, `denied_below`, `block_signals`, `register_memory_barrier` | Like the public functions. Only `uring` has them. |

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use types::{ByteCount, Latencies, ShardId};

/// The scheduling class of a task, which determines its share of the shard's CPU time.
///
/// Shares only matter when the core is saturated. No queue starves another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Queue {
    /// Work that a client is waiting for, such as connections and commit rounds.
    Latency,
    /// Bulk transfers, such as cold reads and replica catch-up.
    Throughput,
    /// Maintenance work, such as checkpoints and retention.
    Background,
}

/// The target shard has stopped, or dropped the request without responding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the shard has stopped")]
pub struct PeerGone;

/// A signal that the process handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM, usually a stop request from a service manager.
    Terminate,
    /// SIGINT, usually Ctrl-C at a terminal.
    Interrupt,
    /// SIGHUP: the terminal was closed, or a configuration reload was requested.
    HangUp,
}

/// A shard's stall statistics since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    /// The number of turns that exceeded the watchdog's stall threshold.
    pub count: u64,
    /// The duration of the longest stall.
    pub longest: Duration,
}

/// A shard's turns since it started. A turn is the time between two polls of I/O.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Turns {
    /// The elapsed times, which include any time for which the shard was preempted or blocked.
    pub durations: Latencies,
    /// The most CPU time that one turn has used.
    pub cpu_time_max: Duration,
    /// The number of turns with a millisecond of CPU time or more, by the task that ran longest.
    pub long: BTreeMap<&'static str, u64>,
}

/// A connection's byte counters since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transferred {
    /// Bytes received from the peer.
    pub received: u64,
    /// Bytes acknowledged by the peer. This shows progress sooner than writability, which only
    /// returns once much of the send buffer has drained.
    pub acknowledged: u64,
}

/// Options for [`crate::launch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaunchOptions {
    /// The core of each shard, indexed by shard ID. One shard is started per entry.
    pub cpus: Vec<usize>,
    pub pinning: Pinning,
    /// The time for which an idle shard polls before it sleeps.
    pub poll_time: Duration,
    /// With `None`, the shards use io_uring if the kernel permits it. Otherwise they use threads,
    /// and the reason is logged.
    pub io_backend: Option<IoBackend>,
    /// The TCP congestion control algorithm for accepted connections, or `None` for the system
    /// default.
    pub tcp_congestion: Option<String>,
}

/// The way in which shards run their tasks and disk operations on Linux. The guarantees and the
/// files are the same with both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoBackend {
    /// glommio and io_uring.
    Uring,
    /// A plain executor and blocking system calls on threads. It makes no call to io_uring.
    Threads,
}

impl IoBackend {
    /// Returns the name that settings and metrics use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uring => "uring",
            Self::Threads => "threads",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = [Self::Uring, Self::Threads].into_iter();
        all.find(|it| it.name() == name)
    }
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

impl Pinning {
    /// Returns whether this many shards are pinned if the affinity mask has this many CPUs.
    pub fn applies(self, shards: usize, cpus: usize) -> bool {
        match self {
            Self::Pinned => true,
            Self::Unpinned => false,
            Self::IfAllCores => shards >= cpus,
        }
    }
}

impl Default for LaunchOptions {
    /// One unpinned shard, which is enough for a test.
    fn default() -> Self {
        Self {
            cpus: vec![0],
            pinning: Pinning::Unpinned,
            poll_time: Duration::ZERO,
            io_backend: None,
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
    /// An executor could not be started.
    #[error("shard {shard} cannot start")]
    Start { shard: ShardId, source: io::Error },
    /// A task panicked and stopped its shard. This only happens in builds where panics unwind.
    #[error("shard {shard} panicked: {message}")]
    Panicked { shard: ShardId, message: String },
}

/// The name prefix of what the checks of a data directory create in it. A process that is killed
/// during a check may leave that behind.
pub const PROBE_FILE_PREFIX: &str = ".preflight-";

/// The name of the check in [`crate::check_data_dir`] that says whether direct I/O works.
pub const DIRECT_IO_CHECK: &str = "direct I/O";

/// The result of one preflight check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// A short name for the requirement.
    pub name: &'static str,
    pub outcome: Outcome,
}

/// Whether the machine meets a requirement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The requirement is met.
    Ok {
        /// The observed value, short enough for a table cell.
        detail: String,
    },
    /// The node can run, but something deserves attention.
    Warning { detail: String },
    /// The requirement is not met, so the node cannot start.
    Failed {
        /// A description of the problem.
        what: String,
        /// A one-line suggestion for fixing it.
        fix: String,
    },
    /// The disk is too full to run the check. The node can still start, and resumes writing once
    /// space is freed.
    Full {
        /// A description of the problem.
        what: String,
        /// A one-line suggestion for fixing it.
        fix: String,
    },
}

impl Outcome {
    pub fn ok(detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self::Ok { detail }
    }

    pub fn warning(detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self::Warning { detail }
    }

    pub fn failed(what: impl Into<String>, fix: impl Into<String>) -> Self {
        let (what, fix) = (what.into(), fix.into());
        Self::Failed { what, fix }
    }
}

impl Check {
    pub fn new(name: &'static str, outcome: Outcome) -> Self {
        Self { name, outcome }
    }

    /// Returns whether the check has passed, possibly with a warning.
    pub fn is_ok(&self) -> bool {
        matches!(self.outcome, Outcome::Ok { .. } | Outcome::Warning { .. })
    }
}

/// The access and creation mode for opening a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Read and write. The file must exist.
    Existing,
    /// Read and write. The file is created if it is missing.
    Create,
    /// Read and write. The file must not exist yet.
    CreateNew,
    /// Read only. The file must exist.
    ReadOnly,
}

/// Whether a write is durable when it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Synced {
    /// A synced direct write, like [`crate::File::write_at_synced`].
    Yes,
    /// An unsynced direct write, like [`crate::File::write_at`].
    No,
    /// A write to the page cache. It survives a process crash, but is only durable after
    /// [`crate::File::sync_data`].
    ///
    /// The data is copied on the calling thread, without waiting for the disk.
    Cached,
}

/// The type of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    Directory,
    /// A regular file, or anything else that is not a directory.
    File,
}

/// An entry in a directory listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The file name, without the directory's path.
    pub name: String,
    pub kind: EntryKind,
}

impl DirEntry {
    pub fn is_dir(&self) -> bool {
        self.kind == EntryKind::Directory
    }
}

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: ByteCount,
    /// The space available to an unprivileged process.
    pub free: ByteCount,
}

impl DiskSpace {
    /// Returns whether less than 5% is free.
    pub fn is_low(self) -> bool {
        self.free.0 < self.total.0 / 20
    }
}

/// An error from [`crate::lock_file`].
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error("held by process {pid}")]
    HeldBy {
        /// The process ID recorded in the lock file, or 0 if it could not be read.
        pid: u32,
    },
    /// The file could not be opened, locked or written.
    #[error("the lock file cannot be used")]
    Io(#[from] io::Error),
}

/// A file or directory to which this process lacks read or write access.
#[derive(Debug, thiserror::Error)]
#[error("{path} belongs to user {owner}, this process runs as user {user}")]
pub struct Denied {
    pub path: PathBuf,
    /// The owner's user ID.
    pub owner: u32,
    /// The effective user ID of this process.
    pub user: u32,
    #[source]
    pub source: io::Error,
}

/// Returns whether an error means that the disk is full or a disk quota is exceeded.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Returns whether `fallocate` has failed because the file system, the kernel or a seccomp filter
/// does not offer it.
pub(crate) fn lacks_fallocate(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EPERM)
    )
}

/// Returns the error for a new directory that could be neither synced nor removed. It is not one
/// that callers retry, because they would find the directory and take it for durable.
pub(crate) fn unsynced_directory(error: &io::Error) -> io::Error {
    io::Error::other(format!("a new directory cannot be synced: {error}"))
}

/// Returns whether a read has failed because the disk cannot return the data. Direct reads report a
/// medium error as `ENODATA`, and the other codes are those of failed integrity checks.
pub fn is_unreadable(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EIO | libc::ENODATA | libc::EILSEQ | libc::EBADMSG | libc::EUCLEAN)
    )
}

/// The limits of a process's cgroups on the writes to one disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteLimits {
    /// The disk's major and minor number, or nothing if the file system has no single disk.
    pub disk: String,
    pub bytes_per_second: Option<u64>,
    pub operations_per_second: Option<u64>,
    /// Whether a synced write is followed by a cache flush, which counts as another operation.
    pub needs_flush: bool,
}
