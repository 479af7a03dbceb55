//! The cache directory, which persists between invocations, and the temporary directories in it.
//!
//! ```text
//!   source/            checkout of one revision, and its build output
//!   builds/TREE-HASH/  artifacts, keyed by Git tree and recipe
//!   runs/              temporary data, removed after each run
//!   noise.json         ratios between runs of the same build
//!   lock               excludes other processes
//! ```

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use crate::error::Error;

/// The maximum number of cached builds.
const BUILDS_MAX: usize = 12;

/// The cache directory, locked for the lifetime of this value.
#[derive(Debug)]
pub(crate) struct Cache {
    folder: PathBuf,
    _lock: File,
}

impl Cache {
    /// Opens the cache, creating it if necessary.
    ///
    /// Fails with [`Error::Busy`] if another process holds the lock.
    pub(crate) fn open(folder: &Path) -> Result<Self, Error> {
        fs::create_dir_all(folder).map_err(Error::file(folder))?;
        let folder = folder.canonicalize().map_err(Error::file(folder))?;
        // Keep the cache out of working-copy revisions and out of search results.
        let ignore = folder.join(".gitignore");
        fs::write(&ignore, "*\n").map_err(Error::file(&ignore))?;
        let path = folder.join("lock");
        let lock = File::create(&path).map_err(Error::file(&path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(Error::Busy(folder)),
            Err(TryLockError::Error(source)) => return Err(Error::file(&path)(source)),
        }
        let cache = Self {
            folder,
            _lock: lock,
        };
        // Remove the leftovers of a killed process.
        match fs::remove_dir_all(cache.runs()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Error::file(&cache.runs())(error));
            }
            _ => {}
        }
        for folder in [cache.source(), cache.builds(), cache.runs()] {
            fs::create_dir_all(&folder).map_err(Error::file(&folder))?;
        }
        Ok(cache)
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn source(&self) -> PathBuf {
        self.folder.join("source")
    }

    pub(crate) fn builds(&self) -> PathBuf {
        self.folder.join("builds")
    }

    pub(crate) fn runs(&self) -> PathBuf {
        self.folder.join("runs")
    }

    /// Removes the oldest builds until there is room for `count` more.
    pub(crate) fn make_room(&self, count: usize) -> Result<(), Error> {
        let folder = self.builds();
        let mut builds = Vec::new();
        for entry in fs::read_dir(&folder).map_err(Error::file(&folder))? {
            let path = entry.map_err(Error::file(&folder))?.path();
            let made = fs::metadata(&path).and_then(|it| it.modified());
            builds.push((made.map_err(Error::file(&path))?, path));
        }
        builds.sort();
        let surplus = (builds.len() + count).saturating_sub(BUILDS_MAX);
        for (_, path) in builds.iter().take(surplus) {
            fs::remove_dir_all(path).map_err(Error::file(path))?;
        }
        Ok(())
    }
}
