//! Direct-I/O files, each with a buffered descriptor for readers.

use std::cell::{Cell, OnceCell, RefCell};
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use types::ByteCount;

use super::buffer::{AlignedBuffer, ReadBuffer};
use super::direct::DirectFile;
use super::past_reads::PastReads;
use super::{context, residency, sys, task};
use crate::contract::{OpenMode, Queue, Synced};
use crate::descriptors;

/// The permissions of a created file: the owner reads and writes, the group reads.
const CREATE_PERMISSIONS: u32 = 0o640;

/// How much is brought into the page cache at a time.
const FILL_SIZE: u64 = 128 * 1024;

/// No file is this large.
const NOWHERE: u64 = u64::MAX;

thread_local! {
    /// Where the helper threads read to: nobody looks at it.
    static FILL_BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// A direct-I/O file of one shard.
pub(crate) struct File {
    direct: DirectFile,
    /// The same file opened with O_DSYNC, at the first synced write.
    synced: OnceCell<DirectFile>,
    /// The same file opened for buffered writes, at the first of them.
    cached: OnceCell<fs::File>,
    reader: FileReader,
}

impl File {
    /// Opens the buffered descriptor first and the direct one through it, so that both are the same
    /// file.
    pub(crate) async fn open(path: &Path, mode: OpenMode) -> io::Result<Self> {
        let mode = Cell::new(mode);
        descriptors::opening(async || {
            let reader = task::offload({
                let (path, mode) = (path.to_owned(), mode.get());
                move || FileReader::open(&path, mode)
            })
            .await?;
            if mode.get() == OpenMode::CreateNew {
                // It is new, also if the second step has to wait.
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

    /// Writes a buffer from one of its blocks on; returns it, and how much was written.
    pub(crate) async fn write(
        &self,
        buffer: AlignedBuffer,
        from: usize,
        position: u64,
        synced: Synced,
    ) -> (AlignedBuffer, io::Result<usize>) {
        match synced {
            Synced::No => self.direct.write(buffer, from, position).await,
            Synced::Yes => self.write_synced(buffer, from, position).await,
            Synced::Cached => {
                let (_, rest) = buffer.as_slice().split_at(from);
                let position = position + ByteCount::from(from).0;
                let count = self.write_cached(rest, position).await;
                (buffer, count)
            }
        }
    }

    /// Writes through a descriptor with O_DSYNC: one round trip instead of a write and a sync (0.11 ms
    /// against 0.16).
    async fn write_synced(
        &self,
        buffer: AlignedBuffer,
        from: usize,
        position: u64,
    ) -> (AlignedBuffer, io::Result<usize>) {
        if let Some(synced) = self.synced.get() {
            return synced.write(buffer, from, position).await;
        }
        match DirectFile::open(self.reader.file(), true, libc::O_DSYNC) {
            Ok(opened) => {
                // Two first writes at a time: the later descriptor serves one write and is dropped.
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

    /// Writes through the page cache.
    ///
    /// Whole blocks need none of what is on disk, and the journal keeps what waits there small, so that
    /// this is a copy. io_uring would hand it to a kernel thread.
    async fn write_cached(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        let cached = if let Some(cached) = self.cached.get() {
            cached
        } else {
            let path = format!("/proc/self/fd/{}", self.reader.file().as_raw_fd());
            let open = async || fs::OpenOptions::new().write(true).open(&path);
            let opened = descriptors::opening(open).await?;
            self.cached.get_or_init(|| opened)
        };
        cached.write_at(bytes, position)
    }

    /// Reads past the page cache.
    pub(crate) async fn read_at(&self, position: u64, len: usize) -> io::Result<ReadBuffer> {
        self.direct.read_at(position, len).await
    }

    /// Makes completed writes and the size durable.
    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        self.direct.sync_data().await
    }

    /// Reserves space for a range.
    pub(crate) async fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        self.direct.allocate(position, len).await
    }

    /// Sets the size, in a task of its own: glommio does it on a helper thread by descriptor number,
    /// which must not be another file's by then, even if the caller stops waiting.
    pub(crate) async fn set_len(&self, len: u64) -> io::Result<()> {
        let direct = self.direct.clone();
        let (done, result) = crate::oneshot::oneshot();
        task::spawn(Queue::Latency, async move {
            let truncated = direct.set_len(len).await;
            // Nobody waits any more: the size is set all the same.
            done.send(truncated).ok();
        })
        .detach();
        result.await.map_err(io::Error::other)?
    }

    /// Returns the size, by fstat: glommio asks by name, which fails once the file is renamed.
    #[expect(
        clippy::unused_async,
        reason = "the contract of both arms; the simulator waits here"
    )]
    pub(crate) async fn size(&self) -> io::Result<u64> {
        Ok(self.reader.file().metadata()?.len())
    }

    /// Returns the size, or `None` if the file has no name any more.
    pub(crate) fn linked_size(&self) -> io::Result<Option<u64>> {
        let metadata = self.reader.file().metadata()?;
        Ok((metadata.nlink() > 0).then_some(metadata.len()))
    }

    /// Returns whether somebody else has a reader.
    pub(crate) fn has_readers(&self) -> bool {
        Arc::strong_count(&self.reader.0) > 1
    }

    /// Returns a shareable reader.
    pub(crate) fn reader(&self) -> FileReader {
        self.reader.clone()
    }

    /// Closes the direct descriptors; readers keep theirs.
    pub(crate) async fn close(self) -> io::Result<()> {
        let Self { direct, synced, .. } = self;
        let synced = match synced.into_inner() {
            Some(synced) => synced.close().await,
            None => Ok(()),
        };
        // A size change that nobody waits for may still hold it, and closes it then.
        direct.close().await?;
        synced
    }
}

/// A buffered, read-only descriptor, shared by all who read or send from the file.
#[derive(Clone)]
pub(crate) struct FileReader(Arc<Readable>);

struct Readable {
    file: fs::File,
    past_reads: PastReads,
    /// The position that is on its way into the page cache, or [`NOWHERE`].
    filling_at: AtomicU64,
}

/// The one who brings parts of a file into the page cache.
pub(super) struct Filling<'a>(&'a FileReader);

impl Drop for Filling<'_> {
    fn drop(&mut self) {
        self.0.0.filling_at.store(NOWHERE, Ordering::Release);
    }
}

impl Filling<'_> {
    /// Reads a range into the page cache, off the shard's thread.
    pub(super) async fn fill(&self, position: u64, length: u64) -> io::Result<()> {
        let end = position + length;
        let mut next = position;
        while next < end {
            let size = FILL_SIZE.min(end - next);
            self.0.0.filling_at.store(next, Ordering::Release);
            // The disk has few reads at a time, as those that go past the page cache.
            let turn = context::with(|context| context.cold.under_way.acquire(1)).await;
            let reader = self.0.clone();
            task::offload(move || reader.fill_now(next, size)).await?;
            drop(turn);
            next += size;
        }
        Ok(())
    }
}

impl FileReader {
    fn open(path: &Path, mode: OpenMode) -> io::Result<Self> {
        // Read-only in every mode: readers must never dirty the page cache, or they would no longer
        // agree with direct writes.
        let create = match mode {
            OpenMode::Existing | OpenMode::ReadOnly => 0,
            OpenMode::Create => libc::O_CREAT,
            OpenMode::CreateNew => libc::O_CREAT | libc::O_EXCL,
        };
        let file = fs::OpenOptions::new()
            .read(true)
            .custom_flags(create)
            .mode(CREATE_PERMISSIONS)
            .open(path)?;
        Ok(Self(Arc::new(Readable {
            file,
            past_reads: PastReads::new(),
            filling_at: AtomicU64::new(NOWHERE),
        })))
    }

    /// Reads through the page cache; off the shard's thread if the disk is needed.
    pub(crate) async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let length = u64::try_from(len).map_err(io::Error::other)?;
        if residency::is_resident(self.file(), position, length) {
            return self.read_now(position, len);
        }
        let reader = self.clone();
        task::offload(move || reader.read_now(position, len)).await
    }

    fn read_now(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let mut buffer = BytesMut::zeroed(len);
        let filled = residency::read(self.file(), position, &mut buffer)?;
        buffer.truncate(filled);
        Ok(buffer.freeze())
    }

    /// Returns the descriptor.
    pub(super) fn file(&self) -> &fs::File {
        &self.0.file
    }

    /// Notes that a range is read and is not in the page cache, and returns whether it is read often.
    pub(super) fn note_read(&self, position: u64, length: u64) -> bool {
        self.0.past_reads.note(position, length)
    }

    /// Returns whether a range may have pages in the page cache whose bytes are still under way.
    pub(super) fn is_filling(&self, position: u64, length: u64) -> bool {
        let at = self.0.filling_at.load(Ordering::Acquire);
        at != NOWHERE && at < position + length && position < at + FILL_SIZE
    }

    /// Begins to bring parts into the page cache, the first of them from a position on; `None` if somebody else does.
    pub(super) fn begin_filling(&self, position: u64) -> Option<Filling<'_>> {
        let (acquire, relaxed) = (Ordering::Acquire, Ordering::Relaxed);
        let place = &self.0.filling_at;
        let begun = place.compare_exchange(NOWHERE, position, acquire, relaxed);
        // Not `then_some`: one that is made in vain would end the other.
        begun.is_ok().then(|| Filling(self))
    }

    fn fill_now(&self, position: u64, length: u64) -> io::Result<()> {
        // Readers stay below what was written, and so does the kernel then.
        sys::never_read_ahead(self.file().as_fd())?;
        FILL_BUFFER.with_borrow_mut(|buffer| {
            buffer.resize(ByteCount(FILL_SIZE).as_usize(), 0);
            let (buffer, _) = buffer.split_at_mut(ByteCount(length).as_usize());
            residency::read(self.file(), position, buffer).map(drop)
        })
    }

    /// Returns whether both read the same descriptor.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
