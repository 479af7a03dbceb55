//! Implements `data.mount.required`. If a mount were missing, a node would otherwise start empty on
//! the root file system.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

#[derive(Debug, thiserror::Error)]
pub(crate) enum NotMounted {
    #[error(
        "no file system is mounted at the data directory {} or its parent; mount it, or set \
         data.mount.required = false", .path.display()
    )]
    NoMount { path: PathBuf },
    #[error("cannot read the data directory {}", .path.display())]
    Unreadable {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Checks that each directory or its parent is a mount point.
pub(crate) fn check(directories: &[PathBuf]) -> Result<(), NotMounted> {
    for path in directories {
        let is_mounted = is_mounted(path).map_err(|source| {
            let path = path.clone();
            NotMounted::Unreadable { path, source }
        })?;
        if !is_mounted {
            let path = path.clone();
            return Err(NotMounted::NoMount { path });
        }
    }
    Ok(())
}

fn is_mounted(path: &Path) -> io::Result<bool> {
    let path = std::path::absolute(path)?;
    let parent = |path: &Path| path.parent().map(Path::to_path_buf);
    // Resolve symbolic links. For a directory that does not exist yet, only the parent is checked.
    let (directory, parent) = match path.canonicalize() {
        Ok(path) => (Some(path.clone()), parent(&path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (None, parent(&path)),
        Err(error) => return Err(error),
    };
    for candidate in directory.into_iter().chain(parent) {
        match is_mount(&candidate) {
            Ok(false) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => return result,
        }
    }
    Ok(false)
}

/// Returns whether the path is a mount point other than `/`.
fn is_mount(candidate: &Path) -> io::Result<bool> {
    let found = statx(CWD, candidate, AtFlags::empty(), StatxFlags::empty())?;
    let is_mount = found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
    Ok(is_mount && candidate != Path::new("/"))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn mount_points_and_their_children_count_as_mounted() {
        // These mounts exist on every Linux system that runs the tests.
        for mounted in [
            "/proc",
            "/proc/new",
            "/dev/shm",
            "/dev/shm/new",
            "/dev/../proc",
        ] {
            assert!(is_mounted(Path::new(mounted)).unwrap(), "{mounted}");
        }
        let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/start");
        for bare in [Path::new("/"), Path::new("/new"), &own, &own.join("a/b")] {
            assert!(!is_mounted(bare).unwrap(), "{}", bare.display());
        }
        let result = check(&["/proc/new".into(), own.clone()]).unwrap_err();
        assert!(
            result.to_string().contains(&own.display().to_string()),
            "{result}"
        );
    }
}
