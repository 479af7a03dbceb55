//! A file that is read from its beginning to its end, a part of it in memory.

use std::io;

use bytes::{Buf, BytesMut};
use types::ByteCount;

use crate::journal::FoundFile;

/// The size of one read, in bytes.
const READ_SIZE: u64 = 256 * 1024;

/// The maximum number of concurrent reads. Read-ahead starts with one, because most files have few
/// chunks.
const READS_MAX: u64 = 4;

/// A sliding window over a file that is read sequentially, with read-ahead.
pub(super) struct Window<'a> {
    found: &'a FoundFile,
    /// The file position of `bytes`.
    start: u64,
    bytes: BytesMut,
    /// The number of concurrent reads for the next refill.
    reads: u64,
}

impl<'a> Window<'a> {
    pub(super) fn new(found: &'a FoundFile) -> Self {
        Self {
            found,
            start: 0,
            bytes: BytesMut::new(),
            reads: 1,
        }
    }

    /// Returns `length` bytes at `position`, or `None` if the file is too short, and discards
    /// everything before `position`.
    ///
    /// Panics if `position` has already been discarded.
    pub(super) async fn at(&mut self, position: u64, length: u64) -> io::Result<Option<&[u8]>> {
        let end = position.saturating_add(length);
        if end > self.found.size {
            return Ok(None);
        }
        assert!(self.start <= position, "a window only moves on");
        if position < self.end() {
            self.bytes
                .advance(ByteCount(position - self.start).as_usize());
        } else {
            self.bytes.clear();
        }
        self.start = position;
        while self.end() < end {
            self.read_on().await?;
        }
        Ok(self.bytes.get(..ByteCount(length).as_usize()))
    }

    fn end(&self) -> u64 {
        self.start + ByteCount::from(self.bytes.len()).0
    }

    /// Extends the window with several concurrent reads.
    async fn read_on(&mut self) -> io::Result<()> {
        let (found, from) = (self.found, self.end());
        let piece = |index: u64| {
            let position = from + index * READ_SIZE;
            let length = ByteCount(READ_SIZE.min(found.size - position)).as_usize();
            async move {
                let read = found.file.read_at(position, length).await?;
                if read.len() == length {
                    Ok(read)
                } else {
                    // The file has shrunk since it was opened.
                    Err(io::Error::from(io::ErrorKind::UnexpectedEof))
                }
            }
        };
        let pieces = (found.size - from).div_ceil(READ_SIZE).min(self.reads);
        self.reads = (self.reads * 2).min(READS_MAX);
        for read in runtime::join_all((0..pieces).map(piece).collect()).await {
            self.bytes.extend_from_slice(&read?);
        }
        Ok(())
    }
}
