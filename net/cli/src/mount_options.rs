//! Reads the mounts of this process from `/proc/self/mountinfo` (proc(5)), and finds options that hurt a data
//! directory.

use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(crate) struct Mount {
    pub(crate) point: PathBuf,
    /// The directory of the file system that appears at the mount point.
    pub(crate) root: String,
    /// The type of the file system.
    pub(crate) kind: String,
    options: String,
}

/// Returns no mount if the table cannot be read.
pub(crate) fn read_mounts() -> Vec<Mount> {
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    parse_mounts(&String::from_utf8_lossy(&table))
}

pub(crate) fn parse_mounts(table: &str) -> Vec<Mount> {
    let mounts = table.lines().filter_map(|line| {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        Some(Mount {
            root: fields.next()?.to_owned(),
            point: unescape(fields.next()?),
            kind: file_system.split(' ').next()?.to_owned(),
            options: file_system.rsplit(' ').next()?.to_owned(),
        })
    });
    mounts.collect()
}

/// Decodes a path of this table or of fstab(5).
pub(crate) fn unescape(field: &str) -> PathBuf {
    let path = field.replace("\\040", " ").replace("\\011", "\t");
    PathBuf::from(path.replace("\\134", "\\"))
}

/// Returns the mount that has a canonical path.
pub(crate) fn innermost<'a>(mounts: &'a [Mount], path: &Path) -> Option<&'a Mount> {
    let above = mounts.iter().filter(|it| path.starts_with(&it.point));
    // Of several mounts at one point, the last hides the others.
    above.max_by_key(|it| it.point.components().count())
}

/// Returns the mount point of `directory` if it is mounted with synchronous `discard`.
pub(crate) fn mounted_with_discard(directory: &Path) -> Option<PathBuf> {
    with_discard(&read_mounts(), &directory.canonicalize().ok()?)
}

fn with_discard(mounts: &[Mount], directory: &Path) -> Option<PathBuf> {
    let mount = innermost(mounts, directory)?;
    let mut options = mount.options.split(',');
    options
        .any(|it| matches!(it, "discard" | "discard=sync"))
        .then(|| mount.point.clone())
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
        let found = |directory| with_discard(&parse_mounts(table), Path::new(directory));
        assert_eq!(found("/database"), Some("/".into()));
        assert_eq!(found("/my disk/a"), Some("/my disk".into()));
        assert_eq!((found("/data/a"), found("/pool")), (None, None));
    }
}
