//! The memory of one vectored write: whole blocks of a pool, and a copy of everything else.

use std::fmt;
use std::ops::Range;

use types::ByteCount;
use types::size::BLOCK_SIZE;

use crate::buffer::AlignedBuffer;
use crate::pool::{Blocks, Piece};

/// The content of one direct write, a non-zero number of whole blocks. It owns or shares all of its
/// memory, and none of it can change.
pub struct WriteBuffer {
    copied: AlignedBuffer,
    /// The used length of `copied`, which cannot be empty itself.
    copied_len: usize,
    shared: Vec<Shared>,
}

/// Blocks of a pool that are written between two copied blocks.
struct Shared {
    /// The number of copied bytes that precede them.
    after: usize,
    blocks: Blocks,
    range: Range<usize>,
}

impl WriteBuffer {
    /// Returns the size of the write.
    pub fn size(&self) -> ByteCount {
        let shared: usize = self.shared.iter().map(|it| it.range.len()).sum();
        ByteCount::from(self.copied_len + shared)
    }

    /// Returns the part of that size that was copied or is padding.
    pub fn copied_size(&self) -> ByteCount {
        ByteCount::from(self.copied_len)
    }

    /// Iterates over the content from index `from` on. No slice is empty, and each consists of
    /// whole, aligned blocks if `from` is the start of one.
    pub fn slices(&self, mut from: usize) -> impl Iterator<Item = &[u8]> {
        let (copied, _) = self.copied.split_at(self.copied_len);
        let (_, last) = copied.split_at(self.shared.last().map_or(0, |it| it.after));
        let mut done = 0;
        let others = self.shared.iter().flat_map(move |shared| {
            let before = std::mem::replace(&mut done, shared.after)..shared.after;
            let blocks = shared.blocks.as_ref().get(shared.range.clone());
            [copied.get(before), blocks].map(|it| it.expect("the range was gathered"))
        });
        others.chain([last]).filter_map(move |slice| {
            let (skipped, rest) = slice.split_at(from.min(slice.len()));
            from -= skipped.len();
            (!rest.is_empty()).then_some(rest)
        })
    }

    /// Copies the first `len` bytes of the last block.
    pub fn copy_last_block(&self, len: usize) -> Vec<u8> {
        let from = ByteCount(self.size().0 - BLOCK_SIZE).as_usize();
        let block = self.slices(from).next().expect("a write has a block");
        block.split_at(len).0.to_vec()
    }

    /// Returns references to the blocks that are not copied.
    #[cfg(feature = "sim")]
    pub(crate) fn shared_blocks(&self) -> Vec<Blocks> {
        self.shared.iter().map(|it| it.blocks.clone()).collect()
    }
}

impl From<AlignedBuffer> for WriteBuffer {
    fn from(copied: AlignedBuffer) -> Self {
        Self {
            copied_len: copied.len(),
            copied,
            shared: Vec::new(),
        }
    }
}

impl fmt::Debug for WriteBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WriteBuffer({} bytes)", self.size().0)
    }
}

/// Builds a [`WriteBuffer`] whose content is everything that was added, in order, and then zeros up
/// to a whole block. Alignment only decides how much of it is copied.
pub struct Gather<'a> {
    steps: Vec<Step<'a>>,
    len: usize,
    shared_len: usize,
}

enum Step<'a> {
    Copy(&'a [u8]),
    Share(&'a Blocks, Range<usize>),
}

impl<'a> Gather<'a> {
    /// Creates an empty builder with room for `count` additions.
    pub fn with_capacity(count: usize) -> Self {
        Self {
            steps: Vec::with_capacity(count),
            len: 0,
            shared_len: 0,
        }
    }

    /// Adds bytes that are copied.
    pub fn copy(&mut self, bytes: &'a [u8]) {
        if !bytes.is_empty() {
            self.len += bytes.len();
            self.steps.push(Step::Copy(bytes));
        }
    }

    /// Adds a piece. Its whole blocks are not copied if it is in a pool, and has the same alignment
    /// there as in this buffer.
    pub fn push(&mut self, piece: &'a Piece) {
        let block = ByteCount(BLOCK_SIZE).as_usize();
        let is_aligned = |&(_, start): &(&Blocks, usize)| start % block == self.len % block;
        let Some((blocks, start)) = piece.blocks().filter(is_aligned) else {
            return self.copy(piece);
        };
        let floor = start / block * block;
        let until = (start + piece.len()) / block * block;
        let prefix = blocks.as_ref().split_at(start).0.split_at(floor).1;
        let from = if floor < until && self.take_back(prefix) {
            floor
        } else {
            start.next_multiple_of(block)
        };
        if from >= until {
            return self.copy(piece);
        }
        self.copy(piece.split_at(from.saturating_sub(start)).0);
        self.len += until - from;
        self.shared_len += until - from;
        self.steps.push(Step::Share(blocks, from..until));
        self.copy(piece.split_at(until - start).1);
    }

    /// Removes `suffix` from the end, if the last bytes to copy are the same.
    fn take_back(&mut self, suffix: &[u8]) -> bool {
        if let Some(Step::Copy(last)) = self.steps.last_mut()
            && let Some(rest) = last.strip_suffix(suffix)
        {
            *last = rest;
            self.len -= suffix.len();
            return true;
        }
        suffix.is_empty()
    }

    /// Makes the copies. Panics if nothing was added.
    pub fn finish(self) -> WriteBuffer {
        assert!(self.len > 0, "a write must not be empty");
        let block = ByteCount(BLOCK_SIZE).as_usize();
        let copied_len = (self.len - self.shared_len).next_multiple_of(block);
        let mut shared = Vec::new();
        let copied = AlignedBuffer::filled(copied_len.max(block), |mut buffer| {
            let mut after = 0;
            for step in self.steps {
                match step {
                    Step::Copy(bytes) => {
                        let (target, rest) = buffer.split_at_mut(bytes.len());
                        target.copy_from_slice(bytes);
                        (buffer, after) = (rest, after + bytes.len());
                    }
                    Step::Share(blocks, range) => shared.push(Shared {
                        after,
                        blocks: blocks.clone(),
                        range,
                    }),
                }
            }
            after
        });
        WriteBuffer {
            copied,
            copied_len,
            shared,
        }
    }
}
