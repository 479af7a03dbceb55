//! Names that may be gone already.

use std::io;
use std::path::Path;

/// Removes a file's name, if it is there.
pub(crate) async fn remove_if_there(path: &Path) -> io::Result<()> {
    unless_missing(runtime::remove_file(path).await)
}

/// Syncs a directory, if it is there.
pub(crate) async fn sync_if_there(directory: &Path) -> io::Result<()> {
    unless_missing(runtime::sync_dir(directory).await)
}

/// Lists a directory; nothing if it is not there.
pub(crate) async fn list_if_there(directory: &Path) -> io::Result<Vec<runtime::DirEntry>> {
    unless_missing(runtime::list_dir(directory).await)
}

/// Treats work on a name that is gone as done.
pub(crate) fn unless_missing<T: Default>(done: io::Result<T>) -> io::Result<T> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}
