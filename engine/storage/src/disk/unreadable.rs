//! Reads files that may have unreadable blocks, which count as damage.

use std::io;
use std::path::Path;

use runtime::{File, OpenMode, ReadBuffer, is_unreadable};
use types::size::block_floor;
use types::{BLOCK_SIZE, ByteCount};

use super::layout::{META_NAME, copy_of, root_of};
use crate::mutants::{self, Mutant};

/// Data counts as unreadable once this many reads of it have failed in a row.
const ATTEMPTS_MAX: usize = 3;

/// Reads a file of a log like [`File::read_at`], but the result ends before the first unreadable
/// block. Callers thus find the same damage as in a file that is too short.
pub(crate) async fn read_prefix(file: &File, position: u64, len: usize) -> io::Result<ReadBuffer> {
    let len = readable_len(file, position, len);
    let read = async {
        if len > 0 && !file.bad_blocks().is_empty() {
            Box::pin(read_outer_blocks(file, position, len)).await?;
        }
        file.read_at(start_of(position, len), len).await
    };
    match read.await {
        Err(error) if is_unreadable(&error) && !mutants::is_on(Mutant::ReadErrorNotRepaired) => {
            Box::pin(salvage(file, position, len)).await
        }
        read => read,
    }
}

/// A read of a part of a block may miss its bad sector. The extent of damage must not depend on where
/// a scan begins, or a recovery would meet more of it than it has listed.
async fn read_outer_blocks(file: &File, position: u64, len: usize) -> io::Result<()> {
    for byte in [position, position + ByteCount::from(len).0 - 1] {
        let size = ByteCount(BLOCK_SIZE).as_usize();
        file.read_at(block_floor(byte), size).await?;
    }
    Ok(())
}

/// Shortens a read so that it avoids the blocks that are known to be unreadable.
pub(crate) fn readable_len(file: &File, position: u64, len: usize) -> usize {
    let range = position..position + ByteCount::from(len).0;
    let end = file.bad_blocks().readable_end(range, runtime::coarse_now());
    ByteCount(end - position).as_usize()
}

/// Makes the next reads of a file try its unreadable blocks again, because an error may have passed.
pub(crate) fn retry_bad_blocks(file: &File) {
    if !mutants::is_on(Mutant::PassedErrorBelieved) {
        file.bad_blocks().expire();
    }
}

/// Even an empty read covers a block, unless it is aligned.
fn start_of(position: u64, len: usize) -> u64 {
    if len == 0 { 0 } else { position }
}

/// Finds the first unreadable block by reading one at a time. A bisection would fail more often,
/// and each failure can take a disk seconds.
async fn salvage(file: &File, position: u64, len: usize) -> io::Result<ReadBuffer> {
    let end = position + ByteCount::from(len).0;
    let mut next = position;
    let directory = file.path().parent().ok_or(io::ErrorKind::InvalidInput)?;
    while next < end {
        let writes = file.bad_blocks().writes();
        let block = block_floor(next);
        let began = runtime::now();
        if read_block(directory, file, block).await?.is_none() {
            if file.bad_blocks().writes() == writes {
                let now = runtime::now();
                file.bad_blocks().add(block, now, now.since(began));
            }
            break;
        }
        next = end.min(block + BLOCK_SIZE);
    }
    let len = ByteCount(next - position).as_usize();
    file.read_at(start_of(position, len), len).await
}

/// Runs a read in a log's directory, and returns `None` if the data is unreadable.
///
/// Fails if the disk returns nothing else either, because nothing may be given up in an outage.
pub(crate) async fn unless_unreadable<T>(
    directory: &Path,
    read: impl AsyncFn() -> io::Result<T>,
) -> io::Result<Option<T>> {
    unless_unreadable_in(root_of(directory), read).await
}

/// Like [`unless_unreadable`], for any file of the data directory `root`.
pub(super) async fn unless_unreadable_in<T>(
    root: &Path,
    read: impl AsyncFn() -> io::Result<T>,
) -> io::Result<Option<T>> {
    for _ in 0..ATTEMPTS_MAX {
        match read().await {
            Err(error) if is_unreadable(&error) => Box::pin(check_disk(root)).await?,
            read => return read.map(Some),
        }
    }
    Ok(None)
}

/// Fails if the disk with a data directory can read neither copy of an unrelated file.
pub(crate) async fn check_disk(root: &Path) -> io::Result<()> {
    let path = root.join(META_NAME);
    match read_first_byte(&path).await {
        Err(error) if is_unreadable(&error) || error.kind() == io::ErrorKind::NotFound => {
            read_first_byte(&copy_of(&path)).await.or(Err(error))
        }
        read => read,
    }
}

async fn read_first_byte(path: &Path) -> io::Result<()> {
    let file = File::open(path, OpenMode::ReadOnly).await?;
    file.read_at(0, 1).await.map(drop)
}

/// Reads one block. Returns `None` if its content is lost.
pub(crate) async fn read_block(
    directory: &Path,
    file: &File,
    position: u64,
) -> io::Result<Option<ReadBuffer>> {
    let read = async || {
        file.read_at(position, ByteCount(BLOCK_SIZE).as_usize())
            .await
    };
    unless_unreadable(directory, read).await
}

/// Returns the error for a write that would destroy the unreadable records in a position's block.
pub(crate) fn unreadable_records(position: u64) -> io::Error {
    let block = block_floor(position);
    io::Error::other(format!("the block at byte {block} has unreadable records"))
}

/// Reads a whole file of a log that the log can do without. An unreadable one is returned as empty,
/// which is invalid in every format.
pub(crate) async fn read_dispensable(path: &Path, size_max: ByteCount) -> io::Result<Vec<u8>> {
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let read = async || runtime::read_file(path, size_max).await;
    Ok(unless_unreadable(directory, read)
        .await?
        .unwrap_or_default())
}
