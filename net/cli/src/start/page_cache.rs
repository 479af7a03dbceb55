//! Evicts a data directory from the page cache, for file systems without direct I/O.
//!
//! After a failed sync, Linux keeps the pages and marks them as clean. A start would take them for stored data,
//! and build on records that the disk does not have.

use std::fs::{self, File};
use std::path::Path;

use rustix::fs::{Advice, fadvise};

/// Evicts the clean pages of the files that a start relies on. Dirty pages stay, and the start syncs them.
///
/// Errors are left to the start, which decides what an unreadable file means.
pub(super) fn evict(data_dir: &Path) {
    // A clean shutdown has synced every log.
    let is_clean = data_dir.join("clean").exists();
    for entry in fs::read_dir(data_dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let depth = match &*name.to_string_lossy() {
            "logs" if !is_clean => 2,
            name => usize::from(name == "metadata" || name.starts_with("shard-")),
        };
        evict_below(&entry.path(), depth);
    }
}

fn evict_below(path: &Path, depth: usize) {
    if depth > 0 {
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            evict_below(&entry.path(), depth - 1);
        }
    } else if path.is_file()
        && let Ok(file) = File::open(path)
        && let Err(error) = fadvise(&file, 0, None, Advice::DontNeed)
    {
        tracing::warn!(path = %path.display(), %error, "cannot evict a file from the page cache");
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use runtime::testing::is_cached;

    use super::*;

    #[test]
    fn the_files_of_a_start_leave_the_page_cache() {
        let parent = runtime::testing::directory();
        if !runtime::testing::shows_page_cache(&parent) {
            return;
        }
        let root = parent.join(format!("page-cache-{}", std::process::id()));
        let create = |name: &str| {
            let path = root.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let mut file = File::create_new(path).unwrap();
            file.write_all(&[1; 4096]).unwrap();
            file.sync_all().unwrap();
            file
        };
        let needed = ["ends", "shard-3/journal-0", "metadata/tail", "logs/a/0.log"].map(create);
        let other = create("removed/a/0.log");
        assert!(needed.iter().all(is_cached));
        evict(&root);
        assert_eq!(needed.each_ref().map(is_cached), [false; 4]);
        assert!(is_cached(&other));
        fs::remove_dir_all(&root).unwrap();
    }
}
