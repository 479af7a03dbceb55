//! Sends file ranges to a socket without blocking the shard.
//!
//! | range | method | cost |
//! |---|---|---|
//! | in the page cache | non-blocking sendfile | no copy, 0.16 CPU-s/GiB |
//! | not cached, or unknown | direct reads of 128 or 512 KiB with one read ahead, then send | 0.33 CPU-s/GiB, leaves the cache unchanged |
//! | not cached, and no descriptor for direct reads | buffered reads of 64 KiB on a helper thread, then send | fills the cache |
//!
//! On a cache miss, sendfile reads from disk synchronously and blocks the whole shard for
//! milliseconds or even seconds. Residency is therefore checked before each piece.
//! Whatever does not come from trusted pages is compared with the checksums of its reader.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;

use bytes::Bytes;
use types::ByteCount;

use super::buffer::ReadBuffer;
use super::cold_limits::{COLD_READ_SIZE, LARGE_READ_SIZE};
use super::direct::DirectFile;

use super::file_reader::FileReader;
use super::stream::{SEND_SIZE_MAX, Stream};
use super::task::{Task, spawn, yield_if_due};
use super::{context, sys};
use crate::checked::{PIECE_SIZE, Reread};
use crate::chunk::{Chunk, SendQueue};
use crate::cipher::unaligned_buffer;
use crate::contract::Queue;
use crate::descriptors;
use crate::file::FileReaderBackend;
use crate::oneshot::oneshot;
use crate::semaphore::Permit;

/// The number of bytes checked for residency and passed to sendfile at a time.
const WARM_PIECE_MAX: u64 = 1024 * 1024;

/// The same after the socket has refused part of a piece, because the rest is checked again.
const CONGESTED_PIECE_MAX: u64 = 256 * 1024;

/// The per-connection state for sending file ranges.
#[derive(Default)]
pub(super) struct FileSender {
    nonblocking: bool,
    is_corked: bool,
    is_congested: bool,
    cold: Option<ColdFile>,
}

/// A file opened for direct reads on this shard. It stays open while a consumer keeps reading from
/// it.
struct ColdFile {
    reader: FileReader,
    direct: DirectFile,
    used: bool,
    /// Counts against the shard's limit on such files.
    _permit: Permit,
}

/// The file range at the front of a send queue.
struct FileRange {
    reader: crate::file::FileReader,
    position: u64,
    length: u64,
}

impl FileRange {
    fn backend(&self) -> &FileReader {
        match &self.reader.0 {
            FileReaderBackend::Uring(reader) => reader,
            #[cfg(feature = "sim")]
            FileReaderBackend::Sim(_) => unreachable!("the reader belongs to another backend"),
        }
    }
}

impl FileSender {
    /// Marks the end of a flush, and closes the direct descriptor if the flush did not use it.
    pub(super) fn end(&mut self, stream: &Stream) -> io::Result<()> {
        self.cold.take_if(|cold| !std::mem::take(&mut cold.used));
        self.set_cork(stream, false)
    }

    /// Sends some or all of the file range at the front of the queue.
    ///
    /// Fails with `UnexpectedEof` if the file is shorter than the range, and with `InvalidData` if
    /// checked bytes have changed. The response is then incomplete, so the connection is unusable.
    pub(super) async fn send(&mut self, stream: &Stream, queue: &mut SendQueue) -> io::Result<()> {
        let Some(range) = front(queue) else {
            return Ok(());
        };
        if !self.nonblocking {
            // sendfile has no equivalent of `MSG_DONTWAIT`.
            stream.socket().set_nonblocking(true)?;
            self.nonblocking = true;
        }
        let piece_max = if self.is_congested {
            CONGESTED_PIECE_MAX
        } else {
            WARM_PIECE_MAX
        };
        let piece = range.length.min(piece_max);
        if !range.reader.may_use_cache(range.position, piece) {
            // Bytes that are already in the socket must not wait for the disk.
            self.set_cork(stream, false)?;
            return self.send_cold(stream, range, queue).await;
        }
        self.send_warm(stream, &range, piece, queue).await
    }

    /// Sends some of a piece that is in the page cache, or waits for room in the socket. The piece
    /// may be evicted meanwhile, so the caller must check it again.
    async fn send_warm(
        &mut self,
        stream: &Stream,
        range: &FileRange,
        piece: u64,
        queue: &mut SendQueue,
    ) -> io::Result<()> {
        if queue.size().0 > piece {
            // sendfile has no `MSG_MORE`, so the few bytes that end a response would get a segment
            // of their own.
            self.set_cork(stream, true)?;
        }
        let count = ByteCount(piece).as_usize();
        let file = range.backend().file().as_fd();
        let sent = stream
            .try_write(|socket| sys::send_file(socket.as_fd(), file, range.position, count))?;
        self.is_congested = sent != Some(count);
        match sent {
            Some(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Some(sent) => queue.advance(ByteCount::from(sent).0),
            None => stream.writable().await,
        }
        Ok(())
    }

    /// Sets `TCP_CORK`, with which the kernel holds back a partial segment for up to 200 ms.
    fn set_cork(&mut self, stream: &Stream, is_corked: bool) -> io::Result<()> {
        if self.is_corked != is_corked {
            stream.socket().set_tcp_cork(is_corked)?;
            self.is_corked = is_corked;
        }
        Ok(())
    }

    /// Reads about `size_max` bytes of the file range at the front of the queue into memory. It
    /// treats the page cache as sending does.
    pub(super) async fn read(&mut self, queue: &SendQueue, size_max: u64) -> io::Result<Bytes> {
        let range = front(queue).expect("a file range is at the front");
        let piece = range.length.min(size_max);
        let size = ByteCount(piece).as_usize();
        if range.reader.may_use_cache(range.position, piece) {
            return range.backend().read_now(range.position, size);
        }
        if let Some(direct) = self.open_cold(range.backend())? {
            let wanted = range.position..range.position + piece;
            let read = ColdRead::start(&direct, &range, wanted, COLD_READ_SIZE, true)?;
            let bytes = read.expect("the first read always starts").finish().await?;
            let mut copy = unaligned_buffer(bytes.as_slice().len());
            copy.extend_from_slice(bytes.as_slice());
            return Ok(copy.freeze());
        }
        range.reader.read_at(range.position, size).await
    }

    /// Sends a range using direct reads with read-ahead.
    async fn send_cold(
        &mut self,
        stream: &Stream,
        range: FileRange,
        queue: &mut SendQueue,
    ) -> io::Result<()> {
        let Some(direct) = self.open_cold(range.backend())? else {
            return send_buffered(stream, &range, queue).await;
        };
        let end = range.position + range.length;
        let mut ahead = VecDeque::new();
        let mut next = range.position;
        let size = cold_read_size(range.length);
        loop {
            while next < end && ahead.len() < READS_AHEAD_MAX {
                let read = ColdRead::start(&direct, &range, next..end, size, ahead.is_empty())?;
                let Some(read) = read else {
                    break;
                };
                next = read.until();
                ahead.push_back(read);
            }
            let Some(read) = ahead.pop_front() else {
                return Ok(());
            };
            let bytes = read.finish().await?;
            send_all(stream, bytes.as_slice(), queue).await?;
        }
    }

    /// Opens a file for direct reads. Returns `None` if no descriptor is available.
    fn open_cold(&mut self, reader: &FileReader) -> io::Result<Option<DirectFile>> {
        if let Some(cold) = &mut self.cold
            && cold.reader.is_same(reader)
        {
            cold.used = true;
            return Ok(Some(cold.direct.clone()));
        }
        self.cold = None;
        let permit = context::with(|context| context.cold.files.try_acquire(1));
        let Some(permit) = permit else {
            return Ok(None);
        };
        let direct = match DirectFile::open(reader.file(), false, 0) {
            Ok(direct) => direct,
            Err(error) if descriptors::is_shortage(&error) => return Ok(None),
            Err(error) => return Err(error),
        };
        self.cold = Some(ColdFile {
            reader: reader.clone(),
            direct: direct.clone(),
            used: true,
            _permit: permit,
        });
        Ok(Some(direct))
    }
}

fn front(queue: &SendQueue) -> Option<FileRange> {
    match queue.front() {
        Some(Chunk::File {
            reader,
            position,
            length,
        }) => Some(FileRange {
            reader: reader.clone(),
            position: *position,
            length: *length,
        }),
        Some(Chunk::Memory(_)) | None => None,
    }
}

/// Sends an uncached piece by reading it through the page cache. This is the fallback when no
/// direct descriptor is available.
///
/// Any number of connections can take this path, so none may hold a buffer while it waits for its
/// client. Bytes that the socket does not accept are read from the page cache again.
async fn send_buffered(
    stream: &Stream,
    range: &FileRange,
    queue: &mut SendQueue,
) -> io::Result<()> {
    stream.writable().await;
    let directory = range.backend().file().pool().directory();
    let limits = context::with(|context| context.cold.of(directory));
    let _permit = limits.buffered_reads.acquire(1).await;
    let room = FALLBACK_READ_SIZE - range.position % PIECE_SIZE;
    let piece = ByteCount(range.length.min(room)).as_usize();
    let bytes = range.reader.read_at(range.position, piece).await?;
    if bytes.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    queue.advance(ByteCount::from(stream.send_now(&bytes)?).0);
    Ok(())
}

/// Sends bytes that were read ahead, advancing the queue as the socket accepts them.
async fn send_all(stream: &Stream, mut bytes: &[u8], queue: &mut SendQueue) -> io::Result<()> {
    while !bytes.is_empty() {
        let piece = bytes
            .get(..SEND_SIZE_MAX.min(bytes.len()))
            .unwrap_or_default();
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        let sent = stream
            .when_writable(|socket| socket.send_with_flags(piece, flags))
            .await?;
        queue.advance(ByteCount::from(sent).0);
        bytes = bytes.get(sent..).unwrap_or_default();
        yield_if_due().await;
    }
    Ok(())
}

/// Returns the size of the direct reads for a range of this length.
fn cold_read_size(length: u64) -> u64 {
    let may_be_large = length > COLD_READ_SIZE
        && context::with(|context| {
            // Slow consumers keep what was read for them, and must leave memory for others.
            let memory = &context.cold.memory;
            memory.available() > memory.capacity() / 2 && context.cold.is_quiet()
        });
    if may_be_large {
        LARGE_READ_SIZE
    } else {
        COLD_READ_SIZE
    }
}

/// The size of a read that is not charged to the shard's read-ahead memory.
const FALLBACK_READ_SIZE: u64 = PIECE_SIZE;

/// The maximum number of reads per connection that are in flight or waiting to be sent.
pub(super) const READS_AHEAD_MAX: usize = 2;

/// An in-flight direct read of a range that is not in the page cache.
///
/// These reads are small and few, because a commit round's write queues behind them in the disk.
/// See docs/decisions/0001-fetch-path.md.
struct ColdRead {
    until: u64,
    reread: Reread,
    reading: Task<io::Result<ReadBuffer>>,
    memory: Option<Permit>,
}

/// The result of a direct read, with the permit that accounts for its memory.
struct ColdBytes {
    buffer: ReadBuffer,
    wanted: Range<usize>,
    _memory: Option<Permit>,
}

impl ColdRead {
    /// Starts reading the beginning of a range in the background, while earlier reads are being
    /// sent.
    ///
    /// Returns `None` if the shard's read-ahead memory is exhausted and the connection already has
    /// a read outstanding.
    fn start(
        file: &DirectFile,
        of: &FileRange,
        range: Range<u64>,
        piece: u64,
        is_first: bool,
    ) -> io::Result<Option<Self>> {
        // Reads end where checksums do, so that no byte is read twice.
        let position = range.start - range.start % PIECE_SIZE;
        let until = |piece: u64| (position + piece).min(range.end);
        let size = until(piece) - position;
        let memory = context::with(|context| context.cold.memory.try_acquire(size));
        let until = match &memory {
            Some(_) => until(piece),
            None if is_first => until(FALLBACK_READ_SIZE),
            None => return Ok(None),
        };
        let permits = (until - position).div_ceil(COLD_READ_SIZE);
        let reread = of.reader.reread(range.start, until - range.start)?;
        let position = reread.position();
        let len = reread.size();
        let limits = context::with(|context| context.cold.of(file.directory()));
        let permit = limits.in_flight.acquire(permits);
        let file = file.clone();
        // Use a separate task, so that the permit is released when the read completes even if the
        // socket is blocked.
        let reading = spawn(Queue::Throughput, async move {
            let permit = permit.await;
            // A read cannot be cancelled, so it keeps its permit if the connection closes.
            let (done, result) = oneshot();
            let read = async move {
                let _permit = permit;
                done.send(file.read_at(position, len).await).ok();
            };
            spawn(Queue::Throughput, read).detach();
            result.await.expect("a detached task runs to its end")
        });
        Ok(Some(Self {
            until,
            reread,
            reading,
            memory,
        }))
    }

    /// Returns the end position of the read.
    fn until(&self) -> u64 {
        self.until
    }

    /// Waits for the read to complete.
    ///
    /// Fails with `UnexpectedEof` if the file is too short, or `InvalidData` if it has changed.
    async fn finish(self) -> io::Result<ColdBytes> {
        let buffer = self.reading.await?;
        let wanted = self.reread.verify(buffer.as_slice())?;
        Ok(ColdBytes {
            buffer,
            wanted,
            _memory: self.memory,
        })
    }
}

impl ColdBytes {
    fn as_slice(&self) -> &[u8] {
        let bytes = self.buffer.as_slice().get(self.wanted.clone());
        bytes.expect("the length has been verified")
    }
}
