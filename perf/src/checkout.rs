//! The directory in which one revision is built.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use crate::cache::{Cache, TempDir};
use crate::error::Error;
use crate::repository::{Repository, Revision};

/// A directory that starts with the files of one revision and nothing else.
///
/// It is removed on drop, so a program cannot load another revision's library from it.
#[derive(Debug)]
pub(crate) struct Checkout(PathBuf);

impl Checkout {
    pub(crate) fn new(
        repository: &Repository,
        revision: &Revision,
        cache: &Cache,
    ) -> Result<Self, Error> {
        let dir = location(repository, cache)?;
        // A killed process leaves its checkout behind.
        let created = remove(&dir).and_then(|()| fs::create_dir(&dir));
        created.map_err(Error::file(&dir))?;
        let checkout = Self(dir);
        let scratch = TempDir::new(&cache.runs())?;
        repository.check_out(revision, checkout.path(), scratch.path())?;
        Ok(checkout)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.0) {
            perf::log!("riverrun-perf: cannot remove {}: {error}", self.0.display());
        }
    }
}

/// Returns the same path for every revision, because compilers embed it in their output.
///
/// The path is outside the working copy. Cargo, Go and Maven look for settings in parent
/// directories, and would otherwise build the base with those of the head.
fn location(repository: &Repository, cache: &Cache) -> Result<PathBuf, Error> {
    let is_outside = |dir: &Path| !dir.starts_with(repository.top());
    if is_outside(cache.dir()) {
        return Ok(cache.dir().join("source"));
    }
    let parents = [
        env::var_os("XDG_CACHE_HOME").map(PathBuf::from),
        env::home_dir().map(|it| it.join(".cache")),
        Some(env::temp_dir()),
    ];
    let is_writable = |dir: &Path| rustix::fs::access(dir, rustix::fs::Access::WRITE_OK).is_ok();
    let mut parents = parents.into_iter().filter_map(|it| it?.canonicalize().ok());
    let parent = parents.find(|it| is_outside(it) && is_writable(it));
    let parent = parent.ok_or_else(|| {
        Error::Usage("builds need a directory outside the repository; name one with --cache".into())
    })?;
    // With this name, the cache's lock also covers the checkout.
    let mut hasher = DefaultHasher::new();
    cache.dir().hash(&mut hasher);
    Ok(parent.join(format!("riverrun-perf-{:016x}", hasher.finish())))
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // Go and Bazel create read-only directories.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            make_writable(dir).and_then(|()| fs::remove_dir_all(dir))
        }
        other => other,
    }
}

fn make_writable(path: &Path) -> io::Result<()> {
    if !path.symlink_metadata()?.is_dir() {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))?;
    fs::read_dir(path)?.try_for_each(|entry| make_writable(&entry?.path()))
}
