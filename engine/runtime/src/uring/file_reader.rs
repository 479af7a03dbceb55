//! The buffered descriptor of a file, and the reads into the page cache that helper threads do.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use types::ByteCount;

use super::cold_limits::{COLD_READ_SIZE, IN_FLIGHT_MAX};
use super::descriptor::Descriptor;
use super::file_threads::{LongJob, Pool};
use super::filling::Filling;
use super::{context, read_ahead, residency, sys};
use crate::checked::Trusted;
use crate::cipher::unaligned_buffer;
use crate::contract::OpenMode;

/// The mode of a new file: read and write for the owner, and read for the group.
pub(super) const CREATE_PERMISSIONS: u32 = 0o640;

thread_local! {
    /// A scratch buffer for reads whose only purpose is to populate the page cache.
    static FILL_BUFFER: RefCell<BytesMut> = RefCell::default();
}

/// A buffered, read-only descriptor, shared by everything that reads or sends from the file.
#[derive(Clone)]
pub(crate) struct FileReader(Arc<Readable>);

struct Readable {
    file: Descriptor,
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

    /// Reads a range into the page cache on a helper thread. All of its pieces are in flight at once.
    ///
    /// Beyond `needed`, it ends where read-ahead must.
    pub(super) async fn fill(self: &Arc<Self>, range: Range<u64>, needed: u64) -> io::Result<()> {
        let (pool, length) = (self.0.file().pool(), range.end - range.start);
        let limits = context::with(|context| context.cold.of(pool.directory()));
        self.0.0.filling.cover(range.start, length);
        // These reads share the in-flight limit with direct reads.
        let permits = length.div_ceil(COLD_READ_SIZE).min(IN_FLIGHT_MAX);
        let _permit = limits.in_flight.acquire(permits).await;
        let guard = Arc::clone(self);
        context::on_pool(pool, move || guard.0.fill_now(range, needed)).await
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
    pub(super) fn open(path: &Path, mode: OpenMode, pool: Arc<Pool>) -> io::Result<Self> {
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

    pub(super) fn read_ahead_end(&self) -> u64 {
        self.0.read_ahead_end.load(Ordering::Acquire)
    }

    fn may_read_ahead(&self, position: u64) -> bool {
        position + read_ahead::EXTENT_SIZE <= self.read_ahead_end()
    }

    /// Waits until no read-ahead is running, and lets none start.
    pub(super) async fn forbid_read_ahead(&self) {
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

    /// Returns whether a range may have pages that are in the page cache but still being read from
    /// disk.
    pub(super) fn is_filling(&self, position: u64, length: u64) -> bool {
        self.0.filling.overlaps(position, length, sys::page_size())
    }

    /// Starts a page cache fill at `position`. Returns `None` if another fill is running.
    pub(super) fn begin_filling(&self, position: u64) -> Option<Arc<FillGuard>> {
        let has_begun = self.0.filling.try_begin(position, COLD_READ_SIZE);
        has_begun.then(|| Arc::new(FillGuard(self.clone())))
    }

    fn fill_now(&self, range: Range<u64>, needed: u64) -> io::Result<()> {
        let _running = self.0.reading_ahead.lock();
        let (file, end) = (
            self.file(),
            range.end.min(needed.max(self.read_ahead_end())),
        );
        if end <= range.start {
            return Ok(());
        }
        // Disable readahead, so that the kernel does not cache blocks beyond the written end.
        sys::disable_readahead(file.as_fd())?;
        self.withdraw_trust(range.start, end - range.start);
        let _pending = file.pool().begin_read();
        // The kernel shortens a request that exceeds the device's window for read-ahead.
        let starts = (range.start..end).step_by(ByteCount(COLD_READ_SIZE).as_usize());
        let pieces = starts.map(|start| start..end.min(start + COLD_READ_SIZE));
        for piece in pieces.clone() {
            sys::start_reading(file.as_fd(), piece)?;
        }
        for piece in pieces {
            let len = ByteCount(piece.end - piece.start).as_usize();
            FILL_BUFFER.with_borrow_mut(|it| residency::read(file, piece.start, len, it))?;
        }
        residency::check_after_read(file, end - 1);
        Ok(())
    }

    /// Returns whether this reader has a clone.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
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
