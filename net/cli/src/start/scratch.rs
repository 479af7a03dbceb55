//! The data directory of `riverrun dev --ephemeral`.
//!
//! A process that gets SIGKILL cannot delete its directory, and a few of those fill a container's
//! `/dev/shm`. Each directory is therefore locked while it is in use, and a new fixture deletes
//! those that are not.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use types::ByteCount;

use super::dev_security::random_secret;
use crate::failure::{Failure, print_stderr};

/// The settings that keep an ephemeral node small, as lines of TOML.
const DEFAULTS: &str = "cores = 1\njournal.max.bytes = '4MiB'\ndisk.reserve.bytes = '1MiB'\ncache.max.bytes = '8MiB'\n";

/// The settings that keep any other node of `dev` small.
const LASTING_DEFAULTS: &str = "cache.max.bytes = '32MiB'\n";

/// Returns the defaults of a node of `dev`.
pub(super) fn defaults(is_ephemeral: bool) -> &'static str {
    if is_ephemeral {
        DEFAULTS
    } else {
        LASTING_DEFAULTS
    }
}

/// The space that a shard needs with these settings, for its files and the first records.
const SHARD_SIZE: ByteCount = ByteCount::mib(7);

/// A directory that is deleted on drop.
pub(super) struct Scratch {
    path: PathBuf,
    _lock: File,
}

impl Scratch {
    /// Fails if the file system has no room for this many shards.
    pub(super) fn new(shards: u64) -> Result<Self, Failure> {
        let parent = std::env::temp_dir();
        let name = parent.display();
        let scratch = Self::create(&parent)
            .map_err(|error| format!("cannot create a data directory in {name}: {error}"))?;
        let space = rustix::fs::statvfs(&parent)?;
        let free = ByteCount(space.f_bavail.saturating_mul(space.f_frsize));
        let needed = ByteCount(shards * SHARD_SIZE.0);
        // A file system without a size limit reports no blocks at all.
        if space.f_blocks > 0 && free < needed {
            return Err(format!(
                "the data needs {needed} of free space, but {name} has {free}; \
                 set TMPDIR to another directory"
            )
            .into());
        }
        Ok(scratch)
    }

    fn create(parent: &Path) -> io::Result<Self> {
        // Another user could prepare a directory whose name is known in advance.
        let unique = format!("{}-{}", std::process::id(), &random_secret()[..16]);
        let mut path = parent.join(format!("riverrun-{unique}"));
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)?;
        let lock = File::open(&path)?;
        // Only a locked directory gets the name that others look for.
        if let (Ok(()), Some(prefix)) = (lock.try_lock_shared(), locked_prefix()) {
            delete_abandoned(parent, &prefix);
            let locked = parent.join(prefix + &unique);
            fs::rename(&path, &locked)?;
            path = locked;
        }
        Ok(Self { path, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            print_stderr(&format!(
                "cannot delete the temporary data directory {}: {error}",
                self.path.display()
            ));
        }
    }
}

/// If a node is started by hand in what a killed fixture has left, returns a lock that keeps other
/// fixtures from deleting that.
pub(super) fn adopt(data: &Path) -> Option<File> {
    let prefix = locked_prefix()?;
    let data = fs::canonicalize(data).ok()?;
    let is_scratch = |it: &&Path| {
        it.file_name()
            .is_some_and(|it| it.to_string_lossy().starts_with(&prefix))
    };
    let lock = File::open(data.ancestors().find(is_scratch)?).ok()?;
    lock.lock_shared().ok().map(|()| lock)
}

/// The prefix names the running kernel, because another one that shares the file system may not see
/// the locks.
fn locked_prefix() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(format!("riverrun-ephemeral-{}-", boot.get(..8)?))
}

/// Deletes this user's directories whose process has ended.
fn delete_abandoned(parent: &Path, prefix: &str) {
    let user = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(prefix)
            && entry
                .metadata()
                .is_ok_and(|it| it.is_dir() && it.uid() == user)
            && let Ok(directory) = File::open(entry.path())
            && directory.try_lock().is_ok()
        {
            // The next fixture tries again.
            let _failed = fs::remove_dir_all(entry.path());
        }
    }
}
