//! File system helpers: operations that name their path in errors or tolerate a missing one, and
//! block-aligned writes.

use std::io;
use std::path::Path;

use runtime::{AlignedBuffer, File, OpenMode, ReadBuffer};
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount};

use super::unreadable::read_block;
use crate::error::Error;

pub(crate) async fn exists(path: &Path) -> Result<bool, Error> {
    let done = runtime::exists(path).await;
    done.map_err(Error::io("lookup", path))
}

pub(crate) async fn list_dir(path: &Path) -> Result<Vec<runtime::DirEntry>, Error> {
    let done = runtime::list_dir(path).await;
    done.map_err(Error::io("listing", path))
}

pub(crate) async fn create_dir_all(path: &Path) -> Result<(), Error> {
    let done = runtime::create_dir_all(path).await;
    done.map_err(Error::io("creation", path))
}

pub(crate) async fn sync_dir(path: &Path) -> Result<(), Error> {
    let done = runtime::sync_dir(path).await;
    done.map_err(Error::io("sync", path))
}

pub(crate) async fn read_file(path: &Path, size_max: ByteCount) -> Result<Vec<u8>, Error> {
    let done = runtime::read_file(path, size_max).await;
    done.map_err(Error::io("read", path))
}

pub(crate) async fn write_file_durably(path: &Path, content: &[u8]) -> Result<(), Error> {
    let done = runtime::write_file_durably(path, content).await;
    done.map_err(Error::io("write", path))
}

pub(crate) async fn remove_file(path: &Path) -> Result<(), Error> {
    let done = runtime::remove_file(path).await;
    done.map_err(Error::io("removal", path))
}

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

/// Removes the files of a directory whose names match, without syncing it.
pub(crate) async fn remove_matching(
    directory: &Path,
    matches: impl Fn(&str) -> bool,
) -> io::Result<()> {
    for entry in list_if_there(directory).await? {
        if matches(&entry.name) {
            remove_if_there(&directory.join(&entry.name)).await?;
        }
    }
    Ok(())
}

/// Reads a whole file, or returns `None` if it does not exist.
pub(crate) async fn read_if_there(path: &Path, size_max: ByteCount) -> io::Result<Option<Vec<u8>>> {
    unless_missing(runtime::read_file(path, size_max).await.map(Some))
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
    let len = ByteCount(BLOCK_SIZE).as_usize();
    file.set_len(block_ceil(size)).await?;
    zero_rest(file, size, async |at| file.read_at(at, len).await.map(Some)).await
}

/// Like [`truncate_file`] in a log's directory, but an unreadable last block stays as it is.
pub(crate) async fn truncate_segment(directory: &Path, file: &File, size: u64) -> io::Result<()> {
    set_segment_len(directory, file, block_ceil(size)).await?;
    zero_rest(file, size, async |at| read_block(directory, file, at).await).await
}

/// Sets the length of a file in a log's directory.
///
/// A file system reads the last block to zero its rest. If that block is unreadable, the file only
/// ends somewhere in it, and the block's position is returned.
pub(crate) async fn set_segment_len(
    directory: &Path,
    file: &File,
    length: u64,
) -> io::Result<Option<u64>> {
    let size = file.size().await?;
    let kept = length.min(size);
    let block = block_floor(kept);
    // The read comes first, because ext4 can make itself read-only after a failed truncation.
    let is_lost = block < kept
        && length <= block + BLOCK_SIZE
        && matches!(Box::pin(read_block(directory, file, block)).await, Ok(None));
    if !is_lost {
        return file.set_len(length).await.map(|()| None);
    }
    if size > block_ceil(length) {
        file.set_len(block_ceil(length)).await?;
    }
    Ok(Some(block))
}

/// Zeroes the last block of a file from `size` on, and syncs the file.
async fn zero_rest(
    file: &File,
    size: u64,
    read: impl AsyncFn(u64) -> io::Result<Option<ReadBuffer>>,
) -> io::Result<()> {
    let floor = block_floor(size);
    let kept = ByteCount(size - floor).as_usize();
    if kept > 0
        && let Some(block) = read(floor).await?
    {
        let (before, after) = block
            .split_at_checked(kept)
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        if after.iter().any(|&byte| byte != 0) {
            file.write_at(padded(before), floor).await?;
        }
    }
    file.sync_data().await
}

/// Overwrites the beginning of a file or creates it, without a sync.
pub(crate) async fn write_unsynced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = File::open(path, OpenMode::Create).await?;
    file.write_at(padded(bytes), 0).await?;
    file.close().await
}

/// Copies bytes into a buffer that is padded with zeros to whole blocks.
pub(crate) fn padded(bytes: &[u8]) -> AlignedBuffer {
    let size = ByteCount(block_ceil(ByteCount::of(bytes).0));
    AlignedBuffer::filled(size.as_usize(), |buffer| {
        buffer.split_at_mut(bytes.len()).0.copy_from_slice(bytes);
        bytes.len()
    })
}
