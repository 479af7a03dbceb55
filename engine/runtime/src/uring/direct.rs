//! A file opened for direct I/O through the shard's own ring or disk threads.
//!
//! glommio's `DmaFile` is unsuitable. Opening one reads the queue of device MAJOR:0 in sysfs and
//! panics if that is a partition. Its `pre_allocate` always starts at byte 0, and XFS then needs
//! free space for the whole range.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use types::ByteCount;
use types::size::{block_ceil, block_floor};

use super::buffer::{AlignedBuffer, ReadBuffer};
use super::context;
use super::descriptor::Descriptor;
use super::disk::Disk;
use super::file_system::{self, DirectIo};
use super::sys;
use crate::gather::WriteBuffer;
use crate::short_reads::ReadProgress;

/// An `O_DIRECT` descriptor, or a buffered one if the file system has no direct I/O. Clones share
/// it.
#[derive(Clone)]
pub(super) struct DirectFile(Arc<Descriptor>);

impl DirectFile {
    /// Reopens an open file through `/proc/self/fd`, which works even if it has been renamed or
    /// unlinked. This does not block on the disk, because the inode is already in memory.
    pub(super) fn open(file: &Descriptor, writable: bool, flags: libc::c_int) -> io::Result<Self> {
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let mut options = fs::OpenOptions::new();
        options.read(true).write(writable);
        let (opened, direct_io) = open_direct(&mut options, flags, Path::new(&path))?;
        if direct_io != DirectIo::Usable {
            // `sendfile` would block the shard on pages that are still being read ahead.
            sys::disable_readahead(opened.as_fd())?;
        }
        let pool = Arc::clone(file.pool());
        Ok(Self(Arc::new(Descriptor::new(opened, pool, writable))))
    }

    /// Reads the blocks that cover `len` bytes at `position`, and trims the result to that range.
    pub(super) async fn read_at(&self, position: u64, len: usize) -> io::Result<ReadBuffer> {
        let start = block_floor(position);
        let skip = usize::try_from(position - start).map_err(io::Error::other)?;
        let end = skip
            .checked_add(len)
            .and_then(|end| u64::try_from(end).ok())
            .map(block_ceil)
            .ok_or(io::ErrorKind::InvalidInput)?;
        let size = usize::try_from(end).map_err(io::Error::other)?;
        let mut blocks = AlignedBuffer::from_heap(size);
        let mut progress = ReadProgress::new(start, size);
        loop {
            let read = shard_disk().read(&self.0, blocks, progress.done(), start);
            let (returned, count) = read.await?;
            blocks = returned;
            if let Some(filled) = progress.advance(count, || self.size())? {
                return Ok(ReadBuffer::trimmed(blocks, filled, skip, len));
            }
        }
    }

    /// Appends whole blocks to a buffer, whose end must be block-aligned. It appends fewer than
    /// `len` bytes only at the end of the file.
    pub(super) async fn read_more(
        &self,
        mut buffer: Vec<u8>,
        position: u64,
        len: usize,
    ) -> io::Result<Vec<u8>> {
        let before = buffer.len();
        let mut progress = ReadProgress::new(position, len);
        loop {
            let done = progress.done();
            buffer.truncate(before + done);
            let next = position + ByteCount::from(done).0;
            let read = shard_disk().read_more(&self.0, buffer, next, len - done);
            buffer = read.await?;
            let count = buffer.len() - before - done;
            if progress.advance(count, || self.size())?.is_some() {
                return Ok(buffer);
            }
        }
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// Writes `buffer[from..]` at `position + from`. Returns the buffer and the number of bytes
    /// written.
    pub(super) async fn write(
        &self,
        buffer: WriteBuffer,
        from: usize,
        position: u64,
    ) -> (WriteBuffer, io::Result<usize>) {
        shard_disk().write(&self.0, buffer, from, position).await
    }

    /// Returns the data directory that contains the file, if any.
    pub(super) fn directory(&self) -> Option<&Path> {
        self.0.pool().directory()
    }

    pub(super) async fn sync_data(&self) -> io::Result<()> {
        shard_disk().sync_data(&self.0).await
    }

    /// Allocates space for a range and extends the file to cover it.
    pub(super) async fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        shard_disk().allocate(&self.0, position, len).await
    }

    pub(super) fn into_descriptor(self) -> Arc<Descriptor> {
        self.0
    }

    pub(super) async fn set_len(&self, len: u64) -> io::Result<()> {
        let file = Arc::clone(&self.0);
        context::on_pool(self.0.pool(), move || file.set_len(len)).await
    }
}

/// Opens a file with `O_DIRECT` if its file system has direct I/O for single blocks.
pub(super) fn open_direct(
    options: &mut fs::OpenOptions,
    flags: libc::c_int,
    path: &Path,
) -> io::Result<(fs::File, DirectIo)> {
    let direct_io = match options.custom_flags(flags | libc::O_DIRECT).open(path) {
        Ok(file) => match file_system::direct_io(file.as_fd()) {
            DirectIo::Usable => return Ok((file, DirectIo::Usable)),
            unusable => unusable,
        },
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP)) => {
            DirectIo::Refused
        }
        Err(error) => return Err(error),
    };
    Ok((options.custom_flags(flags).open(path)?, direct_io))
}

pub(super) fn shard_disk() -> Rc<Disk> {
    context::with(|context| Rc::clone(&context.disk))
}
