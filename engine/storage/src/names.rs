//! Names that may be gone already.

use std::io;
use std::path::Path;

/// Removes a file if it exists.
pub(crate) async fn remove_if_there(path: &Path) -> io::Result<()> {
    unless_missing(runtime::remove_file(path).await)
}

/// Syncs a directory if it exists.
pub(crate) async fn sync_if_there(directory: &Path) -> io::Result<()> {
    unless_missing(runtime::sync_dir(directory).await)
}

/// Lists a directory, treating a missing one as empty.
pub(crate) async fn list_if_there(directory: &Path) -> io::Result<Vec<runtime::DirEntry>> {
    unless_missing(runtime::list_dir(directory).await)
}

/// Turns a `NotFound` error into success.
pub(crate) fn unless_missing<T: Default>(done: io::Result<T>) -> io::Result<T> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}
