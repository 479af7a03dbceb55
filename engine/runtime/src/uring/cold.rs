//! Direct reads of file ranges that are not in the page cache.

use std::io;
use std::ops::Range;

use types::ByteCount;
use types::size::block_ceil;

use super::buffer::ReadBuffer;
use super::direct::DirectFile;
use super::task::Task;
use super::{context, task};
use crate::contract::Queue;
use crate::semaphore::Permit;

/// The size of one direct read.
pub(super) const PIECE: u64 = 128 * 1024;

/// The size of a read that is not charged to the shard's read-ahead memory.
pub(super) const PIECE_SPARE: u64 = 64 * 1024;

/// The maximum number of reads per connection that are in flight or waiting to be sent.
pub(super) const AHEAD_MAX: usize = 2;

/// An in-flight direct read of a range that is not in the page cache.
///
/// These reads are small and few, because a commit round's write queues behind them in the disk.
/// See docs/decisions/0016-where-a-shard-sleeps.md for measurements.
pub(super) struct ColdRead {
    until: u64,
    len: usize,
    reading: Task<io::Result<ReadBuffer>>,
    memory: Option<Permit>,
}

/// The result of a direct read, with the permit that accounts for its memory.
pub(super) struct ColdBytes {
    buffer: ReadBuffer,
    _memory: Option<Permit>,
}

impl ColdRead {
    /// Starts reading the beginning of a range in the background, while earlier reads are being
    /// sent.
    ///
    /// Returns `None` if the shard's read-ahead memory is exhausted and the connection already has
    /// a read outstanding.
    pub(super) fn start(file: &DirectFile, range: Range<u64>, nothing_ahead: bool) -> Option<Self> {
        let position = range.start;
        let until = |piece| block_ceil(position + piece).min(range.end);
        let size = until(PIECE) - position;
        let memory = context::with(|context| context.cold.memory.try_acquire(size));
        let until = match &memory {
            Some(_) => until(PIECE),
            None if nothing_ahead => until(PIECE_SPARE),
            None => return None,
        };
        let len = ByteCount(until - position).as_usize();
        let turn = context::with(|context| context.cold.under_way.acquire(1));
        let file = file.clone();
        // Use a separate task, so that the permit is released when the read completes even if the
        // socket is blocked.
        let reading = task::spawn(Queue::Throughput, async move {
            let _turn = turn.await;
            file.read_at(position, len).await
        });
        Some(Self {
            until,
            len,
            reading,
            memory,
        })
    }

    /// Returns the end position of the read.
    pub(super) fn until(&self) -> u64 {
        self.until
    }

    /// Waits for the read to complete.
    ///
    /// Fails with `UnexpectedEof` if the file is too short.
    pub(super) async fn finish(self) -> io::Result<ColdBytes> {
        let buffer = self.reading.await?;
        if buffer.as_slice().len() < self.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(ColdBytes {
            buffer,
            _memory: self.memory,
        })
    }
}

impl ColdBytes {
    pub(super) fn as_slice(&self) -> &[u8] {
        self.buffer.as_slice()
    }
}
