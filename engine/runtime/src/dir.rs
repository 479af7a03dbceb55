//! Directory operations, permission checks, lock files, and small files that are read or replaced
//! whole.
//!
//! A create, rename or remove is only durable after [`sync_dir`] on the parent directory. Until
//! then, a power failure may undo it.

use std::fmt;
use std::io;
use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

use types::ByteCount;

use crate::contract::{Denied, DirEntry, DiskSpace, LockError, WriteLimits};

/// Gives the files below `path` their own helper threads and limits on this shard, so that a hung
/// disk delays no operation in another directory. Call this before opening them.
pub fn isolate_directory(path: &Path) {
    dispatch!(isolate_directory(path));
}

/// Keeps this shard running while its only disk hangs, at the cost of a thread switch for each read
/// and write. A shard with several [isolated](isolate_directory) directories always does this.
pub fn offload_disk_operations() {
    dispatch!(offload_disk_operations());
}

/// Returns how long this shard's oldest read in an [isolated](isolate_directory) directory has been
/// waiting for the disk, or zero.
pub fn pending_read_age(directory: &Path) -> Duration {
    dispatch!(pending_read_age(directory))
}

/// Creates a directory without syncing its parent. Fails with `AlreadyExists` if the name is taken.
pub async fn create_dir(path: &Path) -> io::Result<()> {
    dispatch!(create_dir(path).await)
}

/// Creates a directory and its missing parents, and syncs every directory that changed.
///
/// If a sync fails, the new directory is removed again, so that a retry does not skip that sync.
pub async fn create_dir_all(path: &Path) -> io::Result<()> {
    dispatch!(create_dir_all(path).await)
}

/// Makes a directory's entries durable.
pub async fn sync_dir(path: &Path) -> io::Result<()> {
    dispatch!(sync_dir(path).await)
}

/// Lists a directory, sorted by name.
///
/// Fails with `InvalidData` if a name is not UTF-8.
pub async fn list_dir(path: &Path) -> io::Result<Vec<DirEntry>> {
    dispatch!(list_dir(path).await)
}

/// Returns whether a file or directory exists.
pub async fn exists(path: &Path) -> io::Result<bool> {
    dispatch!(exists(path).await)
}

/// Unlinks a file.
pub async fn remove_file(path: &Path) -> io::Result<()> {
    dispatch!(remove_file(path).await)
}

/// Removes a directory recursively.
pub async fn remove_dir_all(path: &Path) -> io::Result<()> {
    dispatch!(remove_dir_all(path).await)
}

/// Renames a file or directory, atomically replacing any file at `to`.
pub async fn rename(from: &Path, to: &Path) -> io::Result<()> {
    dispatch!(rename(from, to).await)
}

/// Returns the ID of the device that contains `path` (`st_dev`).
pub async fn device_id(path: &Path) -> io::Result<u64> {
    dispatch!(device_id(path).await)
}

/// Returns the limits of the process's cgroups on writes to the disk that contains `path`.
pub async fn write_limits(path: &Path) -> WriteLimits {
    dispatch!(write_limits(path).await)
}

/// Returns the time at which a file was created, in nanoseconds, or `None` if its file system does
/// not record that. Unlike the other times of a file, this one cannot be given to a copy.
pub async fn birth_time(file: &Path) -> io::Result<Option<NonZeroU64>> {
    dispatch!(birth_time(file).await)
}

/// Returns the size and free space of the file system that contains `path`.
pub async fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    dispatch!(disk_space(path).await)
}

/// Reads a whole file of at most `size_max` bytes.
///
/// Fails with `InvalidData` if the file is larger, before reading its content.
pub async fn read_file(path: &Path, size_max: ByteCount) -> io::Result<Vec<u8>> {
    dispatch!(read_file(path, size_max).await)
}

/// Replaces a file atomically and durably. After a crash, it has either the old content or the new.
///
/// The content is written to the path with `.new` appended, synced and renamed. Then the directory
/// is synced.
pub async fn write_file_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    dispatch!(write_file_durably(path, content).await)
}

backend_enum! { DirLockBackend of DirLock }

/// An exclusive inter-process lock, released on drop.
#[must_use = "dropping the lock releases it"]
pub struct DirLock(DirLockBackend);

impl fmt::Debug for DirLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        on_backend!(&self.0, DirLockBackend, lock => write!(f, "DirLock({:?})", lock.path()))
    }
}

/// Locks the file at `path` exclusively without blocking, and writes this process's ID to it. The
/// file is created if it is missing.
///
/// The lock is released however the process exits. The file is not removed.
pub async fn lock_file(path: &Path) -> Result<DirLock, LockError> {
    Ok(DirLock(dispatch!(DirLockBackend => lock_file(path).await?)))
}

/// Checks whether this process lacks read or write access to a file or directory.
///
/// Fails like [`find_denied`].
pub async fn denied(path: &Path) -> io::Result<Option<Denied>> {
    dispatch!(denied(path).await)
}

/// Returns the directory itself if it is inaccessible, or else its first inaccessible entry. Does
/// not recurse.
///
/// Fails if the directory is missing or cannot be read for a reason other than permissions. Makes
/// two system calls per entry, on a helper thread.
pub async fn find_denied(directory: &Path) -> io::Result<Option<Denied>> {
    dispatch!(find_denied(directory).await)
}

/// Recursively lists the inaccessible paths in a data directory, without descending into
/// inaccessible directories. Can be called outside a shard.
///
/// Fails if a directory is missing or cannot be read for a reason other than permissions.
pub fn denied_below(directory: &Path) -> io::Result<Vec<Denied>> {
    crate::uring::denied_below(directory)
}
