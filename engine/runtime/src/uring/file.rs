//! Direct I/O files, each with a buffered descriptor for readers.

use std::cell::{Cell, OnceCell, RefCell};
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use types::ByteCount;

use super::buffer::ReadBuffer;
use super::descriptor::Descriptor;
use super::direct::{DirectFile, shard_disk};
use super::disk;
use super::file_threads::{LongJob, Pool};
use super::filling::Filling;
use super::residency::ReadHistory;
use super::{cold_read, context, read_ahead, residency, sys};
use crate::checked::Trusted;
use crate::cipher::unaligned_buffer;
use crate::contract::{OpenMode, Synced};
use crate::descriptors;
use crate::gather::WriteBuffer;

/// The mode of a new file: read and write for the owner, and read for the group.
pub(super) const CREATE_PERMISSIONS: u32 = 0o640;

/// The number of bytes read into the page cache at a time.
const FILL_SIZE: u64 = 128 * 1024;

thread_local! {
    /// A scratch buffer for reads whose only purpose is to populate the page cache.
    static FILL_BUFFER: RefCell<BytesMut> = RefCell::default();
}

/// A shard-local direct I/O file.
pub(crate) struct File {
    direct: DirectFile,
    /// An `O_DSYNC` descriptor, opened by the first synced write.
    synced: OnceCell<DirectFile>,
    /// A buffered descriptor, opened by the first cached write.
    cached: OnceCell<Arc<Descriptor>>,
    reader: FileReader,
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
            Ok(Self {
                direct: DirectFile::open(reader.file(), is_writable, 0)?,
                synced: OnceCell::new(),
                cached: OnceCell::new(),
                reader,
            })
        })
        .await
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
        let opened = descriptors::retry_on_shortage(open).await?;
        let opened = Descriptor::new(opened, Arc::clone(file.pool()), true);
        Ok(self.cached.get_or_init(|| Arc::new(opened)))
    }

    pub(crate) async fn read_at(&self, position: u64, len: usize) -> io::Result<ReadBuffer> {
        self.direct.read_at(position, len).await
    }

    pub(crate) async fn read_cold(&self, position: u64, len: usize) -> io::Result<Bytes> {
        cold_read::read(&self.direct, position, len).await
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
        Arc::strong_count(&self.reader.0) > 1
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

/// A buffered, read-only descriptor, shared by everything that reads or sends from the file.
#[derive(Clone)]
pub(crate) struct FileReader(Arc<Readable>);

struct Readable {
    file: Descriptor,
    history: ReadHistory,
    filling: Filling,
    trusted: Trusted,
    /// The position below which the file will not be written before its length is set.
    read_ahead_end: AtomicU64,
    /// Held by the helper thread that reads ahead. No shard ever locks it.
    reading_ahead: Mutex<()>,
}

/// The exclusive right to read parts of a file into the page cache. A helper thread shares it,
/// because its read goes on when the caller gives up.
pub(super) struct FillGuard(FileReader);

impl Drop for FillGuard {
    fn drop(&mut self) {
        self.0.0.filling.end();
    }
}

impl FillGuard {
    /// Reads [`read_ahead::EXTENT_SIZE`] bytes into the page cache on a helper thread, if that is
    /// possible now. Returns whether it did.
    pub(super) async fn try_read_ahead(self: &Arc<Self>, position: u64) -> bool {
        let pool = self.0.file().pool();
        let is_allowed =
            self.0.may_read_ahead(position) && context::with(|context| context.cold.is_quiet());
        let Some(job) = is_allowed.then(|| LongJob::try_begin(pool)).flatten() else {
            return false;
        };
        let guard = Arc::clone(self);
        let read = move || {
            let _job = job;
            guard.read_ahead(position)
        };
        // An error may lie beyond the wanted range. If it does not, the next read reports it.
        let read = context::on_pool(pool, read).await;
        read.inspect_err(|error| tracing::debug!(%error, "cannot read ahead"))
            .is_ok()
    }

    /// Reads a range into the page cache on a helper thread.
    pub(super) async fn fill(self: &Arc<Self>, position: u64, length: u64) -> io::Result<()> {
        let pool = self.0.file().pool();
        let limits = context::with(|context| context.cold.of(pool.directory()));
        let end = position + length;
        let mut next = position;
        while next < end {
            let size = FILL_SIZE.min(end - next);
            self.0.0.filling.cover(next, size);
            // These reads share the in-flight limit with direct reads.
            let permit = limits.in_flight.acquire(1).await;
            let guard = Arc::clone(self);
            context::on_pool(pool, move || guard.0.fill_now(next, size)).await?;
            drop(permit);
            next += size;
        }
        Ok(())
    }

    fn read_ahead(&self, position: u64) -> io::Result<()> {
        let readable = &*self.0.0;
        let _running = readable.reading_ahead.lock();
        if !self.0.may_read_ahead(position) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        readable.filling.cover(position, read_ahead::EXTENT_SIZE);
        self.0.withdraw_trust(position, read_ahead::EXTENT_SIZE);
        let cached = read_ahead::cache_extent(&readable.file, position, |reached| {
            readable.filling.advance(reached);
        });
        if cached
            .as_ref()
            .is_err_and(|it| it.kind() != io::ErrorKind::Unsupported)
        {
            // The kernel may read beyond a barrier that is incomplete.
            readable.trusted.withdraw(position..u64::MAX);
        }
        cached
    }
}

impl FileReader {
    fn open(path: &Path, mode: OpenMode, pool: Arc<Pool>) -> io::Result<Self> {
        // The descriptor is read-only in every mode. Dirty pages written through it would be
        // inconsistent with direct writes.
        let create = match mode {
            OpenMode::Existing | OpenMode::ReadOnly => 0,
            OpenMode::Create => libc::O_CREAT,
            OpenMode::CreateNew => libc::O_CREAT | libc::O_EXCL,
        };
        // A lookup may have to read the directory or the inode.
        let _pending = (create == 0).then(|| pool.begin_read());
        let file = fs::OpenOptions::new()
            .read(true)
            .custom_flags(create)
            .mode(CREATE_PERMISSIONS)
            .open(path)?;
        Ok(Self(Arc::new(Readable {
            file: Descriptor::new(file, pool, false),
            history: ReadHistory::new(),
            filling: Filling::new(),
            trusted: Trusted::default(),
            read_ahead_end: AtomicU64::new(0),
            reading_ahead: Mutex::new(()),
        })))
    }

    /// Reads through the page cache, on a helper thread unless the range is resident and trusted.
    /// A page whose read has failed counts as resident, but would be read from the disk again.
    pub(crate) async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let length = u64::try_from(len).map_err(io::Error::other)?;
        if self.is_cached(position, length)
            && self.trusted().end_from(position) >= position + length
        {
            return self.read_now(position, len);
        }
        let reader = self.clone();
        let read = move || {
            sys::disable_readahead(reader.file().as_fd())?;
            if !reader.is_cached(position, length) {
                reader.withdraw_trust(position, length);
            }
            let _pending = reader.file().pool().begin_read();
            reader.read_now(position, len)
        };
        context::on_pool(self.file().pool(), read).await
    }

    /// Reads a range into the page cache if it is hot. Returns whether it is there now.
    pub(crate) async fn cache_if_hot(&self, position: u64, length: u64) -> io::Result<bool> {
        let is_cached = self.is_cached(position, length);
        let is_hot = !is_cached && self.record_read(position, length) && residency::is_known();
        let filling = is_hot.then(|| self.begin_filling(position)).flatten();
        let is_long_run = context::with(|context| {
            let mut runs = context.cold.runs.borrow_mut();
            let run = runs.reach(self.id(), position);
            filling.is_some() && run.take()
        });
        let Some(filling) = filling else {
            return Ok(is_cached);
        };
        if is_long_run && filling.try_read_ahead(position).await {
            // Only misses are counted, so the region in which an extent ends would never get hot.
            let rest = read_ahead::EXTENT_SIZE.saturating_sub(length);
            self.record_read(position + length, rest);
        } else {
            filling.fill(position, length).await?;
        }
        drop(filling);
        // The start of a fill may be evicted before its end is read.
        Ok(self.is_cached(position, length))
    }

    pub(crate) fn trusted(&self) -> &Trusted {
        &self.0.trusted
    }

    /// Withdraws the trust in everything that a buffered read of a range may take from the disk.
    fn withdraw_trust(&self, position: u64, length: u64) {
        let page_size = sys::page_size();
        // A neighbor stays trusted if the page that it shares is not read again.
        let is_resident = |at| residency::is_resident(self.file(), at, 1);
        let mut range = position..position + length;
        if !is_resident(range.start) {
            range.start -= range.start % page_size;
        }
        if !is_resident(range.end) {
            range.end = range.end.next_multiple_of(page_size);
        }
        self.0.trusted.withdraw(range);
    }

    pub(super) fn read_now(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let mut buffer = unaligned_buffer(len);
        residency::read(self.file(), position, len, &mut buffer)?;
        Ok(buffer.freeze())
    }

    pub(crate) fn allow_read_ahead(&self, end: u64) {
        self.0.read_ahead_end.fetch_max(end, Ordering::Release);
    }

    fn may_read_ahead(&self, position: u64) -> bool {
        position + read_ahead::EXTENT_SIZE <= self.0.read_ahead_end.load(Ordering::Acquire)
    }

    /// Waits until no read-ahead is running, and lets none start.
    async fn forbid_read_ahead(&self) {
        if self.0.read_ahead_end.swap(0, Ordering::AcqRel) > 0 {
            let reader = self.clone();
            let wait = move || drop(reader.0.reading_ahead.lock());
            context::on_pool(self.file().pool(), wait).await;
        }
    }

    /// Returns whether a range can be read without waiting for the disk.
    pub(crate) fn is_cached(&self, position: u64, length: u64) -> bool {
        // In the other order, the pages of a fill that starts in between would count.
        residency::is_resident(self.file(), position, length) && !self.is_filling(position, length)
    }

    pub(super) fn file(&self) -> &Descriptor {
        &self.0.file
    }

    /// Records a read of a range that missed the page cache, and returns whether the range is hot.
    pub(super) fn record_read(&self, position: u64, length: u64) -> bool {
        self.0.history.record(position, length)
    }

    /// Returns whether a range may have pages that are in the page cache but still being read from
    /// disk.
    pub(super) fn is_filling(&self, position: u64, length: u64) -> bool {
        self.0.filling.overlaps(position, length, sys::page_size())
    }

    /// Starts a page cache fill at `position`. Returns `None` if another fill is running.
    pub(super) fn begin_filling(&self, position: u64) -> Option<Arc<FillGuard>> {
        let has_begun = self.0.filling.try_begin(position, FILL_SIZE);
        has_begun.then(|| Arc::new(FillGuard(self.clone())))
    }

    fn fill_now(&self, position: u64, length: u64) -> io::Result<()> {
        // Disable readahead, so that the kernel does not cache blocks beyond the written end.
        sys::disable_readahead(self.file().as_fd())?;
        self.withdraw_trust(position, length);
        let _pending = self.file().pool().begin_read();
        let len = ByteCount(length).as_usize();
        FILL_BUFFER.with_borrow_mut(|buffer| residency::read(self.file(), position, len, buffer))
    }

    /// Returns a number that identifies the descriptor while it is open.
    pub(super) fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Returns whether both readers share a descriptor.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
