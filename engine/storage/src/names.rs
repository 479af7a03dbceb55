//! Names that may be gone already.

use std::io;
use std::path::Path;

/// Removes a file's name, if it is there.
pub(crate) async fn remove_if_there(path: &Path) -> io::Result<()> {
    match runtime::remove_file(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Syncs a directory, if it is there.
pub(crate) async fn sync_if_there(directory: &Path) -> io::Result<()> {
    match runtime::sync_dir(directory).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
