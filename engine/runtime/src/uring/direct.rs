//! A file opened for direct I/O through the shard's own ring.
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

use types::size::{block_ceil, block_floor};

use super::buffer::{AlignedBuffer, ReadBuffer};
use super::descriptor::Descriptor;
use super::disk::DiskRing;
use super::{context, sys};
use crate::gather::WriteBuffer;

/// An `O_DIRECT` descriptor. Clones share it.
#[derive(Clone)]
pub(super) struct DirectFile(Arc<Descriptor>);

impl DirectFile {
    /// Reopens an open file through `/proc/self/fd`, which works even if it has been renamed or
    /// unlinked. This does not block on the disk, because the inode is already in memory.
    pub(super) fn open(file: &Descriptor, writable: bool, flags: libc::c_int) -> io::Result<Self> {
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        // Before Linux 6.6, tmpfs rejects `O_DIRECT`. The flag makes no difference there, because
        // tmpfs has no disk.
        let direct = if sys::is_on_tmpfs(file.as_fd())? {
            0
        } else {
            libc::O_DIRECT
        };
        let mut options = fs::OpenOptions::new();
        options.read(true).write(writable);
        let opened = options.custom_flags(flags | direct).open(path)?;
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
        let buffer = AlignedBuffer::from_heap(size);
        let (blocks, filled) = disk_ring().read(&self.0, buffer, start).await?;
        Ok(ReadBuffer::trimmed(blocks, filled, skip, len))
    }

    /// Writes `buffer[from..]` at `position + from`. Returns the buffer and the number of bytes
    /// written.
    pub(super) async fn write(
        &self,
        buffer: WriteBuffer,
        from: usize,
        position: u64,
    ) -> (WriteBuffer, io::Result<usize>) {
        disk_ring().write(&self.0, buffer, from, position).await
    }

    /// Returns the data directory that contains the file, if any.
    pub(super) fn directory(&self) -> Option<&Path> {
        self.0.pool().directory()
    }

    pub(super) async fn sync_data(&self) -> io::Result<()> {
        disk_ring().sync_data(&self.0).await
    }

    /// Allocates space for a range and extends the file to cover it.
    pub(super) async fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        disk_ring().allocate(&self.0, position, len).await
    }

    pub(super) fn into_descriptor(self) -> Arc<Descriptor> {
        self.0
    }

    pub(super) async fn set_len(&self, len: u64) -> io::Result<()> {
        let file = Arc::clone(&self.0);
        context::on_pool(self.0.pool(), move || file.set_len(len)).await
    }
}

pub(super) fn disk_ring() -> Rc<DiskRing> {
    context::with(|context| Rc::clone(&context.disk))
}
