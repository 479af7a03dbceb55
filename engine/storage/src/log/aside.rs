//! Saves a copy of records that are about to be truncated because a replica without them was
//! elected.

use std::path::{Path, PathBuf};

use types::size::block_floor;
use types::{BLOCK_SIZE, ByteCount, Offset};

use super::handle::Log;
use super::read::ReadLimits;
use crate::disk::{fs, read_prefix, segment_name};
use crate::error::{Error, ReadError};
use crate::segment::{FirstBatch, open_at};

/// The maximum size of one file, which is also the amount held in memory.
const FILE_SIZE_MAX: ByteCount = ByteCount::mib(16);

impl Log {
    /// Durably copies the batches from the one that contains `from` on, and returns the directory
    /// with the copies.
    ///
    /// Each truncation gets its own directory, which the broker never reads or deletes. The files
    /// are in segment format, except for raw copies of the damaged remainder of a segment.
    pub async fn set_aside(&self, from: Offset) -> Result<PathBuf, Error> {
        let end = self.core.state.borrow().offsets.end();
        self.set_aside_between(from, end).await
    }

    /// Like [`Log::set_aside`], but stops at `end`, which must not exceed the log end offset.
    pub async fn set_aside_between(&self, from: Offset, end: Offset) -> Result<PathBuf, Error> {
        let start = self.core.state.borrow().offsets.start();
        let directory = self.create_removed_dir().await?;
        let mut next = from.max(start);
        while next < end {
            let limits = ReadLimits {
                size_max: FILE_SIZE_MAX,
                until: end,
                first_batch: FirstBatch::Whole,
            };
            let read = match self.read(next, limits).await {
                Err(ReadError::Corrupt { segment, position }) => {
                    let missing = self
                        .core
                        .state
                        .borrow()
                        .segments
                        .missing(segment)
                        .map(|it| it.next);
                    next = match missing.filter(|&after| after > next) {
                        Some(after) => after,
                        None => self.copy_damaged(segment, position, &directory).await?,
                    };
                    continue;
                }
                read => read?,
            };
            let mut batches = Vec::with_capacity(read.size.as_usize());
            for chunk in read.chunks {
                let bytes = chunk.read().await.map_err(ReadError::Io)?;
                batches.extend_from_slice(&bytes);
            }
            let path = directory.join(segment_name(next));
            fs::write_file_durably(&path, &batches).await?;
            next = read.end.unwrap_or(end);
        }
        Ok(directory)
    }

    /// Creates the directory for the copies, durably.
    pub(crate) async fn create_removed_dir(&self) -> Result<PathBuf, Error> {
        let truncations = self.core.state.borrow().truncations;
        let name = format!("{}.{truncations}", self.core.id.directory_name());
        let directory = self.shared.layout.removed().join(name);
        fs::create_dir_all(&directory).await?;
        for created_in in directory.ancestors().skip(1).take(2) {
            fs::sync_dir(created_in).await?;
        }
        Ok(directory)
    }

    /// Copies the raw bytes of a segment from position `from` on, and returns the segment's end
    /// offset.
    pub(crate) async fn copy_damaged(
        &self,
        segment: Offset,
        from: u64,
        directory: &Path,
    ) -> Result<Offset, Error> {
        self.load().await?;
        let open = open_at(&self.shared, &self.core, segment).await?;
        let length = open.index.end.position;
        let mut position = from;
        while position < length {
            let size = FILE_SIZE_MAX.min(ByteCount(length - position));
            let read = read_prefix(&open.file.file, position, size.as_usize()).await;
            let bytes = read.map_err(ReadError::Io)?;
            let path = directory.join(format!("{}.{position}.damaged", segment_name(segment)));
            if !bytes.is_empty() {
                fs::write_file_durably(&path, &bytes).await?;
            }
            position += ByteCount::of(&bytes).0;
            if bytes.len() < size.as_usize() {
                // The next file starts after the unreadable block.
                position = block_floor(position) + BLOCK_SIZE;
            }
        }
        Ok(open.index.end.offset)
    }
}
