//! Sends file ranges to a socket without blocking the shard.
//!
//! | range | method | cost |
//! |---|---|---|
//! | in the page cache | non-blocking sendfile | no copy, 0.16 CPU-s/GiB |
//! | not cached, or unknown | direct reads of 128 KiB with one read ahead, then send | 0.33 CPU-s/GiB, leaves the cache unchanged |
//! | not cached, but hot | a helper thread fills the page cache, then sendfile | paid once, later readers hit the cache |
//! | not cached, and no descriptor for direct reads | buffered reads of 64 KiB on a helper thread, then send | fills the cache |
//!
//! On a cache miss, sendfile reads from disk synchronously and blocks the whole shard for
//! milliseconds or even seconds. Residency is therefore checked before each piece.

use std::collections::VecDeque;
use std::io;
use std::os::fd::AsFd;

use types::ByteCount;

use super::cold::{AHEAD_MAX, ColdRead, PIECE_SPARE};
use super::direct::DirectFile;
use super::file::FileReader;
use super::stream::{SEND_SIZE_MAX, Stream};
use super::task::yield_if_due;
use super::{context, residency, sys};
use crate::chunk::{Chunk, SendQueue};
use crate::descriptors;
use crate::file::FileReaderArm;
use crate::semaphore::Permit;

/// The number of bytes checked for residency and passed to sendfile at a time.
const WARM_PIECE_MAX: u64 = 256 * 1024;

/// The number of bytes read into the page cache before sending resumes.
const FILL_MAX: u64 = 1024 * 1024;

/// The per-connection state for sending file ranges.
#[derive(Default)]
pub(super) struct FileSender {
    nonblocking: bool,
    cold: Option<Cold>,
}

/// A file opened for direct reads on this shard. It stays open while a consumer keeps reading from
/// it.
struct Cold {
    reader: FileReader,
    direct: DirectFile,
    used: bool,
    /// Counts against the shard's limit on such files.
    _place: Permit,
}

/// The file range at the front of a send queue.
struct Range {
    reader: FileReader,
    position: u64,
    length: u64,
}

impl FileSender {
    /// Marks the start of a flush.
    pub(super) fn begin(&mut self) {
        if let Some(cold) = &mut self.cold {
            cold.used = false;
        }
    }

    /// Marks the end of a flush, and closes the direct descriptor if the flush did not use it.
    pub(super) async fn end(&mut self) {
        if let Some(cold) = self.cold.take_if(|cold| !cold.used) {
            cold.close().await;
        }
    }

    /// Closes the direct descriptor, if there is one.
    pub(super) async fn close(self) {
        if let Some(cold) = self.cold {
            cold.close().await;
        }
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
        let piece = range.length.min(WARM_PIECE_MAX);
        let is_resident = !range.reader.is_filling(range.position, piece)
            && residency::is_resident(range.reader.file(), range.position, piece);
        if is_resident || fill(&range).await? {
            send_warm(stream, &range, piece, queue).await
        } else {
            self.send_cold(stream, range, queue).await
        }
    }

    /// Sends a range using direct reads with read-ahead.
    async fn send_cold(
        &mut self,
        stream: &Stream,
        range: Range,
        queue: &mut SendQueue,
    ) -> io::Result<()> {
        let Some(direct) = self.open_cold(&range.reader).await? else {
            return send_by_helper(stream, &range, queue).await;
        };
        let end = range.position + range.length;
        let mut ahead = VecDeque::new();
        let mut next = range.position;
        loop {
            while next < end && ahead.len() < AHEAD_MAX {
                let Some(read) = ColdRead::start(&direct, next..end, ahead.is_empty()) else {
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
    async fn open_cold(&mut self, reader: &FileReader) -> io::Result<Option<DirectFile>> {
        if let Some(cold) = &mut self.cold
            && cold.reader.is_same(reader)
        {
            cold.used = true;
            return Ok(Some(cold.direct.clone()));
        }
        if let Some(other) = self.cold.take() {
            other.close().await;
        }
        let place = context::with(|context| context.cold.files.try_acquire(1));
        let Some(place) = place else {
            return Ok(None);
        };
        let direct = match DirectFile::open(reader.file(), false, 0) {
            Ok(direct) => direct,
            Err(error) if descriptors::is_shortage(&error) => return Ok(None),
            Err(error) => return Err(error),
        };
        self.cold = Some(Cold {
            reader: reader.clone(),
            direct: direct.clone(),
            used: true,
            _place: place,
        });
        Ok(Some(direct))
    }
}

impl Cold {
    async fn close(self) {
        if let Err(error) = self.direct.close().await {
            tracing::debug!(%error, "closing a file after direct reads");
        }
    }
}

fn front(queue: &SendQueue) -> Option<Range> {
    match queue.front() {
        Some(Chunk::File {
            reader,
            position,
            length,
        }) => {
            let reader = match &reader.0 {
                FileReaderArm::Uring(reader) => reader.clone(),
                #[cfg(feature = "sim")]
                FileReaderArm::Sim(_) => unreachable!("a reader stays on the arm that made it"),
            };
            Some(Range {
                reader,
                position: *position,
                length: *length,
            })
        }
        Some(Chunk::Memory(_)) | None => None,
    }
}

/// Reads the start of a range into the page cache if the range is hot. Returns whether it did.
async fn fill(range: &Range) -> io::Result<bool> {
    let is_often = range.reader.note_read(range.position, range.length);
    if !is_often || !residency::is_known() {
        return Ok(false);
    }
    let Some(filling) = range.reader.begin_filling(range.position) else {
        return Ok(false);
    };
    let length = range.length.min(FILL_MAX);
    filling.fill(range.position, length).await?;
    Ok(true)
}

/// Sends a piece that is in the page cache.
async fn send_warm(
    stream: &Stream,
    range: &Range,
    piece: u64,
    queue: &mut SendQueue,
) -> io::Result<()> {
    let count = ByteCount(piece).as_usize();
    let file = range.reader.file().as_fd();
    let sent = stream
        .when_writable(|socket| sys::send_file(socket.as_fd(), file, range.position, count))
        .await?;
    if sent == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    queue.advance(ByteCount::from(sent).0);
    Ok(())
}

/// Sends an uncached piece by reading it through the page cache. This is the fallback when no
/// direct descriptor is available.
///
/// Any number of connections can take this path, so none may hold a buffer while it waits for its
/// client. Bytes that the socket does not accept are read from the page cache again.
async fn send_by_helper(stream: &Stream, range: &Range, queue: &mut SendQueue) -> io::Result<()> {
    stream.writable().await;
    let _turn = context::with(|context| context.cold.by_helper.acquire(1)).await;
    let piece = ByteCount(range.length.min(PIECE_SPARE)).as_usize();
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
        let some = bytes
            .get(..SEND_SIZE_MAX.min(bytes.len()))
            .unwrap_or_default();
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        let sent = stream
            .when_writable(|socket| socket.send_with_flags(some, flags))
            .await?;
        queue.advance(ByteCount::from(sent).0);
        bytes = bytes.get(sent..).unwrap_or_default();
        yield_if_due().await;
    }
    Ok(())
}
