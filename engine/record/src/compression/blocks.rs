//! Reads a body whose blocks can only be decoded whole, as those of snappy and lz4.

use std::io::{self, Read};

/// The blocks of a compressed body.
pub(crate) trait Blocks {
    type Block: Copy;

    /// Takes the next block, and returns it with the most that it can decompress to.
    fn next(&mut self) -> io::Result<Option<(Self::Block, usize)>>;

    /// Decodes a block and returns its size. A failure has no effect, so that it can be repeated with
    /// a larger `target`.
    fn decode(&mut self, block: Self::Block, target: &mut [u8]) -> io::Result<usize>;
}

/// Decodes each block into the caller's buffer if it fits, and otherwise into its own.
pub(crate) struct BlockReader<B> {
    blocks: B,
    buffer: Vec<u8>,
    unread: std::ops::Range<usize>,
}

impl<B> BlockReader<B> {
    pub(crate) fn new(blocks: B) -> Self {
        Self {
            blocks,
            buffer: Vec::new(),
            unread: 0..0,
        }
    }
}

impl<B: Blocks> Read for BlockReader<B> {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() && !target.is_empty() {
            let Some((block, size_max)) = self.blocks.next()? else {
                return Ok(0);
            };
            // After one block that did not fit, the others are not tried twice.
            if self.buffer.is_empty() {
                let (room, _) = target.split_at_mut(size_max.min(target.len()));
                match self.blocks.decode(block, room) {
                    // An empty block does not mean the end of the input.
                    Ok(0) => continue,
                    Err(_) if room.len() < size_max => {}
                    decoded => return decoded,
                }
            }
            if self.buffer.len() < size_max {
                self.buffer = vec![0; size_max];
            }
            let (room, _) = self.buffer.split_at_mut(size_max);
            self.unread = 0..self.blocks.decode(block, room)?;
        }
        let mut unread = self.buffer.get(self.unread.clone()).unwrap_or_default();
        let count = unread.read(target)?;
        self.unread.start += count;
        Ok(count)
    }
}

pub(crate) fn invalid_data(
    cause: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}
