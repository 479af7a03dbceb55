//! Stores two copies of the small files without which a node cannot start.
//!
//! The second copy is a file of its own, so that releases up to 0.6.0 still read the first. Only
//! the first decides whether an optional file exists.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use runtime::is_unreadable;
use types::ByteCount;

use super::fs;
use super::layout::copy_of;
use crate::error::Error;

/// Durably replaces both copies. After a crash, the second may still have the previous content.
pub(crate) async fn write(path: &Path, content: &[u8]) -> Result<(), Error> {
    for path in [path.to_owned(), copy_of(path)] {
        fs::write_file_durably(&path, content).await?;
    }
    Ok(())
}

/// Parses a file, or its second copy if it is damaged or missing. If both fail, returns the first
/// error.
pub(crate) async fn read<T>(
    path: &Path,
    size_max: ByteCount,
    parse: impl Fn(&[u8], &Path) -> Result<T, Error>,
) -> Result<T, Error> {
    let read = async |path: PathBuf| parse(&fs::read_file(&path, size_max).await?, &path);
    match read(path.to_owned()).await {
        Err(error) if is_lost(&error) => {
            tracing::warn!(%error, "reading the second copy of the file");
            read(copy_of(path)).await.or(Err(error))
        }
        done => done,
    }
}

/// Returns whether `found` is the name of either copy of the file `name`.
pub(crate) fn is_either(name: &str, found: &str) -> bool {
    found == name || copy_of(Path::new(name)) == Path::new(found)
}

/// Removes both copies, without syncing their directory.
pub(crate) async fn remove(path: &Path) -> Result<(), Error> {
    for path in [path.to_owned(), copy_of(path)] {
        let removed = fs::remove_if_there(&path).await;
        removed.map_err(Error::io("removal", path))?;
    }
    Ok(())
}

fn is_lost(error: &Error) -> bool {
    error.is_damage()
        || matches!(error, Error::Io { source, .. } if is_unreadable(source) || source.kind() == ErrorKind::NotFound)
}
