//! Up-front permission checks on files and directories.

use std::io;
use std::path::Path;

use crate::contract::Denied;

/// Checks whether this process lacks read or write access to a file or directory.
///
/// Fails like [`find_denied`].
pub async fn denied(path: &Path) -> io::Result<Option<Denied>> {
    ambient!(denied(path).await)
}

/// Returns the directory itself if it is inaccessible, or else its first inaccessible entry. Does
/// not recurse.
///
/// Fails if the directory is missing or cannot be read for a reason other than permissions. Makes
/// two system calls per entry, on a helper thread.
pub async fn find_denied(directory: &Path) -> io::Result<Option<Denied>> {
    ambient!(find_denied(directory).await)
}

/// Recursively lists the inaccessible paths in a data directory, without descending into
/// inaccessible directories. Can be called outside a shard.
///
/// Fails if a directory is missing or cannot be read for a reason other than permissions.
pub fn denied_below(directory: &Path) -> io::Result<Vec<Denied>> {
    #[cfg(feature = "uring")]
    return crate::uring::denied_below(directory);
    #[cfg(not(feature = "uring"))]
    directory.read_dir().map(|_| Vec::new())
}
