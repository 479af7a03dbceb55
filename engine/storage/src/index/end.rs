//! The last entry of an index file.

use std::io;
use std::path::Path;

use runtime::{File, OpenMode};
use types::size::block_floor;
use types::{BLOCK_SIZE, ByteCount, LeaderEpoch, Offset};

use super::entry::{Boundary, ENTRY_SIZE, Entry, IndexKey};
use crate::disk::{fs, index_name};

/// Reads the last entry of a segment's index. Returns `None` if there is no valid one.
pub(crate) async fn last_entry(directory: &Path, segment: Offset) -> Option<Entry> {
    let path = directory.join(index_name(segment));
    let file = File::open(&path, OpenMode::ReadOnly).await.ok()?;
    let header = file.read_at(0, ENTRY_SIZE).await.ok()?;
    let last_block = block_floor(file.size().await.ok()?.checked_sub(1)?);
    let position = last_block.max(ByteCount::from(ENTRY_SIZE).0);
    let entries = file.read_at(position, ByteCount(BLOCK_SIZE).as_usize());
    let bytes = [&header[..], &entries.await.ok()?[..]].concat();
    file.close().await.ok()?;
    IndexKey::of_file(segment, &header)?.read(&bytes)?.pop()
}

/// Durably removes the entry that marks the end of a segment, if it contradicts the batch that is about to be
/// written there. A crash may undo a roll after its segment was closed.
pub(crate) async fn remove_undone_end(
    directory: &Path,
    segment: Offset,
    batch: Boundary,
    epoch: LeaderEpoch,
) -> io::Result<()> {
    let is_undone =
        |it: Entry| it.position == batch.position && (it.offset, it.epoch) != (batch.offset, epoch);
    if !last_entry(directory, segment).await.is_some_and(is_undone) {
        return Ok(());
    }
    let path = directory.join(index_name(segment));
    if let Err(error) = truncate_at(&path, segment, batch.position).await {
        // The entry would make an intact batch look damaged, whereas a missing index is rebuilt.
        tracing::warn!(path = %path.display(), %error, "removing an index that cannot be shortened");
        fs::remove_if_there(&path).await?;
        fs::sync_if_there(directory).await?;
    }
    Ok(())
}

async fn truncate_at(path: &Path, segment: Offset, position: u64) -> io::Result<()> {
    let file = File::open(path, OpenMode::Existing).await?;
    let bytes = file
        .read_at(0, ByteCount(file.size().await?).as_usize())
        .await?;
    let entries = IndexKey::of_file(segment, &bytes).and_then(|key| key.read(&bytes));
    let kept = (entries.unwrap_or_default()).partition_point(|it| it.position < position);
    fs::truncate_file(&file, ByteCount::from((kept + 1) * ENTRY_SIZE).0).await?;
    file.close().await
}
