//! Direct I/O files, each with a buffered descriptor for readers.

use std::cell::{Cell, OnceCell};
use std::fs;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::buffer::ReadBuffer;
use super::descriptor::Descriptor;
use super::direct::{DirectFile, shard_disk};
use super::file_reader::FileReader;
use super::filler::Filler;
use super::{cold_read, context, disk};
use crate::checked::Trusted;
use crate::contract::{OpenMode, Synced};
use crate::descriptors;
use crate::gather::WriteBuffer;

/// A shard-local direct I/O file.
pub(crate) struct File {
    direct: DirectFile,
    /// An `O_DSYNC` descriptor, opened by the first synced write.
    synced: OnceCell<DirectFile>,
    /// A buffered descriptor, opened by the first cached write.
    cached: OnceCell<Arc<Descriptor>>,
    reader: FileReader,
    /// Created by the first read through the page cache.
    filler: OnceCell<Rc<Filler>>,
}

impl File {
    /// Opens the buffered descriptor first and reopens it for direct I/O, which guarantees that
    /// both refer to the same inode.
    pub(crate) async fn open(path: &Path, mode: OpenMode) -> io::Result<Self> {
        let mode = Cell::new(mode);
        let pool = context::with(|context| context.files.pool_of(path));
        descriptors::retry_on_shortage(async || {
            let reader = context::on_pool(&pool, {
                let (path, mode, pool) = (path.to_owned(), mode.get(), Arc::clone(&pool));
                move || FileReader::open(&path, mode, pool)
            })
            .await?;
            if mode.get() == OpenMode::CreateNew {
                // The file exists now, so a retry after the second open fails must not use
                // `O_EXCL`.
                mode.set(OpenMode::Existing);
            }
            let is_writable = mode.get() != OpenMode::ReadOnly;
            let direct = DirectFile::open(reader.file(), is_writable, 0)?;
            Ok(Self::of(direct, reader))
        })
        .await
    }

    fn of(direct: DirectFile, reader: FileReader) -> Self {
        Self {
            direct,
            synced: OnceCell::new(),
            cached: OnceCell::new(),
            reader,
            filler: OnceCell::new(),
        }
    }

    /// Writes the buffer from the block-aligned index `from`. Returns the buffer and the number of
    /// bytes written.
    pub(crate) async fn write(
        &self,
        buffer: WriteBuffer,
        from: usize,
        position: u64,
        synced: Synced,
    ) -> (WriteBuffer, io::Result<usize>) {
        match synced {
            Synced::No => self.direct.write(buffer, from, position).await,
            Synced::Yes => self.write_synced(buffer, from, position).await,
            Synced::Cached => self.write_cached(buffer, from, position).await,
        }
    }

    /// Writes with `O_DSYNC`, which takes one round trip (0.11 ms) instead of a write and a sync
    /// (0.16 ms).
    async fn write_synced(
        &self,
        buffer: WriteBuffer,
        from: usize,
        position: u64,
    ) -> (WriteBuffer, io::Result<usize>) {
        if let Some(synced) = self.synced.get() {
            return synced.write(buffer, from, position).await;
        }
        match DirectFile::open(self.reader.file(), true, libc::O_DSYNC) {
            Ok(opened) => {
                // If another write has already set a descriptor, this one is used once and dropped.
                self.synced.set(opened.clone()).ok();
                opened.write(buffer, from, position).await
            }
            Err(error) => {
                tracing::debug!(%error, "no descriptor for synced writes; syncing after the write");
                let (buffer, written) = self.direct.write(buffer, from, position).await;
                let written = match written {
                    Ok(count) => self.sync_data().await.map(|()| count),
                    Err(error) => Err(error),
                };
                (buffer, written)
            }
        }
    }

    /// Writes to the page cache.
    ///
    /// This is normally only a memory copy, because whole blocks need no read from disk and the
    /// journal limits the amount of dirty data. It runs on the shard's thread, to save the switch to
    /// another. But it can block if the disk hangs, so a shard that must keep running then pays
    /// that cost.
    async fn write_cached(
        &self,
        buffer: WriteBuffer,
        from: usize,
        position: u64,
    ) -> (WriteBuffer, io::Result<usize>) {
        let cached = match self.open_cached().await {
            Ok(cached) => cached,
            Err(error) => return (buffer, Err(error)),
        };
        if shard_disk().is_offloading() {
            return shard_disk().write(cached, buffer, from, position).await;
        }
        let count = disk::write_now(cached, &buffer, from, position);
        (buffer, count)
    }

    async fn open_cached(&self) -> io::Result<&Arc<Descriptor>> {
        if let Some(cached) = self.cached.get() {
            return Ok(cached);
        }
        let file = self.reader.file();
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let open = async || fs::OpenOptions::new().write(true).open(&path);
        // Boxed, so that no write copies this large future.
        let opened = Box::pin(descriptors::retry_on_shortage(open)).await?;
        let opened = Descriptor::new(opened, Arc::clone(file.pool()), true);
        Ok(self.cached.get_or_init(|| Arc::new(opened)))
    }

    pub(crate) async fn read_at(&self, position: u64, len: usize) -> io::Result<ReadBuffer> {
        self.direct.read_at(position, len).await
    }

    pub(crate) async fn read_cold(&self, position: u64, len: usize) -> io::Result<Bytes> {
        cold_read::read(&self.direct, position, len).await
    }

    pub(crate) async fn cache(&self, range: Range<u64>) -> io::Result<bool> {
        self.filler().cache(&self.reader, range).await
    }

    pub(crate) fn read_ahead(&self, range: Range<u64>) {
        self.filler().read_ahead(&self.reader, range);
    }

    fn filler(&self) -> &Rc<Filler> {
        self.filler.get_or_init(Rc::default)
    }

    pub(crate) fn trusted(&self) -> &Trusted {
        self.reader.trusted()
    }

    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        self.direct.sync_data().await
    }

    pub(crate) async fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        self.direct.allocate(position, len).await
    }

    pub(crate) fn is_sparse(&self) -> io::Result<bool> {
        let metadata = self.reader.file().metadata()?;
        // The unit of `st_blocks` is the same on every file system.
        Ok(metadata.blocks().saturating_mul(512) < metadata.len())
    }

    pub(crate) fn duplicate(&self) -> Self {
        Self::of(self.direct.clone(), self.reader.clone())
    }

    pub(crate) async fn set_len(&self, len: u64) -> io::Result<()> {
        self.reader.forbid_read_ahead().await;
        self.direct.set_len(len).await
    }

    /// Returns the size using fstat(2). glommio looks it up by path, which fails after a rename.
    #[expect(
        clippy::unused_async,
        reason = "the backend interface makes this method async"
    )]
    pub(crate) async fn size(&self) -> io::Result<u64> {
        Ok(self.reader.file().metadata()?.len())
    }

    /// Returns the size, or `None` if the file has been unlinked.
    pub(crate) fn linked_size(&self) -> io::Result<Option<u64>> {
        let metadata = self.reader.file().metadata()?;
        Ok((metadata.nlink() > 0).then_some(metadata.len()))
    }

    /// Returns whether a reader exists besides the file's own.
    pub(crate) fn has_readers(&self) -> bool {
        self.reader.is_shared()
    }

    pub(crate) fn reader(&self) -> FileReader {
        self.reader.clone()
    }

    /// Closes the descriptors for writing, except those that an abandoned operation still uses.
    /// Readers keep the buffered one open.
    pub(crate) async fn close(self) -> io::Result<()> {
        let all = [
            Some(self.direct.into_descriptor()),
            self.synced.into_inner().map(DirectFile::into_descriptor),
            self.cached.into_inner(),
        ];
        let close = move || {
            let unused = all.into_iter().flatten().filter_map(Arc::into_inner);
            unused.for_each(Descriptor::close);
        };
        context::on_pool(self.reader.file().pool(), close).await;
        Ok(())
    }
}
