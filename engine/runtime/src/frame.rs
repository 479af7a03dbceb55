//! The read half of a connection. Each frame is a 4-byte big-endian length followed by that many
//! bytes.
//!
//! The kernel writes directly into a block, and frames are split off it without copying. The block
//! size adapts to what the peer has actually sent:
//!
//! - Between frames, it follows recent reads or the last frame's size, from 4 KiB to
//!   `READ_SIZE_MAX`.
//! - Within a frame, the block grows by the missing bytes, but by no more than the larger of the
//!   bytes received so far and the last frame's size. Once 1 MiB has arrived, the whole rest is
//!   reserved, so no more than that is ever copied.
//!
//! Frames of a steady size therefore arrive in one block each, and announcing a large frame without
//! sending it costs almost no memory. A reader that is idle between frames holds no block. A small
//! frame that is alone in a large block is copied out, so that a long-lived request, such as a
//! waiting fetch, does not pin the block.

use std::cell::Cell;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use types::ByteCount;

use crate::cipher::{Encrypted, SharedCipher};

/// The size of a frame's length prefix.
const LENGTH_SIZE: usize = 4;

/// The minimum buffer size for a read.
const READ_SIZE_MIN: usize = 4 * 1024;

/// The maximum read-ahead. It fits a frame with one 64 KiB batch.
const READ_SIZE_MAX: usize = 128 * 1024;

/// The most that is allocated up front for a frame based on the size of earlier frames. Once this
/// much of a frame has arrived, the rest is allocated at once.
const PREALLOC_SIZE_MAX: usize = 1024 * 1024;

/// A frame that is alone in its block is copied out if the block is more than this many times its
/// size.
const BLOCK_RATIO_MAX: usize = 16;

/// The largest block that is kept for reuse by the shard's next reader.
const SPARE_SIZE_MAX: usize = 256 * 1024;

thread_local! {
    /// A block released by an idle reader. Most reads on a shard take turns using it.
    static SPARE: Cell<Option<BytesMut>> = const { Cell::new(None) };
}

/// Frees the spare block. Its size determines how much the next reader reads at once, so inheriting
/// one would make a simulation non-deterministic.
#[cfg(feature = "sim")]
pub(crate) fn free_spare() {
    SPARE.take();
}

/// A frame's length prefix is negative or above the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame of {length} bytes exceeds the limit of {size_max}")]
pub struct InvalidLength {
    pub length: i32,
    pub size_max: ByteCount,
}

backend_enum! { pub(crate) ReadBackend of ReadHalf }

/// The read half of a connection.
pub struct FrameReader {
    half: ReadBackend,
    buffer: BytesMut,
    read_size: usize,
    frame_size: usize,
    is_memory_short: Option<Rc<Cell<bool>>>,
    cipher: Option<SharedCipher>,
}

impl FrameReader {
    pub(crate) fn new(half: ReadBackend, unread: BytesMut) -> Self {
        Self {
            half,
            buffer: unread,
            read_size: READ_SIZE_MIN,
            frame_size: 0,
            is_memory_short: None,
            cipher: None,
        }
    }

    /// Decrypts everything that is read from now on.
    pub(crate) fn set_cipher(&mut self, cipher: SharedCipher) {
        self.cipher = Some(cipher);
    }

    /// Returns the certificate or public key that the peer presented in the handshake.
    pub fn peer_credential(&self) -> Option<Vec<u8>> {
        let encrypted = self.cipher.as_ref()?.borrow();
        encrypted.cipher.peer_credential().map(<[u8]>::to_vec)
    }

    /// Waits for the first bytes and returns them without consuming them. They are empty on EOF.
    pub async fn peek_bytes(&mut self) -> io::Result<&[u8]> {
        if self.buffer.is_empty() {
            self.fill(None).await?;
        }
        Ok(&self.buffer)
    }

    /// Like [`Self::peek_bytes`], but waits for at least `count` bytes. There are fewer on EOF.
    pub async fn peek_at_least(&mut self, count: usize) -> io::Result<&[u8]> {
        while self.buffer.len() < count && self.fill(None).await? > 0 {}
        Ok(&self.buffer)
    }

    /// Consumes bytes that have been peeked. Panics if there are fewer than `count`.
    pub fn skip(&mut self, count: usize) {
        self.buffer.advance(count);
    }

    /// Removes the unconsumed bytes.
    pub(crate) fn take_buffered(&mut self) -> BytesMut {
        std::mem::take(&mut self.buffer)
    }

    /// Waits for more records of a handshake and returns their size, or 0 on EOF.
    pub(crate) async fn receive_records(&mut self, cipher: &mut Encrypted) -> io::Result<usize> {
        let count = poll_fn(|context| {
            let socket = |context: &mut Context<'_>, block: &mut BytesMut| on_backend!(&mut self.half, ReadBackend, half => half.poll_read(context, block));
            cipher.poll_receive(context, 0, socket)
        });
        let count = count.await?;
        cipher.shrink();
        Ok(count)
    }

    /// Minimizes read-ahead while the flag is set, because bytes that are read ahead stay in memory
    /// while their frame waits.
    pub fn limit_read_ahead_while(&mut self, is_memory_short: Rc<Cell<bool>>) {
        self.is_memory_short = Some(is_memory_short);
    }

    /// Returns the first `N` bytes of the next frame's body, if they have arrived.
    pub fn peek<const N: usize>(&self) -> Option<[u8; N]> {
        self.buffer.get(LENGTH_SIZE..)?.first_chunk().copied()
    }

    /// Waits until the first `count` bytes of the next frame's body have arrived, or until EOF.
    /// The frame must be at least that long.
    pub async fn wait_for_start(&mut self, count: usize) -> io::Result<()> {
        while self.buffer.len() < LENGTH_SIZE + count && self.fill(None).await? > 0 {}
        Ok(())
    }

    /// Waits until the first `size` bytes of the next frame's body have reached the socket, or
    /// until the stream has ended. This reads nothing, and is cancel-safe.
    ///
    /// The wait does not end if the kernel cannot hold that much. A cipher's overhead is unknown,
    /// so the end of an encrypted frame may still be in transit afterwards.
    pub async fn wait_for_arrival(&mut self, size: ByteCount) -> io::Result<()> {
        // Free the part of the block that was reserved for the rest.
        self.buffer = BytesMut::from(&self.buffer[..]);
        let in_cipher = self.cipher.as_ref().map_or(0, |it| it.borrow().unread());
        let missing = (LENGTH_SIZE + size.as_usize()).saturating_sub(self.buffer.len() + in_cipher);
        on_backend!(&self.half, ReadBackend, half => half.wait_for_unread(missing).await)
    }

    /// Reads the rest of the next frame, whose announced size is `size`, and leaves it for
    /// [`FrameReader::frame`]. Fails with `UnexpectedEof` on EOF.
    pub async fn buffer_frame(&mut self, size: ByteCount) -> io::Result<()> {
        let whole = LENGTH_SIZE + size.as_usize();
        while self.buffer.len() < whole {
            if self.fill(Some(whole)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            crate::yield_if_due().await;
        }
        Ok(())
    }

    /// Returns the socket half and a copy of the unconsumed bytes. The copy shares no block with
    /// earlier frames.
    pub(crate) fn into_parts(self) -> (ReadBackend, BytesMut) {
        (self.half, BytesMut::from(&self.buffer[..]))
    }

    /// Waits for the next frame and returns its body, or `None` on EOF between frames. This method
    /// is cancel-safe.
    ///
    /// Fails with `InvalidData` wrapping an [`InvalidLength`] if the length is negative or above
    /// `size_max`, before allocating for it, and with `UnexpectedEof` on EOF within a frame. The
    /// connection is unusable after an error.
    ///
    /// Frames that arrive together share one block, which is freed when the last of them is
    /// dropped.
    pub async fn frame(&mut self, size_max: ByteCount) -> io::Result<Option<Bytes>> {
        loop {
            let announced = self.announced(size_max)?;
            if let Some(frame) = announced.and_then(|size| self.take_frame(size)) {
                return Ok(Some(frame));
            }
            let whole = announced.map(|size| LENGTH_SIZE + size);
            if self.fill(whole).await? == 0 {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
            // The rest may arrive as fast as it is read, so this loop might never block.
            crate::yield_if_due().await;
        }
    }

    /// Waits for the next frame's length and returns it, or `None` on EOF between frames. The frame
    /// is left for [`FrameReader::frame`], so the caller can reserve memory for it first.
    ///
    /// Fails like [`FrameReader::frame`].
    pub async fn announced_size(&mut self, size_max: ByteCount) -> io::Result<Option<ByteCount>> {
        loop {
            if let Some(size) = self.announced(size_max)? {
                return Ok(Some(size.into()));
            }
            if self.fill(None).await? == 0 {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
        }
    }

    /// Returns whether a complete frame is buffered. This lets a caller handle all buffered
    /// requests and then flush once.
    pub fn has_frame(&self) -> bool {
        let announced = self.announced(ByteCount(u64::MAX));
        matches!(announced, Ok(Some(size)) if self.buffer.len() - LENGTH_SIZE >= size)
    }

    /// Waits for any bytes, and returns `None` on EOF. This is for unframed protocols.
    pub async fn bytes(&mut self) -> io::Result<Option<Bytes>> {
        if self.buffer.is_empty() && self.fill(None).await? == 0 {
            return Ok(None);
        }
        Ok(Some(self.buffer.split().freeze()))
    }

    /// Parses the next frame's length, if it is buffered.
    fn announced(&self, size_max: ByteCount) -> io::Result<Option<usize>> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_SIZE>() else {
            return Ok(None);
        };
        let length = i32::from_be_bytes(*length);
        match usize::try_from(length) {
            Ok(size) if ByteCount::from(size) <= size_max => Ok(Some(size)),
            _ => {
                let invalid = InvalidLength { length, size_max };
                Err(io::Error::new(io::ErrorKind::InvalidData, invalid))
            }
        }
    }

    fn take_frame(&mut self, size: usize) -> Option<Bytes> {
        if self.buffer.len() - LENGTH_SIZE < size {
            return None;
        }
        self.buffer.advance(LENGTH_SIZE);
        // Track a decaying maximum, so that blocks fit the larger frames when sizes vary.
        self.frame_size = size.max(self.frame_size - self.frame_size / 8);
        let alone = self.buffer.len() == size;
        if alone && size * BLOCK_RATIO_MAX < self.buffer.capacity() {
            let frame = Bytes::copy_from_slice(&self.buffer);
            self.buffer.clear();
            return Some(frame);
        }
        Some(self.buffer.split_to(size).freeze())
    }

    /// Appends available bytes to the buffer and returns their count, or 0 on EOF. `whole` is the
    /// size of the current frame including its prefix, if known.
    async fn fill(&mut self, whole: Option<usize>) -> io::Result<usize> {
        poll_fn(|context| self.poll_fill(context, whole)).await
    }

    fn poll_fill(
        &mut self,
        context: &mut Context<'_>,
        whole: Option<usize>,
    ) -> Poll<io::Result<usize>> {
        self.reserve_for_read(whole);
        let spare = self.buffer.capacity() - self.buffer.len();
        let buffer = &mut self.buffer;
        let mut socket = |context: &mut Context<'_>, block: &mut BytesMut| on_backend!(&mut self.half, ReadBackend, half => half.poll_read(context, block));
        let polled = match &self.cipher {
            None => socket(context, buffer),
            Some(cipher) => cipher.borrow_mut().poll_read(context, buffer, socket),
        };
        match &polled {
            Poll::Ready(Ok(count)) if whole.is_none() => self.adapt(*count, spare),
            Poll::Ready(_) => {}
            Poll::Pending => self.release(),
        }
        polled
    }

    /// Reserves capacity for the next read, following the rules in the module documentation.
    fn reserve_for_read(&mut self, whole: Option<usize>) {
        let buffered = self.buffer.len();
        let missing = whole.map_or(0, |whole| whole - buffered);
        let is_short = self.is_memory_short.as_deref().is_some_and(Cell::get);
        let (wanted, minimum) = if is_short && missing <= READ_SIZE_MIN {
            if buffered == 0 && self.buffer.capacity() != READ_SIZE_MIN {
                self.buffer = BytesMut::new();
            }
            (READ_SIZE_MIN, missing.max(1))
        } else if !is_short && missing <= self.read_size {
            // Between frames or near the end of one, read ahead into the next frames.
            let last_frame = (LENGTH_SIZE + self.frame_size).min(READ_SIZE_MAX);
            let wanted = self.read_size.max(last_frame);
            (wanted, missing.max(wanted / 4))
        } else {
            let allowed = if buffered < PREALLOC_SIZE_MAX {
                self.frame_size.min(PREALLOC_SIZE_MAX).max(self.read_size)
            } else {
                missing
            };
            let wanted = missing.min(allowed.max(buffered));
            // If the rest exceeds the allowed size, grow the block only when it is nearly full.
            let minimum = if missing <= allowed {
                missing
            } else {
                READ_SIZE_MIN
            };
            (wanted, minimum)
        };
        if self.buffer.capacity() - buffered >= minimum {
            return;
        }
        if buffered == 0
            && let Some(spare) = SPARE.take()
        {
            // Skip a much larger block, because a small long-lived frame would pin all of it.
            if (wanted..=2 * wanted).contains(&spare.capacity()) {
                self.buffer = spare;
                return;
            }
            SPARE.set(Some(spare));
        }
        // `reserve` would reallocate an unshared block, which also copies the consumed frames.
        if !self.buffer.try_reclaim(wanted) {
            let mut block = BytesMut::with_capacity(buffered + wanted);
            block.extend_from_slice(&self.buffer);
            self.buffer = block;
        }
    }

    /// Adjusts the read size after a read between frames returned `count` bytes into `spare` bytes
    /// of capacity.
    fn adapt(&mut self, count: usize, spare: usize) {
        if count == spare {
            self.read_size = (self.read_size * 2).min(READ_SIZE_MAX);
        } else if count < self.read_size / 4 {
            self.read_size = (self.read_size / 2).max(READ_SIZE_MIN);
        }
    }

    /// Releases the block while the reader is idle and has nothing buffered.
    fn release(&mut self) {
        if !self.buffer.is_empty() {
            return;
        }
        let mut block = std::mem::take(&mut self.buffer);
        // The block can only be reused if no frame still refers to it.
        let unshared = block.try_reclaim(READ_SIZE_MIN);
        if unshared && block.capacity() <= SPARE_SIZE_MAX {
            SPARE.set(Some(block));
        }
    }
}

impl fmt::Debug for FrameReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FrameReader({} buffered)", self.buffer.len())
    }
}

#[cfg(feature = "sim")]
#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use super::*;
    use crate::sim::Simulation;
    use crate::{Chunk, ChunkWriter, Listener, connect, timeout};

    const SIZE_MAX: ByteCount = ByteCount::mib(100);
    const SHORT: Duration = Duration::from_millis(50);

    /// Returns a connected reader and writer, and a guard that keeps the other two halves alive.
    async fn pair() -> (FrameReader, ChunkWriter, impl Drop) {
        struct Rest(
            #[expect(dead_code, reason = "kept alive")] FrameReader,
            ChunkWriter,
        );
        impl Drop for Rest {
            fn drop(&mut self) {
                assert_eq!(self.1.queued(), ByteCount::ZERO);
            }
        }
        let listener = Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let client = connect(listener.local_addr()).await.unwrap();
        let accepted = listener.accept().await.unwrap();
        let (reader, back) = accepted.into_connection().unwrap().split();
        let (rest, writer) = client.split();
        (reader, writer, Rest(rest, back))
    }

    async fn send(writer: &mut ChunkWriter, bytes: &[u8]) {
        writer.queue(Chunk::Memory(Bytes::copy_from_slice(bytes)));
        writer.flush().await.unwrap();
    }

    async fn assert_no_frame(reader: &mut FrameReader) {
        let waited = timeout(SHORT, reader.frame(SIZE_MAX)).await;
        assert!(waited.is_err(), "no frame is complete");
    }

    #[test]
    fn a_simulation_does_not_inherit_the_spare_block() {
        SPARE.set(Some(BytesMut::with_capacity(2 * READ_SIZE_MIN)));
        Simulation::new(1).block_on(async {
            let (mut reader, mut writer, _rest) = pair().await;
            send(&mut writer, &100_i32.to_be_bytes()).await;
            assert_no_frame(&mut reader).await;
            assert_eq!(reader.buffer.capacity(), READ_SIZE_MIN);
        });
    }

    #[test]
    fn an_announced_length_alone_allocates_little_memory() {
        Simulation::new(1).block_on(async {
            let (mut reader, mut writer, _rest) = pair().await;
            let announced: i32 = 50 * 1024 * 1024;
            send(&mut writer, &announced.to_be_bytes()).await;
            assert_no_frame(&mut reader).await;
            assert!(reader.buffer.capacity() <= 2 * READ_SIZE_MIN);
            for sent in [10_000, 50_000, 100_000, 200_000] {
                let before = reader.buffer.len();
                send(&mut writer, &vec![7; sent - before]).await;
                assert_no_frame(&mut reader).await;
                assert_eq!(reader.buffer.len(), sent + if before == 0 { 4 } else { 0 });
                let capacity = reader.buffer.capacity();
                let bound = 2 * reader.buffer.len() + 2 * READ_SIZE_MIN;
                assert!(capacity <= bound, "{capacity} for {sent}");
            }
        });
    }

    #[test]
    fn a_frame_is_not_reallocated_after_its_first_mebibyte() {
        Simulation::new(1).block_on(async {
            let (mut reader, mut writer, _rest) = pair().await;
            let size = 40 << 20;
            let announced = i32::try_from(size).unwrap();
            send(&mut writer, &announced.to_be_bytes()).await;
            let sending = async {
                for _ in 0..40 {
                    send(&mut writer, &vec![7; 1 << 20]).await;
                }
                std::future::pending::<()>().await;
            };
            let mut blocks = std::collections::BTreeSet::new();
            let reading = async {
                loop {
                    if reader.has_frame() {
                        break reader.take_frame(size).unwrap();
                    }
                    reader.fill(Some(LENGTH_SIZE + size)).await.unwrap();
                    if reader.buffer.len() > 2 << 20 {
                        blocks.insert(reader.buffer.as_ptr().addr());
                    }
                }
            };
            let crate::Either::Left(frame) = crate::race(reading, sending).await else {
                panic!("sending never ends")
            };
            assert_eq!(frame.len(), size);
            assert_eq!(blocks.len(), 1);
        });
    }

    #[test]
    fn an_idle_reader_holds_no_block() {
        Simulation::new(1).block_on(async {
            let (mut reader, mut writer, _rest) = pair().await;
            assert_no_frame(&mut reader).await;
            assert_eq!(reader.buffer.capacity(), 0);
            send(&mut writer, b"\0\0\0\x03abc").await;
            let frame = reader.frame(SIZE_MAX).await.unwrap().unwrap();
            assert_no_frame(&mut reader).await;
            assert_eq!(reader.buffer.capacity(), 0);
            assert_eq!(frame, &b"abc"[..]);
        });
    }

    #[test]
    fn a_small_frame_alone_in_a_large_block_is_copied_out_of_it() {
        Simulation::new(1).block_on(async {
            let (mut reader, mut writer, _rest) = pair().await;
            reader.read_size = 64 * 1024;
            send(&mut writer, b"\0\0\0\x03abc").await;
            let frame = reader.frame(SIZE_MAX).await.unwrap().unwrap();
            assert_eq!(frame, &b"abc"[..]);
            assert!(reader.buffer.capacity() >= 60 * 1024);
            let block = &mut reader.buffer;
            assert!(block.try_reclaim(64 * 1024), "the frame does not share it");
        });
    }

    #[test]
    fn a_large_frame_preallocates_the_block_for_the_next() {
        Simulation::new(1).block_on(async {
            let (mut reader, mut writer, _rest) = pair().await;
            let size = 300_000;
            let mut frame = i32::try_from(size).unwrap().to_be_bytes().to_vec();
            frame.resize(4 + size, 7);
            let mut grown = Vec::new();
            for _ in 0..2 {
                send(&mut writer, &frame[..100_000]).await;
                assert_no_frame(&mut reader).await;
                grown.push(reader.buffer.capacity());
                let rest = crate::race(reader.frame(SIZE_MAX), async {
                    send(&mut writer, &frame[100_000..]).await;
                    std::future::pending::<()>().await;
                });
                assert!(matches!(rest.await, crate::Either::Left(Ok(Some(_)))));
            }
            assert!(
                grown[0] < size,
                "the first frame is not preallocated: {grown:?}"
            );
            assert!(
                grown[1] >= size,
                "the second frame is preallocated: {grown:?}"
            );
        });
    }
}
