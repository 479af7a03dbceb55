//! Finds mount options that hurt a data directory, in `/proc/self/mountinfo` (proc(5)).

use std::path::{Path, PathBuf};

/// Returns the mount point of `directory` if it is mounted with synchronous `discard`.
pub(crate) fn mounted_with_discard(directory: &Path) -> Option<PathBuf> {
    let table = std::fs::read("/proc/self/mountinfo").ok()?;
    with_discard(
        &String::from_utf8_lossy(&table),
        &directory.canonicalize().ok()?,
    )
}

fn with_discard(table: &str, directory: &Path) -> Option<PathBuf> {
    let mounts = table.lines().filter_map(|line| {
        let (mount, file_system) = line.split_once(" - ")?;
        let point = mount.split(' ').nth(4)?;
        let point = point.replace("\\040", " ").replace("\\011", "\t");
        let point = PathBuf::from(point.replace("\\134", "\\"));
        let options = file_system.rsplit(' ').next()?;
        directory.starts_with(&point).then_some((point, options))
    });
    // Of several mounts at one point, the last hides the others.
    let (point, options) = mounts.max_by_key(|(point, _)| point.components().count())?;
    let mut options = options.split(',');
    options
        .any(|it| matches!(it, "discard" | "discard=sync"))
        .then_some(point)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_decides() {
        let table = "1 0 8:1 / / rw - ext4 /dev/a rw,discard\n\
                     2 1 8:2 / /data rw shared:1 - xfs /dev/b rw,nodiscard\n\
                     3 1 8:3 / /my\\040disk rw - ext4 /dev/c rw,discard,errors=remount-ro\n\
                     4 1 8:4 / /pool rw - btrfs /dev/d rw,discard=async\n";
        let found = |directory| with_discard(table, Path::new(directory));
        assert_eq!(found("/database"), Some("/".into()));
        assert_eq!(found("/my disk/a"), Some("/my disk".into()));
        assert_eq!((found("/data/a"), found("/pool")), (None, None));
    }
}
