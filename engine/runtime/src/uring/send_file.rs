//! Sends file ranges to a socket without blocking the shard.
//!
//! | range | method | cost |
//! |---|---|---|
//! | in the page cache | non-blocking sendfile | no copy, 0.16 CPU-s/GiB |
//! | not cached, or unknown | direct reads of 128 or 512 KiB with one read ahead, then send | 0.33 CPU-s/GiB, leaves the cache unchanged |
//! | not cached, but hot | a helper thread fills the page cache, then sendfile | paid once, later readers hit the cache |
//! | not cached, and no descriptor for direct reads | buffered reads of 64 KiB on a helper thread, then send | fills the cache |
//!
//! On a cache miss, sendfile reads from disk synchronously and blocks the whole shard for
//! milliseconds or even seconds. Residency is therefore checked before each piece.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;

use bytes::Bytes;
use types::ByteCount;
use types::size::block_ceil;

use super::buffer::ReadBuffer;
use super::cold_limits::IN_FLIGHT_MAX;
use super::direct::DirectFile;
use super::executor::Task;
use super::file::FileReader;
use super::read_ahead::{self, Run};
use super::stream::{SEND_SIZE_MAX, Stream};
use super::task::{spawn, yield_if_due};
use super::{context, residency, sys};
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

/// The number of bytes read into the page cache before sending resumes.
const FILL_MAX: u64 = WARM_PIECE_MAX;

/// The per-connection state for sending file ranges.
#[derive(Default)]
pub(super) struct FileSender {
    nonblocking: bool,
    is_corked: bool,
    is_congested: bool,
    run: Run,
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
    reader: FileReader,
    position: u64,
    length: u64,
}

impl FileSender {
    /// Marks the end of a flush, and closes the direct descriptor if the flush did not use it.
    pub(super) fn end(&mut self, stream: &Stream) -> io::Result<()> {
        self.cold.take_if(|cold| !std::mem::take(&mut cold.used));
        self.set_cork(stream, false)
    }

    /// Sends some or all of the file range at the front of the queue.
    ///
    /// Fails with `UnexpectedEof` if the file is shorter than the range. The response is then
    /// incomplete, so the connection is unusable.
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
        self.run.reach(range.reader.id(), range.position);
        let is_cached = || range.reader.is_cached(range.position, piece);
        if !is_cached() {
            // Bytes that are already in the socket must not wait for the disk.
            self.set_cork(stream, false)?;
            // The start of a fill may be evicted before its end is read.
            if !(fill(&range, &mut self.run).await? && is_cached()) {
                return self.send_cold(stream, range, queue).await;
            }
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
        let file = range.reader.file().as_fd();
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
        self.run.reach(range.reader.id(), range.position);
        if range.reader.is_cached(range.position, piece) {
            return range.reader.read_now(range.position, size);
        }
        // Count only this piece as read, since each piece of the range comes by here.
        let is_hot = range.reader.record_read(range.position, piece);
        if !(is_hot && fill_hot(&range, piece, &mut self.run).await?)
            && let Some(direct) = self.open_cold(&range.reader)?
        {
            let wanted = range.position..range.position + piece;
            let read = ColdRead::start(&direct, wanted, COLD_READ_SIZE, true);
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
        let Some(direct) = self.open_cold(&range.reader)? else {
            return send_buffered(stream, &range, queue).await;
        };
        let end = range.position + range.length;
        let mut ahead = VecDeque::new();
        let mut next = range.position;
        let size = cold_read_size(range.length);
        loop {
            while next < end && ahead.len() < READS_AHEAD_MAX {
                let Some(read) = ColdRead::start(&direct, next..end, size, ahead.is_empty()) else {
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
        }) => {
            let reader = match &reader.0 {
                FileReaderBackend::Uring(reader) => reader.clone(),
                #[cfg(feature = "sim")]
                FileReaderBackend::Sim(_) => unreachable!("the reader belongs to another backend"),
            };
            Some(FileRange {
                reader,
                position: *position,
                length: *length,
            })
        }
        Some(Chunk::Memory(_)) | None => None,
    }
}

/// Reads the start of a range into the page cache if the range is hot. Returns whether it did.
async fn fill(range: &FileRange, run: &mut Run) -> io::Result<bool> {
    let is_hot = range.reader.record_read(range.position, range.length);
    Ok(is_hot && fill_hot(range, range.length, run).await?)
}

/// Reads the start of a hot range into the page cache if that is possible. Returns whether it did.
/// The first `counted` bytes have been recorded as read.
async fn fill_hot(range: &FileRange, counted: u64, run: &mut Run) -> io::Result<bool> {
    if !residency::is_known() {
        return Ok(false);
    }
    let Some(filling) = range.reader.begin_filling(range.position) else {
        return Ok(false);
    };
    let mut length = read_ahead::EXTENT_SIZE;
    if !(run.take() && filling.try_read_ahead(range.position).await) {
        length = range.length.min(FILL_MAX);
        filling.fill(range.position, length).await?;
    }
    // Only misses are counted, so the region in which a fill ends would otherwise never get hot.
    let rest = length.saturating_sub(counted);
    range.reader.record_read(range.position + counted, rest);
    Ok(true)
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
    let directory = range.reader.file().pool().directory();
    let limits = context::with(|context| context.cold.of(directory));
    let _permit = limits.buffered_reads.acquire(1).await;
    let piece = ByteCount(range.length.min(FALLBACK_READ_SIZE)).as_usize();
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

/// The size of one direct read.
pub(super) const COLD_READ_SIZE: u64 = 128 * 1024;

/// The size of a direct read while nothing is written. It is the only one in flight, so a commit
/// round that starts waits for no more bytes than otherwise.
pub(super) const LARGE_READ_SIZE: u64 = IN_FLIGHT_MAX * COLD_READ_SIZE;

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
const FALLBACK_READ_SIZE: u64 = 64 * 1024;

/// The maximum number of reads per connection that are in flight or waiting to be sent.
pub(super) const READS_AHEAD_MAX: usize = 2;

/// An in-flight direct read of a range that is not in the page cache.
///
/// These reads are small and few, because a commit round's write queues behind them in the disk.
/// See docs/decisions/0001-fetch-path.md.
struct ColdRead {
    until: u64,
    len: usize,
    reading: Task<io::Result<ReadBuffer>>,
    memory: Option<Permit>,
}

/// The result of a direct read, with the permit that accounts for its memory.
struct ColdBytes {
    buffer: ReadBuffer,
    _memory: Option<Permit>,
}

impl ColdRead {
    /// Starts reading the beginning of a range in the background, while earlier reads are being
    /// sent.
    ///
    /// Returns `None` if the shard's read-ahead memory is exhausted and the connection already has
    /// a read outstanding.
    fn start(file: &DirectFile, range: Range<u64>, piece: u64, is_first: bool) -> Option<Self> {
        let position = range.start;
        let until = |piece| block_ceil(position + piece).min(range.end);
        let size = until(piece) - position;
        let memory = context::with(|context| context.cold.memory.try_acquire(size));
        let until = match &memory {
            Some(_) => until(piece),
            None if is_first => until(FALLBACK_READ_SIZE),
            None => return None,
        };
        let len = ByteCount(until - position).as_usize();
        // The few bytes up to a block boundary do not count.
        let permits = (until - position).min(piece).div_ceil(COLD_READ_SIZE);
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
        Some(Self {
            until,
            len,
            reading,
            memory,
        })
    }

    /// Returns the end position of the read.
    fn until(&self) -> u64 {
        self.until
    }

    /// Waits for the read to complete.
    ///
    /// Fails with `UnexpectedEof` if the file is too short.
    async fn finish(self) -> io::Result<ColdBytes> {
        let buffer = self.reading.await?;
        if buffer.as_slice().len() < self.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(ColdBytes {
            buffer,
            _memory: self.memory,
        })
    }
}

impl ColdBytes {
    fn as_slice(&self) -> &[u8] {
        self.buffer.as_slice()
    }
}
