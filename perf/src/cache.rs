//! The cache directory, which persists between invocations, and the temporary directories in it.
//!
//! ```text
//!   source/            checkout during a build, unless the cache is inside the repository
//!   builds/TREE-HASH/  artifacts, keyed by Git tree and all other inputs
//!   runs/              temporary data, removed after each run
//!   noise.json         ratios between runs of the same build
//!   lock               excludes other processes
//! ```

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::Error;

/// The maximum number of cached builds.
const BUILDS_MAX: usize = 12;

/// The cache directory, locked for the lifetime of this value.
#[derive(Debug)]
pub(crate) struct Cache {
    dir: PathBuf,
    _lock: File,
}

impl Cache {
    /// Opens the cache, creating it if necessary.
    ///
    /// Fails with [`Error::Busy`] if another process holds the lock.
    pub(crate) fn open(dir: &Path) -> Result<Self, Error> {
        fs::create_dir_all(dir).map_err(Error::file(dir))?;
        let dir = dir.canonicalize().map_err(Error::file(dir))?;
        // Keep the cache out of working-copy revisions and out of search results.
        let ignore = dir.join(".gitignore");
        fs::write(&ignore, "*\n").map_err(Error::file(&ignore))?;
        let path = dir.join("lock");
        let lock = File::create(&path).map_err(Error::file(&path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(Error::Busy(dir)),
            Err(TryLockError::Error(source)) => return Err(Error::file(&path)(source)),
        }
        let cache = Self { dir, _lock: lock };
        // Remove the leftovers of a killed process.
        match fs::remove_dir_all(cache.runs()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Error::file(&cache.runs())(error));
            }
            _ => {}
        }
        for dir in [cache.builds(), cache.runs()] {
            fs::create_dir_all(&dir).map_err(Error::file(&dir))?;
        }
        Ok(cache)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn builds(&self) -> PathBuf {
        self.dir.join("builds")
    }

    pub(crate) fn runs(&self) -> PathBuf {
        self.dir.join("runs")
    }

    /// Removes the least recently used builds until there is room for `count` more.
    pub(crate) fn make_room(&self, count: usize) -> Result<(), Error> {
        let dir = self.builds();
        let mut builds = Vec::new();
        for entry in fs::read_dir(&dir).map_err(Error::file(&dir))? {
            let path = entry.map_err(Error::file(&dir))?.path();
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

/// Makes the names of temporary directories unique within this process.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// A directory that is removed on drop.
#[derive(Debug)]
pub(crate) struct TempDir(PathBuf);

impl TempDir {
    /// Creates an empty directory in `parent`.
    pub(crate) fn new(parent: &Path) -> Result<Self, Error> {
        let number = NEXT_ID.fetch_add(1, Ordering::Relaxed);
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

impl Drop for TempDir {
    fn drop(&mut self) {
        if let Err(source) = fs::remove_dir_all(&self.0) {
            perf::log!(
                "riverrun-perf: cannot remove {}: {source}",
                self.0.display()
            );
        }
    }
}

/// Copies a file or a directory recursively, following symbolic links.
pub(crate) fn copy_tree(from: &Path, to: &Path) -> Result<(), Error> {
    if !from.is_dir() {
        if fs::read(to).is_ok_and(|kept| fs::read(from).is_ok_and(|it| it != kept)) {
            let problem =
                "`keep` has another file with this name, so rename one or keep its directory";
            return Err(Error::file(from)(io::Error::other(problem)));
        }
        fs::copy(from, to).map_err(Error::file(from))?;
        return Ok(());
    }
    fs::create_dir_all(to).map_err(Error::file(to))?;
    for entry in fs::read_dir(from).map_err(Error::file(from))? {
        let entry = entry.map_err(Error::file(from))?;
        copy_tree(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}
