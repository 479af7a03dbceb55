//! Direct-I/O files of one shard, and their shareable readers.

use std::fmt;
use std::io;
use std::path::Path;

use bytes::Bytes;
use types::ByteCount;
use types::size::BLOCK_SIZE;

use crate::buffer::{AlignedBuffer, AlignedBufferArm, ReadBuffer, ReadBufferArm};
use crate::contract::{OpenMode, Synced, is_disk_full};

arms! { FileArm of File }

/// A file read and written past the page cache.
///
/// 1. Reads see every write that has completed.
/// 2. A write is durable when a [`File::sync_data`] that began after its completion has returned,
///    or when [`File::write_at_synced`] returned; a new name also needs [`crate::sync_dir`].
/// 3. Without a sync, any 512-byte sector of a write may be lost at a power failure, and later
///    writes may survive earlier ones.
/// 4. After a failed write or sync nothing is known about the sectors concerned, and no later sync
///    makes it known: take the file out of service.
/// 5. Of two writes in flight on one block either may win: never have two.
///
/// Any number of operations may be in flight at a time. Dropping a file closes it in the background.
pub struct File(FileArm);

impl File {
    /// Opens a file, and with it the buffered descriptor of [`File::reader`].
    ///
    /// Waits while the process has no descriptor for it, as everything here does that opens something.
    /// A created name is durable after [`crate::sync_dir`] of its directory.
    pub async fn open(path: &Path, mode: OpenMode) -> io::Result<Self> {
        Ok(Self(ambient!(FileArm => File::open(path, mode).await?)))
    }

    /// Writes the whole buffer; see the type for durability.
    ///
    /// *Units*: `position` in bytes, a multiple of [`BLOCK_SIZE`].
    /// *Errors*: the kernel's, [`is_disk_full`] among them; a write that it cut short goes on, and what
    /// it says then is the cause. `WriteZero` if it gives none.
    pub async fn write_at(&self, buffer: AlignedBuffer, position: u64) -> io::Result<()> {
        let written = self.try_write_at(buffer, position, Synced::No).await;
        written.map_err(|(_, error)| error)
    }

    /// Writes the whole buffer and returns when it is durable.
    ///
    /// *Units* and *Errors*: as [`File::write_at`].
    /// *Cost*: one write with the kernel's per-write sync; other writes are not covered by it.
    pub async fn write_at_synced(&self, buffer: AlignedBuffer, position: u64) -> io::Result<()> {
        let written = self.try_write_at(buffer, position, Synced::Yes).await;
        written.map_err(|(_, error)| error)
    }

    /// Writes the whole buffer, or gives it back with the error: on a full disk it can be written again
    /// when there is room.
    ///
    /// *Units* and *Errors*: as [`File::write_at`].
    pub async fn try_write_at(
        &self,
        mut buffer: AlignedBuffer,
        position: u64,
        synced: Synced,
    ) -> Result<(), (AlignedBuffer, io::Error)> {
        assert_aligned(position);
        let mut done = 0;
        let mut is_stuck = false;
        loop {
            let (returned, count) = self.write_from(buffer, done, position, synced).await;
            buffer = returned;
            let written = match count {
                Ok(count) => done + count,
                Err(error) => return Err((buffer, error)),
            };
            if written == buffer.len() {
                return Ok(());
            }
            // Direct I/O goes on at the start of a block.
            let next = written - written % ByteCount(BLOCK_SIZE).as_usize();
            if next == done && is_stuck {
                let message = format!("{written} of {} bytes were written", buffer.len());
                let error = io::Error::new(io::ErrorKind::WriteZero, message);
                return Err((buffer, error));
            }
            is_stuck = next == done;
            done = next;
        }
    }

    /// Writes a buffer from one of its blocks on; returns it, and how much was written.
    async fn write_from(
        &self,
        buffer: AlignedBuffer,
        from: usize,
        position: u64,
        synced: Synced,
    ) -> (AlignedBuffer, io::Result<usize>) {
        match (&self.0, buffer.0) {
            #[cfg(feature = "uring")]
            (FileArm::Uring(file), AlignedBufferArm::Uring(buffer)) => {
                let (buffer, count) = file.write(buffer, from, position, synced).await;
                (AlignedBuffer(AlignedBufferArm::Uring(buffer)), count)
            }
            #[cfg(feature = "sim")]
            (FileArm::Sim(file), AlignedBufferArm::Sim(buffer)) => {
                let (buffer, count) = file.write(buffer, from, position, synced).await;
                (AlignedBuffer(AlignedBufferArm::Sim(buffer)), count)
            }
            #[cfg(all(feature = "uring", feature = "sim"))]
            _ => unreachable!("a buffer stays on the arm that made it"),
        }
    }

    /// Reads up to `len` bytes at any position; fewer only at the end of the file.
    pub async fn read_at(&self, position: u64, len: usize) -> io::Result<ReadBuffer> {
        Ok(ReadBuffer(on_arm!(
            &self.0, FileArm as ReadBufferArm, file => file.read_at(position, len).await?
        )))
    }

    /// Makes every completed write and the file's size durable.
    ///
    /// *Errors*: never to be retried (see 4 above).
    pub async fn sync_data(&self) -> io::Result<()> {
        on_arm!(&self.0, FileArm, file => file.sync_data().await)
    }

    /// Reserves space for a range, which reads as zeros until written, and extends the size over it.
    ///
    /// *Errors*: [`is_disk_full`]; the file is as long as it was then, and takes no more.
    pub async fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        let size = self.size().await?;
        let allocated = on_arm!(&self.0, FileArm, file => file.allocate(position, len).await);
        if allocated.as_ref().is_err_and(is_disk_full) {
            // The kernel keeps what it had found until then.
            match self.set_len(size).await {
                Err(error) if !is_disk_full(&error) => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        allocated
    }

    /// Sets the size: cuts, or extends with zeros that take no space.
    pub async fn set_len(&self, len: u64) -> io::Result<()> {
        on_arm!(&self.0, FileArm, file => file.set_len(len).await)
    }

    /// Returns the size in bytes.
    pub async fn size(&self) -> io::Result<u64> {
        on_arm!(&self.0, FileArm, file => file.size().await)
    }

    /// Returns the size in bytes, or `None` if the file was deleted while it is open.
    pub fn linked_size(&self) -> io::Result<Option<u64>> {
        on_arm!(&self.0, FileArm, file => file.linked_size())
    }

    /// Returns whether somebody holds a reader of this file: its descriptor would outlive the file.
    pub fn has_readers(&self) -> bool {
        on_arm!(&self.0, FileArm, file => file.has_readers())
    }

    /// Returns a reader that outlives this file and may be sent to other shards.
    pub fn reader(&self) -> FileReader {
        FileReader(on_arm!(&self.0, FileArm as FileReaderArm, file => file.reader()))
    }

    /// Closes the file and reports what the kernel says to it.
    pub async fn close(self) -> io::Result<()> {
        on_arm!(self.0, FileArm, file => file.close().await)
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
        "position {position} is not the start of a block"
    );
}

arms! { #[derive(Clone)] pub(crate) FileReaderArm of FileReader }

/// A buffered, read-only view of a file, for sending ranges of it: `Send`, `Sync`, cheap to clone.
///
/// It keeps the file's bytes reachable after [`File::close`] and after the name is removed. A range
/// may be read or sent once the write that filled it has completed.
#[derive(Clone)]
pub struct FileReader(pub(crate) FileReaderArm);

impl FileReader {
    /// Reads up to `len` bytes through the page cache, without stalling the shard; fewer only at the
    /// end of the file.
    pub async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        on_arm!(&self.0, FileReaderArm, reader => reader.read_at(position, len).await)
    }
}

impl fmt::Debug for FileReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FileReader")
    }
}

const _: () = {
    const fn sendable<T: Send + Sync>() {}
    sendable::<FileReader>();
};
