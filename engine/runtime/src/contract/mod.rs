//! The interface between the public API and the backends, and the plain types that both use.
//!
//! Each backend module (`crate::uring`, `crate::sim`) exports the following items at its root.
//! Unless noted, an item has the same methods and signatures as the public item of that name. The
//! public API only dispatches and never adds backend-specific behaviour.
//!
//! | item | signature |
//! |---|---|
//! | `spawn` | `fn<F: Future + 'static>(Queue, F) -> Task<F::Output>` |
//! | `Task<T>` | `Future<Output = T> + Unpin` with `fn detach(self)`. Dropping it cancels the task. |
//! | `yield_if_due` | `async fn()` |
//! | `sleep_until` | `async fn(Monotonic)`. Returns immediately if the deadline has passed. |
//! | `offload` | `async fn<T: Send + 'static>(impl FnOnce() -> T + Send + 'static) -> T` |
//! | `now`, `coarse_now` | `fn() -> Monotonic` |
//! | `wall_clock` | `fn() -> TimestampMs` |
//! | `fill_random` | `fn(&mut [u8])` |
//! | `take_buffer` | `fn(len: usize) -> AlignedBuffer`. The content is stale. The caller has checked the length. |
//! | `AlignedBuffer` | `as_slice(&self)`, `as_mut_slice(&mut self)` |
//! | `ReadBuffer` | `Clone`, `fn as_slice(&self) -> &[u8]` |
//! | `File` | Like [`crate::File`], with the backend's own buffer and reader types. The only write method is `async fn write(&self, buffer, from: usize, position: u64, Synced) -> (AlignedBuffer, io::Result<usize>)`, which may be short. A failed `allocate` may leave a partial allocation. The caller has checked alignment. |
//! | `FileReader` | `Clone + Send + Sync`, `async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes>` |
//! | `create_dir_all`, `sync_dir`, `list_dir`, `exists`, `remove_file`, `remove_dir_all`, `rename`, `disk_space`, `read_file`, `write_file_durably` | Like the public functions. |
//! | `lock_file` | Returns the backend's `DirLock`, which has `fn path(&self) -> &Path` and unlocks on drop. |
//! | `Listener` | `fn bind(SocketAddr) -> io::Result<Self>`, `local_addr(&self) -> SocketAddr`, `async accept(&self) -> io::Result<Accepted>` |
//! | `Accepted` | `Send`, `peer_addr`, `local_addr`, `fn into_halves(self) -> io::Result<(ReadHalf, WriteHalf)>` and its inverse `async fn reunite(ReadHalf, WriteHalf)` |
//! | `connect` | `async fn(SocketAddr) -> io::Result<Connected>`, with `Connected { peer, local, read: ReadHalf, write: WriteHalf }` |
//! | `ReadHalf` | `fn poll_read(&mut self, &mut Context<'_>, &mut BytesMut) -> Poll<io::Result<usize>>` reads into the spare capacity, which is at least one byte, and never grows or moves the buffer. 0 means EOF. On `Pending`, the buffer is unchanged and no reference to it is kept. |
//! | `WriteHalf` | `async fn send(&mut self, &mut SendQueue) -> io::Result<()>` drains the queue. It is cancel-safe, because it advances the queue as soon as the kernel accepts bytes. `async fn finish(self) -> io::Result<()>` shuts down writing and drops the half. |
//! | both halves | They share the socket. Dropping the last one closes the connection if `finish` was called, and resets it otherwise. |
//! | `Mesh<Q, R>`, `Reply<R>`, `Responder<R>` | Like the public types. |
//! | `boot_id`, `next_signal`, `stalls`, `denied`, `find_denied` | Like the public functions. |
//! | `shortages` | `fn() -> Rc<Shortages>` returns this shard's descriptor shortage state. Every open goes through `descriptors::retry_on_shortage`. |
//! | `launch`, `allowed_cpus`, `preflight`, `check_data_dir`, `raise_limits`, `denied_below`, `block_signals`, `register_memory_barrier` | Like the public functions. Only `uring` has them. |

mod files;
mod launch;
mod preflight;
mod shard;
mod shortages;

pub use files::{
    Denied, DirEntry, DiskSpace, EntryKind, LockError, OpenMode, Synced, is_disk_full,
};
pub use launch::{LaunchError, LaunchOptions, Pinning};
pub use preflight::{Check, Outcome, TRIAL_PREFIX};
pub use shard::{PeerGone, Queue, Signal, Stalls, Transferred};
pub(crate) use shortages::Shortages;
