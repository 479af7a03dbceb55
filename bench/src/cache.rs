//! Evicts a directory's files from the page cache, so that reads go to disk.
//!
//! It uses `POSIX_FADV_DONTNEED` (see posix_fadvise(2)), for which the kernel evicts only clean
//! pages.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

use crate::error::Error;

/// The maximum depth of the directory walk.
const DEPTH_MAX: usize = 8;

/// Smaller files are not worth a sync.
const FILE_SIZE_MIN: u64 = 64 << 10;

/// The treatment of dirty pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dirty {
    /// Write them back, so that they are evicted too.
    Write,
    /// Leave them cached, because writeback would disturb a measurement in progress.
    Keep,
}

/// Evicts the large files under `directory` from the page cache.
pub(crate) fn evict(directory: &Path, dirty: Dirty) -> Result<(), Error> {
    let failed = |path: &Path| {
        let action = format!("cannot evict {} from the page cache", path.display());
        move |source| Error::System { action, source }
    };
    for file in files(directory).map_err(failed(directory))? {
        evict_file(&file, dirty).map_err(failed(&file))?;
    }
    Ok(())
}

fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut level = vec![directory.to_owned()];
    for _ in 0..DEPTH_MAX {
        let mut next = Vec::new();
        for directory in level {
            for entry in fs::read_dir(directory)? {
                let entry = entry?;
                let kind = entry.file_type()?;
                if kind.is_dir() {
                    next.push(entry.path());
                } else if kind.is_file() && is_large(&entry.path()) {
                    files.push(entry.path());
                }
            }
        }
        level = next;
    }
    Ok(files)
}

/// Returns `false` for a missing file, because the broker may delete files during the walk.
fn is_large(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|metadata| metadata.len() >= FILE_SIZE_MIN)
}

fn evict_file(file: &Path, dirty: Dirty) -> io::Result<()> {
    let file = match fs::File::open(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    if dirty == Dirty::Write {
        file.sync_data()?;
    }
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_finds_nested_files_and_preserves_their_contents() {
        let root = std::env::temp_dir().join(format!("bench-cache-{}", std::process::id()));
        let deep = root.join("a/b");
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("file"), vec![7; 100_000]).unwrap();
        fs::write(deep.join("small"), [7; 100]).unwrap();
        let found = files(&root).unwrap();
        let dropped = [Dirty::Write, Dirty::Keep].map(|dirty| evict(&root, dirty));
        let bytes = fs::read(deep.join("file")).unwrap();
        fs::remove_dir_all(&root).unwrap();
        assert_eq!(found, [deep.join("file")]);
        assert!(dropped.iter().all(Result::is_ok), "{dropped:?}");
        assert_eq!(bytes, vec![7; 100_000]);
        assert!(evict(&root, Dirty::Keep).is_err(), "the directory is gone");
    }
}
