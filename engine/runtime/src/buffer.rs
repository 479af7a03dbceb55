//! Buffers for direct I/O: exclusively owned ones for writes, and shared ones returned by reads.

use std::fmt;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use types::size::BLOCK_SIZE;

backend_enum! { AlignedBufferBackend of AlignedBuffer }

/// A block-aligned, fully initialized buffer for one direct write.
///
/// Its length is a non-zero multiple of [`BLOCK_SIZE`].
pub struct AlignedBuffer(AlignedBufferBackend);

impl AlignedBuffer {
    /// Allocates a buffer of `len` zero bytes.
    ///
    /// Panics if `len` is zero or not a multiple of [`BLOCK_SIZE`].
    pub fn zeroed(len: usize) -> Self {
        Self::filled(len, |_| 0)
    }

    /// Allocates a buffer of `len` bytes and calls `fill`, which writes a prefix and returns its
    /// length. The rest is zeroed.
    ///
    /// `fill` sees stale memory and must overwrite the whole prefix, or stale bytes end up on disk.
    ///
    /// Panics like [`AlignedBuffer::zeroed`], or if `fill` returns more than `len`.
    pub fn filled(len: usize, fill: impl FnOnce(&mut [u8]) -> usize) -> Self {
        let block = usize::try_from(BLOCK_SIZE).expect("the block size fits in usize");
        assert!(len > 0, "an aligned buffer must not be empty");
        assert!(
            len.is_multiple_of(block),
            "{len} is not a multiple of the block size"
        );
        let mut buffer = Self(dispatch!(AlignedBufferBackend => take_buffer(len)));
        let used = fill(&mut buffer);
        let rest = buffer.get_mut(used..);
        rest.expect("`fill` must not report more than the buffer's length")
            .fill(0);
        buffer
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        on_backend!(&self.0, AlignedBufferBackend, buffer => buffer.as_slice())
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        on_backend!(&mut self.0, AlignedBufferBackend, buffer => buffer.as_mut_slice())
    }
}

impl fmt::Debug for AlignedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuffer({} bytes)", self.len())
    }
}

backend_enum! { #[derive(Clone)] pub(crate) ReadBufferBackend of ReadBuffer }

/// The result of a direct read, which is shorter than requested at the end of the file.
///
/// Clones share the memory.
#[derive(Clone)]
pub struct ReadBuffer(pub(crate) ReadBufferBackend);

impl ReadBuffer {
    /// Copies the content into a [`Bytes`], which can be sent to other shards.
    pub fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self)
    }
}

impl Deref for ReadBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        on_backend!(&self.0, ReadBufferBackend, buffer => buffer.as_slice())
    }
}

impl fmt::Debug for ReadBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReadBuffer({} bytes)", self.len())
    }
}
