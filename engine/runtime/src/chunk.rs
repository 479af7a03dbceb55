//! Outgoing data: bytes in memory or a range of a file.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf, Bytes};
use types::ByteCount;

use crate::file::FileReader;

/// A piece of a response. It is `Send`, so a fetch can pass file descriptors between shards instead
/// of copying data.
#[derive(Clone, Debug)]
pub enum Chunk {
    /// Reference-counted bytes in memory.
    Memory(Bytes),
    /// A range of a file, sent zero-copy if the backend supports it.
    File {
        reader: FileReader,
        /// The start of the range, in bytes.
        position: u64,
        /// The length in bytes. The whole range must already be written.
        length: u64,
    },
}

impl Chunk {
    pub fn size(&self) -> ByteCount {
        match self {
            Self::Memory(bytes) => ByteCount::of(bytes),
            Self::File { length, .. } => ByteCount(*length),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.size() == ByteCount::ZERO
    }

    /// Returns the bytes, reading them from the file if necessary.
    ///
    /// Fails on an I/O error, or with `UnexpectedEof` if the file has been truncated.
    pub async fn read(self) -> io::Result<Bytes> {
        match self {
            Self::Memory(bytes) => Ok(bytes),
            Self::File {
                reader,
                position,
                length,
            } => {
                let length = ByteCount(length).as_usize();
                let bytes = reader.read_at(position, length).await?;
                if bytes.len() < length {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                Ok(bytes)
            }
        }
    }
}

const _: () = {
    const fn assert_send<T: Send>() {}
    assert_send::<Chunk>();
};

/// A connection's unsent chunks, in order. None of them is empty.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    chunks: VecDeque<Chunk>,
    size: u64,
    /// Whether more data follows at once, so that the kernel need not send a partial segment.
    pub(crate) is_continued: bool,
}

impl SendQueue {
    /// Appends a chunk, unless it is empty.
    pub(crate) fn push(&mut self, chunk: Chunk) {
        if !chunk.is_empty() {
            self.size += chunk.size().0;
            self.chunks.push_back(chunk);
        }
    }

    pub(crate) fn front(&self) -> Option<&Chunk> {
        self.chunks.front()
    }

    /// Replaces the start of the file range at the front with its content.
    pub(crate) fn load_front(&mut self, content: Bytes) {
        let size = ByteCount::of(&content).0;
        self.advance(size);
        self.size += size;
        self.chunks.push_front(Chunk::Memory(content));
    }

    /// Returns the memory chunks at the front, up to the first file range.
    pub(crate) fn leading_memory(&self) -> impl Iterator<Item = &Bytes> {
        self.chunks.iter().map_while(|chunk| match chunk {
            Chunk::Memory(bytes) => Some(bytes),
            Chunk::File { .. } => None,
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.chunks.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Returns the total number of queued bytes.
    pub(crate) fn size(&self) -> ByteCount {
        ByteCount(self.size)
    }

    /// Removes the first `count` bytes after they have been sent.
    ///
    /// Panics if fewer bytes are queued.
    pub(crate) fn advance(&mut self, mut count: u64) {
        assert!(count <= self.size, "more was sent than was queued");
        self.size -= count;
        while count > 0 {
            let front = self
                .chunks
                .front_mut()
                .expect("`size` matches the queued chunks");
            let step = count.min(front.size().0);
            match front {
                Chunk::Memory(bytes) => bytes.advance(ByteCount(step).as_usize()),
                Chunk::File {
                    position, length, ..
                } => {
                    *position += step;
                    *length -= step;
                }
            }
            if front.is_empty() {
                self.chunks.pop_front();
            }
            count -= step;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advance_splits_chunks_and_tracks_the_size() {
        let mut queue = SendQueue::default();
        queue.push(Chunk::Memory(Bytes::from_static(b"abc")));
        queue.push(Chunk::Memory(Bytes::new()));
        queue.push(Chunk::Memory(Bytes::from_static(b"defg")));
        assert_eq!((queue.len(), queue.size()), (2, ByteCount(7)));
        queue.advance(5);
        let left: Vec<_> = queue.leading_memory().cloned().collect();
        assert_eq!(left, vec![Bytes::from_static(b"fg")]);
        assert_eq!(queue.size(), ByteCount(2));
        queue.advance(2);
        assert!(queue.is_empty());
        assert!(queue.front().is_none());
    }

    #[test]
    #[should_panic(expected = "more was sent than was queued")]
    fn advancing_past_the_end_panics() {
        SendQueue::default().advance(1);
    }
}
