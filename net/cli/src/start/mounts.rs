//! Data directories that must be mounted: without the mount, a node would begin anew on the system's disk.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

/// A data directory is not where it must be.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotMounted {
    /// Nothing is mounted there.
    #[error(
        "no file system is mounted at the data directory {} or its parent; mount it, or set \
         data.mount.required = false", .path.display()
    )]
    Nothing {
        /// The directory.
        path: PathBuf,
    },
    /// It cannot be looked at.
    #[error("cannot read the data directory {}", .path.display())]
    Unknown {
        /// The directory.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// Checks that a file system is mounted on each of these directories, or on the one that holds it.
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
    // Where links lead to. A directory that is not there yet will be made in the one that holds it.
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

/// Returns whether a file system other than the system's own is mounted here.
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
        // Every Linux that runs the tests has these mounts.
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
