//! Types that describe files and directories.

use std::io;
use std::path::PathBuf;

use types::ByteCount;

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
