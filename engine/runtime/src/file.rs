//! Shard-local direct I/O files, and readers that can be shared between shards.

use std::cell::{OnceCell, RefCell};
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use types::ByteCount;
use types::size::{BLOCK_SIZE, block_ceil, block_floor};

use crate::bad_blocks::BadBlocks;
use crate::buffer::{AlignedBuffer, ReadBuffer, ReadBufferBackend};
use crate::checked::{Caching, Checksums, Digest, Reread, Trusted, Unchecked};
use crate::contract::{OpenMode, Queue, Synced, is_disk_full, lacks_fallocate};
use crate::gather::WriteBuffer;
use crate::oneshot::oneshot;
use crate::semaphore::{Permit, Semaphore};
use crate::task::spawn;

/// The size of one write of zeros, in bytes.
const ZEROS_SIZE: u64 = 1024 * 1024;

backend_enum! { FileBackend of File }

/// A file that is read and written with direct I/O, bypassing the page cache.
///
/// 1. Reads see every completed write.
/// 2. A write is durable once a [`File::sync_data`] that began after it completed has returned, or
///    once [`File::write_at_synced`] has returned. A new file also needs [`crate::sync_dir`].
/// 3. Without a sync, a power failure may lose any 512-byte sector of a write, and may keep later
///    writes while losing earlier ones.
/// 4. After a failed write or sync, the affected sectors are undefined and no later sync repairs
///    them. The caller must take the file offline.
/// 5. Two writes to the same block must never be in flight together, because either may win.
///
/// Any number of operations may be in flight. Dropping a file closes it in the background.
pub struct File(FileBackend, Box<Known>);

/// What is known of a file on any backend.
#[derive(Default)]
struct Known {
    path: PathBuf,
    bad_blocks: BadBlocks,
    /// They cover every trusted range.
    checksums: RefCell<Option<Arc<Checksums>>>,
    /// A mutex for writing zeros, which exists once the file system has refused `fallocate`.
    zeroing: OnceCell<Semaphore>,
}

impl File {
    /// Opens a file, along with the buffered descriptor behind [`File::reader`].
    ///
    /// Like every open in this crate, this waits while the process is out of descriptors. A new
    /// file is only durable after [`crate::sync_dir`] on its directory.
    pub async fn open(path: &Path, mode: OpenMode) -> io::Result<Self> {
        Ok(Self(
            dispatch!(FileBackend => File::open(path, mode).await?),
            Box::new(Known {
                path: path.to_owned(),
                ..Known::default()
            }),
        ))
    }

    /// Returns the path by which the file was opened.
    pub fn path(&self) -> &Path {
        &self.1.path
    }

    /// Returns the caller's list of unreadable blocks, from which writes remove them.
    pub fn bad_blocks(&self) -> &BadBlocks {
        &self.1.bad_blocks
    }

    /// Writes the whole buffer at byte `position`, which must be a multiple of [`BLOCK_SIZE`]. See
    /// [`File`] for durability.
    ///
    /// Fails with the kernel's error (see also [`is_disk_full`]). A short write is continued, so
    /// that the kernel reports the underlying cause. If it makes no progress and reports none, the
    /// error is `WriteZero`.
    pub async fn write_at(&self, buffer: impl Into<WriteBuffer>, position: u64) -> io::Result<()> {
        let written = self.try_write_at(buffer.into(), position, Synced::No).await;
        written.map_err(|(_, error)| error)
    }

    /// Like [`File::write_at`], but returns only once the data is durable.
    ///
    /// This is a single `O_DSYNC` write, so it does not make other writes durable.
    pub async fn write_at_synced(
        &self,
        buffer: impl Into<WriteBuffer>,
        position: u64,
    ) -> io::Result<()> {
        let written = self
            .try_write_at(buffer.into(), position, Synced::Yes)
            .await;
        written.map_err(|(_, error)| error)
    }

    /// Like [`File::write_at`], but returns the buffer on failure, so that a write to a full disk
    /// can be retried once space is freed.
    pub async fn try_write_at(
        &self,
        mut buffer: WriteBuffer,
        position: u64,
        synced: Synced,
    ) -> Result<(), (WriteBuffer, io::Error)> {
        assert_aligned(position);
        let len = buffer.size().as_usize();
        let mut done = 0;
        let mut is_stuck = false;
        loop {
            let (returned, count) = on_backend!(
                &self.0, FileBackend, file => file.write(buffer, done, position, synced).await
            );
            buffer = returned;
            let written = match count {
                Ok(count) => done + count,
                Err(error) => return Err((buffer, error)),
            };
            if written == len {
                self.bad_blocks()
                    .written(&(position..position + ByteCount::from(len).0));
                return Ok(());
            }
            // Direct I/O must resume at a block boundary.
            let next = written - written % ByteCount(BLOCK_SIZE).as_usize();
            if next == done && is_stuck {
                let message = format!("{written} of {len} bytes were written");
                let error = io::Error::new(io::ErrorKind::WriteZero, message);
                return Err((buffer, error));
            }
            is_stuck = next == done;
            done = next;
        }
    }

    /// Reads `len` bytes at any position, aligned or not. The result is only shorter at the end of
    /// the file.
    pub async fn read_at(&self, position: u64, len: usize) -> io::Result<ReadBuffer> {
        Ok(ReadBuffer(on_backend!(
            &self.0, FileBackend as ReadBufferBackend, file => file.read_at(position, len).await?
        )))
    }

    /// Reads like [`File::read_at`], for a caller that will check the bytes and then send them.
    /// Few of these reads are in flight at a time, because they delay writes.
    pub async fn read_unchecked(
        &self,
        position: u64,
        len: usize,
        caching: Caching,
    ) -> io::Result<Unchecked> {
        let range = position..position + ByteCount::from(len).0;
        if caching == Caching::Always
            && on_backend!(&self.0, FileBackend, file => file.cache(range).await)?
        {
            let generation = self.trusted().generation();
            return Ok(Unchecked {
                bytes: self.reader().read_buffered(position, len).await?,
                position,
                cached_in: Some(generation),
            });
        }
        let bytes = on_backend!(&self.0, FileBackend, file => file.read_cold(position, len).await)?;
        Ok(Unchecked::direct(bytes, position))
    }

    /// Starts to read a range into the page cache, as far as [`FileReader::allow_read_ahead`] permits.
    /// This is a hint, and its errors are left to the read that follows.
    pub fn read_ahead(&self, range: Range<u64>) {
        on_backend!(&self.0, FileBackend, file => file.read_ahead(range));
    }

    /// Records that the caller has checked some bytes, and returns a reader that gives exactly
    /// those or fails. They must not be overwritten with others before a [`File::set_len`].
    pub fn trust(&self, digests: &[Digest]) -> FileReader {
        let own = Checksums::default();
        for digest in digests {
            own.add(digest);
            if self.trusted().add(digest) {
                let mut kept = self.1.checksums.borrow_mut();
                kept.get_or_insert_default().add(digest);
            }
        }
        FileReader(self.reader().0, Some(Arc::new(own)))
    }

    /// Returns how far from `position` a [`File::cached_reader`] may be available.
    pub fn trusted_end(&self, position: u64) -> u64 {
        self.trusted().end_from(position)
    }

    /// Returns a reader like that of [`File::trust`], if a range was checked in the page cache and
    /// is still there. This costs a system call.
    pub fn cached_reader(&self, position: u64, length: u64) -> Option<FileReader> {
        let checksums = Arc::clone(self.1.checksums.borrow().as_ref()?);
        let reader = FileReader(self.reader().0, Some(checksums));
        if reader.may_use_cache(position, length) {
            return Some(reader);
        }
        // Another process may read the evicted pages back in.
        self.trusted().withdraw(position..position + length);
        None
    }

    /// Forgets all checks, and frees their memory. Existing readers keep their guarantee.
    pub fn withdraw_trust(&self) {
        self.1.checksums.take();
        self.trusted().withdraw(0..u64::MAX);
    }

    fn trusted(&self) -> &Trusted {
        on_backend!(&self.0, FileBackend, file => file.trusted())
    }

    /// Makes all completed writes and the file size durable.
    ///
    /// A failed sync must never be retried (rule 4 on [`File`]).
    pub async fn sync_data(&self) -> io::Result<()> {
        on_backend!(&self.0, FileBackend, file => file.sync_data().await)
    }

    /// Allocates space for a range and extends the file to cover it. The range reads as zeros until
    /// it is written.
    ///
    /// If the disk is full (see [`is_disk_full`]), the file keeps its previous size and space
    /// usage.
    ///
    /// On a file system without `fallocate`, this writes zeros to the blocks that the range lacks.
    /// The caller must therefore not write to the range until an allocation of it has returned.
    pub async fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        if self.try_allocate(position, len).await? {
            return Ok(());
        }
        Box::pin(self.allocate_by_writing(position..position + len)).await
    }

    /// Like [`File::allocate`], but does nothing and returns `false` if it would have to write.
    pub async fn try_allocate(&self, position: u64, len: u64) -> io::Result<bool> {
        if self.1.zeroing.get().is_some() {
            return Ok(false);
        }
        let size = self.size().await?;
        match on_backend!(&self.0, FileBackend, file => file.allocate(position, len).await) {
            Ok(()) => Ok(true),
            Err(error) if lacks_fallocate(&error) => {
                self.zeroing();
                Ok(false)
            }
            Err(error) => Err(self.undo_allocation(size, error).await),
        }
    }

    fn zeroing(&self) -> &Semaphore {
        self.1.zeroing.get_or_init(|| Semaphore::new(1))
    }

    /// Releases a partial allocation, which the kernel keeps. Returns the error to report.
    async fn undo_allocation(&self, size: u64, error: io::Error) -> io::Error {
        if !is_disk_full(&error) {
            return error;
        }
        let undone = self.set_len(size).await;
        undone.err().filter(|it| !is_disk_full(it)).unwrap_or(error)
    }

    /// The file grows only by these writes, so that its size tells what it holds even after a
    /// crash.
    async fn allocate_by_writing(&self, range: Range<u64>) -> io::Result<()> {
        let permit = Rc::new(self.zeroing().acquire(1).await);
        let size = self.size().await?;
        let blocks = block_floor(range.start)..block_ceil(range.end);
        let allocated = async {
            let existing = blocks.start..blocks.end.min(block_floor(size));
            self.fill_holes(existing, &permit).await?;
            let added = blocks.start.max(block_ceil(size))..blocks.end;
            if added.is_empty() && size < range.end {
                return self.set_len(range.end).await;
            }
            self.write_zeros(added, &permit).await
        };
        match allocated.await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.undo_allocation(size, error).await),
        }
    }

    /// Writes those blocks of a sparse file that read as zeros. Such a file system usually cannot
    /// tell which of them are holes.
    async fn fill_holes(&self, blocks: Range<u64>, permit: &Rc<Permit>) -> io::Result<()> {
        if blocks.is_empty() || !on_backend!(&self.0, FileBackend, file => file.is_sparse())? {
            return Ok(());
        }
        for piece in pieces(blocks) {
            let len = ByteCount(piece.end - piece.start).as_usize();
            let bytes = self.read_at(piece.start, len).await?;
            let each = bytes.chunks_exact(ByteCount(BLOCK_SIZE).as_usize());
            let are_zeros: Vec<bool> = each.map(|it| it.iter().all(|&byte| byte == 0)).collect();
            let mut start = piece.start;
            for run in are_zeros.chunk_by(PartialEq::eq) {
                let end = start + ByteCount::from(run.len()).0 * BLOCK_SIZE;
                if run.contains(&true) {
                    self.write_zeros(start..end, permit).await?;
                }
                start = end;
            }
        }
        Ok(())
    }

    /// A write cannot be cancelled, so it keeps the permit if the caller gives up. Otherwise its
    /// zeros could overwrite what the caller writes after the next allocation.
    async fn write_zeros(&self, blocks: Range<u64>, permit: &Rc<Permit>) -> io::Result<()> {
        for piece in pieces(blocks) {
            let same = on_backend!(&self.0, FileBackend as FileBackend, file => file.duplicate());
            let file = Self(same, Box::default());
            let permit = Rc::clone(permit);
            let zeros = AlignedBuffer::zeroed(ByteCount(piece.end - piece.start).as_usize());
            let (done, result) = oneshot();
            let writing = async move {
                let _permit = permit;
                done.send(file.write_at(zeros, piece.start).await).ok();
            };
            spawn(Queue::Latency, writing).detach();
            result.await.expect("a detached task runs to its end")?;
            self.bad_blocks().written(&piece);
        }
        Ok(())
    }

    /// Truncates the file, or extends it with a sparse range of zeros.
    pub async fn set_len(&self, len: u64) -> io::Result<()> {
        let resized = on_backend!(&self.0, FileBackend, file => file.set_len(len).await);
        self.withdraw_trust();
        self.bad_blocks().written(&(len..u64::MAX));
        resized
    }

    pub async fn size(&self) -> io::Result<u64> {
        on_backend!(&self.0, FileBackend, file => file.size().await)
    }

    /// Returns the size in bytes, or `None` if the file has been unlinked since it was opened.
    pub fn linked_size(&self) -> io::Result<Option<u64>> {
        on_backend!(&self.0, FileBackend, file => file.linked_size())
    }

    /// Returns whether a [`FileReader`] still exists, which would keep a descriptor open after this
    /// file is closed.
    pub fn has_readers(&self) -> bool {
        on_backend!(&self.0, FileBackend, file => file.has_readers())
    }

    /// Returns a reader that can outlive this file and be sent to other shards. It checks nothing.
    pub fn reader(&self) -> FileReader {
        FileReader(
            on_backend!(&self.0, FileBackend as FileReaderBackend, file => file.reader()),
            None,
        )
    }

    /// Closes the file. Only a sync shows that its writes have succeeded.
    pub async fn close(self) -> io::Result<()> {
        on_backend!(self.0, FileBackend, file => file.close().await)
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("File")
    }
}

/// Splits a range into the pieces in which zeros are written.
fn pieces(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    let starts = range.step_by(ByteCount(ZEROS_SIZE).as_usize());
    starts.map(move |start| start..end.min(start + ZEROS_SIZE))
}

fn assert_aligned(position: u64) {
    assert!(
        position.is_multiple_of(BLOCK_SIZE),
        "position {position} is not block-aligned"
    );
}

backend_enum! { #[derive(Clone)] pub(crate) FileReaderBackend of FileReader }

/// A buffered, read-only handle for sending ranges of a file. It is `Send`, `Sync` and cheap to
/// clone.
///
/// It stays valid after [`File::close`] and after the file is unlinked. A range can be read or sent
/// as soon as the write that filled it has completed.
#[derive(Clone)]
pub struct FileReader(pub(crate) FileReaderBackend, Option<Arc<Checksums>>);

impl FileReader {
    /// Reads `len` bytes through the page cache without blocking the shard. The result is only
    /// shorter at the end of the file.
    ///
    /// A reader of checked bytes fails if the file no longer has them.
    pub async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let length = ByteCount::from(len).0;
        let is_exempt = || self.1.is_none() || self.may_use_cache(position, length);
        if is_exempt() {
            let bytes = self.read_buffered(position, len).await?;
            if is_exempt() {
                return Ok(bytes);
            }
        }
        let reread = self.reread(position, length)?;
        let bytes = self.read_buffered(reread.position(), reread.size()).await?;
        Ok(bytes.slice(reread.verify(&bytes)?))
    }

    /// Returns whether the page cache has a range, in pages that need no further check.
    pub(crate) fn may_use_cache(&self, position: u64, length: u64) -> bool {
        // In the other order, the pages of a fill that starts in between would count.
        on_backend!(&self.0, FileReaderBackend, reader => {
            reader.is_cached(position, length)
                && (self.1.is_none() || reader.trusted().end_from(position) >= position + length)
        })
    }

    pub(crate) fn reread(&self, position: u64, length: u64) -> io::Result<Reread> {
        Reread::of(self.1.as_deref(), position..position + length)
    }

    async fn read_buffered(&self, position: u64, len: usize) -> io::Result<Bytes> {
        on_backend!(&self.0, FileReaderBackend, reader => reader.read_at(position, len).await)
    }

    /// Promises that nothing below `end` is written again before a [`File::set_len`]. Until then,
    /// more than the requested ranges of that part may be read into the page cache.
    pub fn allow_read_ahead(&self, end: u64) {
        on_backend!(&self.0, FileReaderBackend, reader => reader.allow_read_ahead(end));
    }
}

impl fmt::Debug for FileReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FileReader")
    }
}

const _: () = {
    const fn assert_send_sync<T: Send + Sync>() {}
    assert_send_sync::<FileReader>();
};
