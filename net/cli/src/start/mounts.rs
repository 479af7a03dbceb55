//! Implements `data.mount.required`. If a mount were missing, a node would otherwise start empty on
//! the root file system.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

#[derive(Debug, thiserror::Error)]
pub(super) enum NotMounted {
    #[error(
        "no file system is mounted at the data directory {} or its parent; mount it, or set \
         data.mount.required = false", .path.display()
    )]
    Nothing { path: PathBuf },
    #[error("cannot read the data directory {}", .path.display())]
    Unknown {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Checks that each directory or its parent is a mount point.
pub(super) fn check(directories: &[PathBuf]) -> Result<(), NotMounted> {
    for path in directories {
        let is_mounted = is_mounted(path).map_err(|source| {
            let path = path.clone();
            NotMounted::Unknown { path, source }
        })?;
        if !is_mounted {
            let path = path.clone();
            return Err(NotMounted::Nothing { path });
        }
    }
    Ok(())
}

fn is_mounted(path: &Path) -> io::Result<bool> {
    let path = std::path::absolute(path)?;
    let holder = |path: &Path| path.parent().map(Path::to_path_buf);
    // Resolve symbolic links. For a directory that does not exist yet, only the parent is checked.
    let (directory, holder) = match path.canonicalize() {
        Ok(path) => (Some(path.clone()), holder(&path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (None, holder(&path)),
        Err(error) => return Err(error),
    };
    for place in directory.into_iter().chain(holder) {
        match is_mount(&place) {
            Ok(false) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            told => return told,
        }
    }
    Ok(false)
}

/// Returns whether the path is a mount point other than `/`.
fn is_mount(place: &Path) -> io::Result<bool> {
    let found = statx(CWD, place, AtFlags::empty(), StatxFlags::empty())?;
    let is_mount = found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
    Ok(is_mount && place != Path::new("/"))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn what_is_mounted_is_told_from_what_is_not() {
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
        let told = check(&["/proc/new".into(), own.clone()]).unwrap_err();
        assert!(
            told.to_string().contains(&own.display().to_string()),
            "{told}"
        );
    }
}
