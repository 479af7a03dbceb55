//! Folders that are gone when nobody needs them any more.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::Error;

/// Makes the names of temporary directories unique within this process.
static MADE: AtomicU64 = AtomicU64::new(0);

/// A directory that is removed on drop.
#[derive(Debug)]
pub(crate) struct Temporary(PathBuf);

impl Temporary {
    /// Creates an empty directory in `parent`.
    pub(crate) fn new(parent: &Path) -> Result<Self, Error> {
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        // The name has a fixed length, because the length of a path can affect instruction counts.
        let name = format!("run-{:010}-{number:06}", std::process::id());
        let path = parent.join(name);
        fs::create_dir_all(&path).map_err(Error::file(&path))?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Err(source) = fs::remove_dir_all(&self.0) {
            eprintln!(
                "riverrun-perf: cannot remove {}: {source}",
                self.0.display()
            );
        }
    }
}

/// Copies a file or a directory recursively, following symbolic links.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    if !from.is_dir() {
        fs::copy(from, to).map_err(Error::file(from))?;
        return Ok(());
    }
    fs::create_dir_all(to).map_err(Error::file(to))?;
    for entry in fs::read_dir(from).map_err(Error::file(from))? {
        let entry = entry.map_err(Error::file(from))?;
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}
