//! Simulated I/O buffers: heap memory with the same alignment as real ones.

use bytes::Bytes;

/// The alignment of direct I/O, in bytes.
pub(super) const ALIGNMENT: usize = 4096;

/// The fill byte for new buffers, which exposes code that relies on them being zeroed.
const STALE: u8 = 0xA5;

/// A buffer that starts on a block boundary.
pub(crate) struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
    len: usize,
}

pub(crate) fn take_buffer(len: usize) -> AlignedBuffer {
    let memory = vec![STALE; len + ALIGNMENT];
    let address = memory.as_ptr().addr();
    let start = address.next_multiple_of(ALIGNMENT) - address;
    AlignedBuffer { memory, start, len }
}

impl AlignedBuffer {
    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.len]
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + self.len]
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ReadBuffer(pub(crate) Bytes);

impl ReadBuffer {
    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.0
    }
}
