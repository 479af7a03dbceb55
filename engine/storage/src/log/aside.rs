//! Saves a copy of records that are about to be truncated because a replica without them was
//! elected.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use record::BatchHeader;
use types::size::block_floor;
use types::{BLOCK_SIZE, ByteCount, Offset};

use super::handle::Log;
use super::read::ReadLimits;
use crate::disk::{fs, read_prefix, segment_name};
use crate::error::{Error, ReadError};
use crate::segment::{FirstBatch, open_at};

/// The maximum size of one file, which is also the amount held in memory.
const FILE_SIZE_MAX: ByteCount = ByteCount::mib(16);

/// The space that an optional copy leaves free, or a fifth of the disk if that is less.
const SPARE_SIZE: ByteCount = ByteCount::mib(8192);

/// A capped copy keeps `removed/` below the disk's capacity divided by this.
const CAP_DIVISOR: u64 = 20;

/// The interval at which a backup checks whether that of another shard has ended.
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// The limits of an optional copy.
#[derive(Clone, Copy)]
enum Room {
    Spare,
    SpareAndCap,
}

/// Admits one optional backup in a data directory. Backups bypass the disk budget, so those of all
/// shards together would saturate the disk. They would also count on the same free space.
struct BackupLock<'a>(&'a AtomicBool);

impl<'a> BackupLock<'a> {
    async fn acquire(flag: &'a AtomicBool) -> Self {
        while flag.swap(true, Ordering::SeqCst) {
            runtime::sleep(LOCK_INTERVAL).await;
        }
        Self(flag)
    }
}

impl Drop for BackupLock<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

fn leaves_spare(size: u64, free: ByteCount, disk_size: ByteCount) -> bool {
    free.0.saturating_sub(size) >= SPARE_SIZE.0.min(disk_size.0 / 5)
}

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
        let directory = self.create_removed_dir().await?;
        self.copy_between(from, end, &directory, &|_| ()).await?;
        Ok(directory)
    }

    /// Sets aside one of several ascending ranges, and advances `saved_to`. Returns `None` if an
    /// earlier call has covered the range, because damage made it copy the rest of a segment.
    pub async fn set_aside_next(
        &self,
        offsets: Range<Offset>,
        saved_to: &mut Offset,
    ) -> Result<Option<PathBuf>, Error> {
        let from = offsets.start.max(*saved_to);
        if from >= offsets.end {
            return Ok(None);
        }
        let directory = self.create_removed_dir().await?;
        *saved_to = self
            .copy_between(from, offsets.end, &directory, &|_| ())
            .await?;
        Ok(Some(directory))
    }

    /// Returns the offset at which the copy ends, which may be after `end`.
    async fn copy_between(
        &self,
        from: Offset,
        end: Offset,
        directory: &Path,
        on_progress: &dyn Fn(Offset),
    ) -> Result<Offset, Error> {
        let start = self.core.state.borrow().offsets.start();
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
                        None => self.copy_damaged(segment, position, directory).await?,
                    };
                    on_progress(next);
                    continue;
                }
                read => read?,
            };
            let mut batches = Vec::with_capacity(read.size.as_usize());
            for chunk in read.chunks {
                let bytes = chunk.read().await.map_err(ReadError::Io)?;
                batches.extend_from_slice(&bytes);
            }
            // `next` may be inside the first batch, which must not begin below its segment.
            let base = BatchHeader::read(&batches).map_or(next, |it| it.base_offset().min(next));
            write_copy(directory, &segment_name(base), &batches).await?;
            self.record_copy(&batches);
            next = read.end.unwrap_or(end);
            on_progress(next);
        }
        Ok(next)
    }

    /// Like [`Log::set_aside`], unless that would leave too little of the disk free. `on_progress`
    /// gets the offsets from which a cancelled call can be resumed. It first gets `from`, once no
    /// other backup is running in the data directory.
    ///
    /// The caller discards the log even if the copy is incomplete, so this continues after a segment
    /// with an unreadable inode, and after records that are deleted meanwhile.
    pub async fn set_aside_if_room(
        &self,
        from: Offset,
        on_progress: &dyn Fn(Offset),
    ) -> Result<Option<PathBuf>, Error> {
        Box::pin(self.set_aside_leaving(Room::Spare, from, on_progress)).await
    }

    /// Like [`Log::set_aside_if_room`], but also keeps `removed/` below a twentieth of the disk.
    ///
    /// A discarded log counts as free space until it is fetched again. The free space alone would
    /// therefore admit a copy of every log, and their refill would then fill the disk.
    pub async fn set_aside_capped(
        &self,
        from: Offset,
        on_progress: &dyn Fn(Offset),
    ) -> Result<Option<PathBuf>, Error> {
        Box::pin(self.set_aside_leaving(Room::SpareAndCap, from, on_progress)).await
    }

    async fn set_aside_leaving(
        &self,
        room: Room,
        from: Offset,
        on_progress: &dyn Fn(Offset),
    ) -> Result<Option<PathBuf>, Error> {
        let layout = &self.shared.layout;
        let _lock = BackupLock::acquire(layout.backup_flag()).await;
        on_progress(from);
        let end = self.positions().end;
        let all = self.size_on_disk_from(Offset::ZERO).await?;
        let saved = all.saturating_sub(self.size_on_disk_from(from).await?);
        let size = self.size().await?.0.saturating_sub(saved);
        let space = runtime::disk_space(layout.path()).await;
        let space = space.map_err(ReadError::Io)?;
        let exceeds_cap = match room {
            Room::Spare => false,
            Room::SpareAndCap => {
                let kept = Box::pin(layout.removed_size().estimate(layout.removed())).await;
                kept + size >= space.total.0 / CAP_DIVISOR
            }
        };
        if exceeds_cap || !leaves_spare(size, space.free, space.total) {
            return Ok(None);
        }
        let directory = self.create_removed_dir().await?;
        let mut next = from;
        while next < end {
            next = match self.copy_between(next, end, &directory, on_progress).await {
                Err(Error::Read(ReadError::Corrupt { segment, .. })) => {
                    tracing::warn!(log = %self.core.id, %segment, "a backup lacks a segment that cannot be opened");
                    self.end_of_file_with(segment.max(next)).unwrap_or(end)
                }
                Err(Error::Read(ReadError::OutOfRange { start, .. })) if start > next => start,
                copied => copied?,
            };
        }
        Ok(Some(directory))
    }

    fn record_copy(&self, bytes: &[u8]) {
        let removed = self.shared.layout.removed_size();
        let size = ByteCount::of(bytes);
        removed.record_copy(size);
        (self.shared).count(|counters| counters.other_written_bytes += size.0);
    }

    /// Returns the offset at which the segment file with `offset` ends, unless no file has it yet.
    fn end_of_file_with(&self, offset: Offset) -> Option<Offset> {
        let state = self.core.state.borrow();
        let bases = state.segments.closed().keys().copied();
        let mut ends = bases.chain([state.written_at.segment, state.offsets.written()]);
        ends.find(|&it| it > offset)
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
            let name = format!("{}.{position}.damaged", segment_name(segment));
            if !bytes.is_empty() {
                write_copy(directory, &name, &bytes).await?;
                self.record_copy(&bytes);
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

/// Writes a file without losing an earlier copy of other records that has the same name. The new one
/// then goes into a folder that is named after its checksum, so that retries add no files.
async fn write_copy(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), Error> {
    let path = directory.join(name);
    let earlier = fs::read_if_there(&path, FILE_SIZE_MAX.max(ByteCount::of(bytes))).await;
    match earlier.map(Option::unwrap_or_default) {
        Ok(earlier) if bytes.starts_with(&earlier) => fs::write_file_durably(&path, bytes).await,
        // An interrupted attempt may not have synced it.
        Ok(earlier) if earlier.starts_with(bytes) => fs::write_file_durably(&path, &earlier).await,
        Ok(_) | Err(_) => {
            let folder = directory.join(format!("{:08x}", crc32c::crc32c(bytes)));
            fs::create_dir_all(&folder).await?;
            fs::sync_dir(directory).await?;
            fs::write_file_durably(&folder.join(name), bytes).await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_leaves_a_fifth_of_the_disk_free() {
        assert!(leaves_spare(300, ByteCount(500), ByteCount(1_000)));
        assert!(!leaves_spare(301, ByteCount(500), ByteCount(1_000)));
    }
}
