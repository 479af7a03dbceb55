//! File system helpers: operations that tolerate a missing path, and block-aligned truncation.

use std::io;
use std::path::Path;

use runtime::{AlignedBuffer, File};
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount};

/// Removes a file if it exists.
pub(crate) async fn remove_if_there(path: &Path) -> io::Result<()> {
    unless_missing(runtime::remove_file(path).await)
}

/// Syncs a directory if it exists.
pub(crate) async fn sync_if_there(directory: &Path) -> io::Result<()> {
    unless_missing(runtime::sync_dir(directory).await)
}

/// Lists a directory, treating a missing one as empty.
pub(crate) async fn list_if_there(directory: &Path) -> io::Result<Vec<runtime::DirEntry>> {
    unless_missing(runtime::list_dir(directory).await)
}

/// Turns a `NotFound` error into success.
pub(crate) fn unless_missing<T: Default>(done: io::Result<T>) -> io::Result<T> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}

/// Truncates a file to `size`, pads the last block with zeros, and syncs it.
pub(crate) async fn truncate_file(file: &File, size: u64) -> io::Result<()> {
    let floor = block_floor(size);
    let kept = ByteCount(size - floor).as_usize();
    file.set_len(block_ceil(size)).await?;
    if kept > 0 {
        let block = file
            .read_at(floor, ByteCount(BLOCK_SIZE).as_usize())
            .await?;
        let (before, after) = block
            .split_at_checked(kept)
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        if after.iter().any(|&byte| byte != 0) {
            let mut buffer = AlignedBuffer::zeroed(ByteCount(BLOCK_SIZE).as_usize());
            let (dest, _) = buffer
                .split_at_mut_checked(kept)
                .ok_or(io::ErrorKind::InvalidInput)?;
            dest.copy_from_slice(before);
            file.write_at(buffer, floor).await?;
        }
    }
    file.sync_data().await
}
