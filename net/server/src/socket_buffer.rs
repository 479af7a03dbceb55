//! Bounds the growth of the socket buffers in which incomplete frames wait.
//!
//! A buffer grows one step at a time, while its sender fills each step quickly. Slow senders share
//! an allowance for more. Linux does not shrink a buffer, so a connection keeps its part of the
//! allowance until it ends.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use runtime::FrameReader;
use types::ByteCount;

/// A sender is slow if a step takes longer than this, which a single retransmission does not.
const STEP_TIME_MAX: Duration = Duration::from_millis(400);
const STEP: ByteCount = ByteCount::kib(256);

const ALLOWANCE_MIN: ByteCount = ByteCount::mib(16);

/// The bytes of slow frames for which a shard's sockets may still grow.
#[derive(Clone)]
pub(crate) struct SocketAllowance(Rc<Cell<u64>>);

impl SocketAllowance {
    pub(crate) fn for_pool(pool: ByteCount) -> Self {
        Self(Rc::new(Cell::new((pool.0 / 2).max(ALLOWANCE_MIN.0))))
    }
}

/// The receive buffer of one connection.
pub(crate) struct SocketBuffer {
    allowance: SocketAllowance,
    taken: Cell<u64>,
    /// Keeps a slow sender from gaining another step with each frame.
    is_slow: Cell<bool>,
}

impl SocketBuffer {
    pub(crate) fn new(allowance: SocketAllowance) -> Self {
        Self {
            allowance,
            taken: Cell::new(0),
            is_slow: Cell::new(false),
        }
    }

    /// Waits until a whole frame is in the socket, or forever if the buffer may not grow that far.
    pub(crate) async fn fill(&self, reader: &mut FrameReader, length: ByteCount) -> io::Result<()> {
        if length > STEP && !self.fill_quickly(reader, length).await? {
            if !self.take(length) {
                return std::future::pending().await;
            }
            // The allowance covers the steps so far, so one pause need not count against later frames.
            self.is_slow.set(false);
        }
        reader.wait_for_arrival(length).await
    }

    /// Waits until `size` bytes of a frame are in the socket. Returns `false` if the sender is slow.
    pub(crate) async fn fill_quickly(
        &self,
        reader: &mut FrameReader,
        size: ByteCount,
    ) -> io::Result<bool> {
        let mut target = ByteCount::ZERO;
        while target < size && !self.is_slow.get() {
            target = ByteCount(target.0 + STEP.0).min(size);
            match runtime::timeout(STEP_TIME_MAX, reader.wait_for_arrival(target)).await {
                Ok(arrived) => arrived?,
                Err(_) => self.is_slow.set(true),
            }
        }
        Ok(!self.is_slow.get())
    }

    /// Records the `time` that it took to read a frame, which can show that the sender is fast again.
    pub(crate) fn note_read(&self, length: ByteCount, time: Duration) {
        let steps = u32::try_from(length.0 / STEP.0).unwrap_or(u32::MAX);
        if self.is_slow.get() && time < STEP_TIME_MAX * steps {
            self.is_slow.set(false);
        }
    }

    /// Raises the connection's part of the allowance to `size`, and returns whether it could.
    fn take(&self, size: ByteCount) -> bool {
        let more = size.0.saturating_sub(self.taken.get());
        let Some(left) = self.allowance.0.get().checked_sub(more) else {
            return false;
        };
        self.allowance.0.set(left);
        self.taken.update(|taken| taken + more);
        true
    }
}

impl Drop for SocketBuffer {
    fn drop(&mut self) {
        self.allowance.0.update(|left| left + self.taken.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_keeps_its_largest_part_of_the_allowance_until_it_ends() {
        let allowance = SocketAllowance::for_pool(ByteCount::mib(40));
        let first = SocketBuffer::new(allowance.clone());
        let second = SocketBuffer::new(allowance);
        assert!(
            [10, 15, 1]
                .into_iter()
                .all(|it| first.take(ByteCount::mib(it)))
        );
        assert!(!second.take(ByteCount::mib(6)));
        assert!(second.take(ByteCount::mib(5)));
        drop(first);
        assert!(second.take(ByteCount::mib(20)));
    }
}
