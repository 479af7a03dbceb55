//! Shard-local direct I/O files, and readers that can be shared between shards.

use std::cell::RefCell;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use types::ByteCount;
use types::size::BLOCK_SIZE;

use crate::bad_blocks::BadBlocks;
use crate::buffer::{ReadBuffer, ReadBufferBackend};
use crate::checked::{Caching, Checksums, Digest, Reread, Trusted, Unchecked};
use crate::contract::{OpenMode, Synced, is_disk_full};
use crate::gather::WriteBuffer;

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
    pub async fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        let size = self.size().await?;
        let allocated =
            on_backend!(&self.0, FileBackend, file => file.allocate(position, len).await);
        if allocated.as_ref().is_err_and(is_disk_full) {
            // The kernel keeps a partial allocation, so release it.
            match self.set_len(size).await {
                Err(error) if !is_disk_full(&error) => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        allocated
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
