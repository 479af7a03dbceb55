//! Permission checks with faccessat(2).

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::{sys, task};
use crate::contract::Denied;

/// The depth of a data directory: `logs/<log>/<file>`.
const DEPTH_MAX: u32 = 3;

/// A root-only directory that `mkfs` creates in every ext4 file system.
const LOST_AND_FOUND: &str = "lost+found";

pub(crate) async fn denied(path: &Path) -> io::Result<Option<Denied>> {
    first(path, 0).await
}

pub(crate) async fn find_denied(directory: &Path) -> io::Result<Option<Denied>> {
    first(directory, 1).await
}

async fn first(path: &Path, depth: u32) -> io::Result<Option<Denied>> {
    let path = path.to_owned();
    let found = task::offload(move || look(&path, depth)).await?;
    Ok(found.into_iter().next())
}

pub(crate) fn denied_below(directory: &Path) -> io::Result<Vec<Denied>> {
    look(directory, DEPTH_MAX)
}

fn look(path: &Path, depth: u32) -> io::Result<Vec<Denied>> {
    let metadata = fs::metadata(path)?;
    let is_dir = metadata.is_dir();
    match sys::check_access(path, is_dir) {
        Ok(()) => {}
        Err(source) if is_denial(&source) => {
            return Ok(vec![Denied {
                path: path.to_owned(),
                owner: metadata.uid(),
                user: sys::user(),
                source,
            }]);
        }
        Err(error) => return Err(error),
    }
    let mut found = Vec::new();
    if !is_dir || depth == 0 {
        return Ok(found);
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name() == LOST_AND_FOUND {
            continue;
        }
        match look(&entry.path(), depth - 1) {
            Ok(more) => found.extend(more),
            // A running node may remove files during the scan.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    found.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(found)
}

fn is_denial(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
    )
}
