//! Directories for the data of a test.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A temporary directory that is removed on drop.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    /// Creates an empty directory under the build directory, which is on a real file system.
    pub(crate) fn new(name: &str) -> Self {
        let folder =
            Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
        // A killed run with the same process ID may have left the directory behind.
        let _absent = std::fs::remove_dir_all(&folder);
        std::fs::create_dir_all(&folder).expect("the build folder is writable");
        Self(folder)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _best_effort = std::fs::remove_dir_all(&self.0);
    }
}

/// Copies a directory to the new path `to`, as a backup would.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    let mut copying = Command::new("cp");
    copying.args(["-a", "--sparse=always"]).args([from, to]);
    assert!(copying.status().unwrap().success());
}

/// Writes a file that only its owner can read, as a node requires of its secrets.
pub(crate) fn write_private(path: impl AsRef<Path>, text: &str) {
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o600)).unwrap();
}
