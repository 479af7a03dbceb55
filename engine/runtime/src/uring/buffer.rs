//! Aligned buffers. Write buffers come from the shard's arena, falling back to the heap. Read buffers
//! always come from the heap.

use std::ops::Range;
use std::rc::Rc;

use glommio::io::DmaBuffer;

use super::arena::{Arena, Block};

/// An exclusively owned, block-aligned buffer.
pub(crate) enum AlignedBuffer {
    Arena(Block),
    Heap(DmaBuffer),
}

impl AlignedBuffer {
    /// Allocates a buffer with stale content, from the arena if possible.
    pub(super) fn take(arena: &Rc<Arena>, len: usize) -> Self {
        let block = arena.take(len);
        block.map_or_else(|| Self::from_heap(len), Self::Arena)
    }

    /// Allocates a buffer outside the arena.
    pub(super) fn from_heap(len: usize) -> Self {
        // This function needs no executor, but panics for an empty buffer.
        let mut buffer = glommio::allocate_dma_buffer_global(len.max(1));
        buffer.trim_to_size(len);
        Self::Heap(buffer)
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            Self::Arena(block) => block.as_slice(),
            Self::Heap(buffer) => buffer.as_bytes(),
        }
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        match self {
            Self::Arena(block) => block.as_mut_slice(),
            Self::Heap(buffer) => buffer.as_bytes_mut(),
        }
    }
}

/// The result of a direct read, trimmed to the requested range.
#[derive(Clone)]
pub(crate) struct ReadBuffer {
    blocks: Rc<AlignedBuffer>,
    range: Range<usize>,
}

impl ReadBuffer {
    /// Selects `len` bytes starting at `skip`, clamped to the `filled` bytes that were read.
    pub(super) fn trimmed(blocks: AlignedBuffer, filled: usize, skip: usize, len: usize) -> Self {
        let end = skip.saturating_add(len).min(filled);
        Self {
            blocks: Rc::new(blocks),
            range: skip.min(end)..end,
        }
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        let content = self.blocks.as_slice().get(self.range.clone());
        content.expect("the range was clamped to the buffer")
    }
}
