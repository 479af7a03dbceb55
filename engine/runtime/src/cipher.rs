//! The record layer between a socket and the two halves of its connection.
//!
//! This crate moves the bytes, and a [`Cipher`] transforms them. A plaintext connection has no
//! cipher, so it keeps its zero-copy paths.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use types::ByteCount;
pub use types::cipher::{Cipher, Records};

use crate::chunk::{Chunk, SendQueue};

/// The maximum amount of plaintext in one record, as in TLS.
pub(crate) const RECORD_SIZE_MAX: usize = 16 * 1024;

/// The smallest read from the socket. It fits a whole record.
const READ_SIZE_MIN: usize = RECORD_SIZE_MAX + 1024;

/// The most that is decrypted, encrypted or read from a file at a time.
pub(crate) const BATCH_SIZE: usize = 128 * 1024;

/// The most that a cipher may leave unprocessed or unsent. A handshake message has at most 64 KiB.
const PENDING_SIZE_MAX: usize = 2 * BATCH_SIZE;

/// Returns an empty buffer for bytes that a cipher copies in or out. It does not start on a page
/// boundary.
///
/// rustls copies each record through an allocation of its own, after a header of a few bytes. On
/// AMD Zen 3, glibc's `memcpy` is twenty times slower if the destination is 1 to 31 bytes further
/// into its page than the source (glibc bug 30994), which would be true of every record.
pub(crate) fn unaligned_buffer(capacity: usize) -> BytesMut {
    const OFFSET: usize = 256;
    let mut buffer = BytesMut::with_capacity(OFFSET + capacity);
    buffer.resize(OFFSET, 0);
    buffer.advance(OFFSET);
    buffer
}

/// A cipher with its buffers, all of which are unallocated while the connection is idle.
pub(crate) struct Encrypted {
    pub(crate) cipher: Box<dyn Cipher>,
    pub(crate) records: Records,
    /// Decrypted bytes that did not fit into the reader's block.
    overflow: BytesMut,
}

/// The state that the two halves of an encrypted connection share.
pub(crate) type SharedCipher = Rc<RefCell<Encrypted>>;

impl Encrypted {
    /// Starts a session. `received` holds the bytes that were read before it.
    pub(crate) fn new(cipher: Box<dyn Cipher>, received: &[u8]) -> Self {
        Self {
            cipher,
            records: Records {
                incoming: received.into(),
                outgoing: BytesMut::new(),
            },
            overflow: BytesMut::new(),
        }
    }

    /// Reads plaintext into the spare capacity of `buffer`, with the contract of a backend's
    /// `poll_read`.
    pub(crate) fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
        mut socket: impl FnMut(&mut Context<'_>, &mut BytesMut) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let (before, spare) = (buffer.len(), buffer.capacity() - buffer.len());
        if !self.overflow.is_empty() {
            let count = spare.min(self.overflow.len());
            buffer.extend_from_slice(&self.overflow[..count]);
            self.overflow.advance(count);
            if self.overflow.is_empty() {
                self.overflow = BytesMut::new();
            }
            return Poll::Ready(Ok(count));
        }
        let mut received = 0;
        while buffer.len() == before && !self.cipher.is_closed_by_peer() {
            if received >= BATCH_SIZE {
                // A peer that only sends records without data must not monopolize the shard.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let count = ready!(self.poll_receive(context, spare, &mut socket))?;
            if count == 0 {
                // Many clients close without a closing record. Frames reveal any truncation.
                break;
            }
            received += count;
            self.decrypt(buffer)?;
        }
        Poll::Ready(Ok(buffer.len() - before))
    }

    /// Reads about `size` bytes from the socket into the incoming records.
    pub(crate) fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        size: usize,
        mut socket: impl FnMut(&mut Context<'_>, &mut BytesMut) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let kept = &self.records.incoming;
        let mut block = BytesMut::with_capacity(kept.len() + size.clamp(READ_SIZE_MIN, BATCH_SIZE));
        block.extend_from_slice(kept);
        let count = ready!(socket(context, &mut block))?;
        self.records.incoming = block;
        Poll::Ready(Ok(count))
    }

    /// Decrypts all complete records. What does not fit into `buffer` is kept for the next read,
    /// because growing the buffer would copy a whole frame.
    pub(crate) fn decrypt(&mut self, buffer: &mut BytesMut) -> io::Result<()> {
        let overflow = &mut self.overflow;
        self.cipher.decrypt(&mut self.records, &mut |plaintext| {
            let spare = buffer.capacity() - buffer.len();
            let (fitting, rest) = plaintext.split_at(spare.min(plaintext.len()));
            buffer.extend_from_slice(fitting);
            overflow.extend_from_slice(rest);
        })?;
        self.shrink();
        if self.records.incoming.len().max(self.records.outgoing.len()) > PENDING_SIZE_MAX {
            let text = "the peer sent too many TLS messages without data";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(())
    }

    /// Returns an upper bound on the plaintext that has left the socket and has not been read.
    pub(crate) fn unread(&self) -> usize {
        self.overflow.len() + self.records.incoming.len()
    }

    /// Frees the unused part of the block of incoming records.
    pub(crate) fn shrink(&mut self) {
        self.records.incoming = BytesMut::from(&self.records.incoming[..]);
    }

    /// Encrypts the memory chunks at the front of the queue, until a batch is full. Small chunks
    /// share a record. The chunks are only read, since other connections may be sending them too.
    pub(crate) fn encrypt(&mut self, queue: &mut SendQueue) -> io::Result<()> {
        let mut room = BATCH_SIZE.saturating_sub(self.records.outgoing.len());
        let expected = queue.size().as_usize().min(room);
        let capacity = expected + expected / 64 + 256;
        if self.records.outgoing.is_empty() {
            self.records.outgoing = unaligned_buffer(capacity);
        } else {
            self.records.outgoing.reserve(capacity);
        }
        let mut gathered = Vec::new();
        while room > 0
            && let Some(Chunk::Memory(bytes)) = queue.front()
        {
            let is_last = ByteCount::of(bytes) == queue.size();
            let count = if gathered.is_empty() && (is_last || bytes.len() >= RECORD_SIZE_MAX) {
                let count = bytes.len().min(room);
                self.cipher.encrypt(&mut self.records, &bytes[..count])?;
                count
            } else {
                let count = bytes.len().min(RECORD_SIZE_MAX - gathered.len());
                gathered.extend_from_slice(&bytes[..count]);
                count
            };
            if gathered.len() == RECORD_SIZE_MAX {
                self.cipher.encrypt(&mut self.records, &gathered)?;
                gathered.clear();
            }
            queue.advance(ByteCount::from(count).0);
            room = room.saturating_sub(count);
        }
        if !gathered.is_empty() {
            self.cipher.encrypt(&mut self.records, &gathered)?;
        }
        Ok(())
    }

    /// Returns whether enough is encrypted for one write.
    pub(crate) fn has_batch(&self) -> bool {
        self.records.outgoing.len() >= BATCH_SIZE / 2
    }

    pub(crate) fn take_outgoing(&mut self) -> Bytes {
        std::mem::take(&mut self.records.outgoing).freeze()
    }
}
