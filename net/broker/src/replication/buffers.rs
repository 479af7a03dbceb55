//! Limits a shard's memory for records in transit between replicas.
//!
//! In addition to this memory, each connection holds the one frame that it is sending or receiving.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, Permit, Semaphore, Watch, race};
use types::ByteCount;

/// Records that wait this long for their log are dropped and fetched again. The shorter limit
/// applies while other partitions, whose disk may be healthy, wait for the memory.
const KEEP_MAX: Duration = Duration::from_secs(2);
const KEEP_CONTENDED_MAX: Duration = Duration::from_millis(300);

/// The memory is split evenly between the partitions that the shard follows and those that it
/// leads.
#[derive(Debug)]
pub(super) struct Buffers {
    /// The size of received frames whose records have not all been appended.
    received: Rc<Watch<u64>>,
    /// Permits for records that have been read from disk but not yet sent.
    read: Semaphore,
}

/// A received frame, which is charged until all of its records are dropped.
#[derive(Debug)]
pub(super) struct Frame {
    received: Rc<Watch<u64>>,
    received_max: u64,
    size: u64,
}

/// The records of one partition. They keep their whole frame in memory.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) bytes: Bytes,
    frame: Option<Rc<Frame>>,
}

impl Buffers {
    pub(super) fn new(size_max: ByteCount) -> Self {
        Self {
            received: Rc::new(Watch::new(0)),
            read: Semaphore::new(size_max.0 / 2),
        }
    }

    /// Returns the bytes in use.
    pub(super) fn size(&self) -> ByteCount {
        ByteCount(self.received.get() + self.read.capacity() - self.read.available())
    }

    /// Returns whether received records take more than their share.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.received.get() > self.read.capacity()
    }

    /// Waits until there is memory for another frame. Meanwhile, TCP applies backpressure to the
    /// leader.
    pub(super) async fn wait_to_receive(&self) {
        let size_max = self.read.capacity();
        self.received.wait_until(|&size| size <= size_max).await;
    }

    pub(super) fn receive(&self, size: ByteCount) -> Rc<Frame> {
        self.received.update(|received| *received += size.0);
        let received = Rc::clone(&self.received);
        Rc::new(Frame {
            received,
            received_max: self.read.capacity(),
            size: size.0,
        })
    }

    /// Waits for the memory for one disk read of up to `size`. `own` is the connection's private
    /// reserve, which may be smaller, so a stalled connection cannot block the others.
    pub(super) async fn reserve_read(&self, own: &Semaphore, size: ByteCount) -> Permit {
        let [shared, own] = [&self.read, own].map(|it| it.acquire(size.0.min(it.capacity())));
        let (Either::Left(permit) | Either::Right(permit)) = race(shared, own).await;
        permit
    }
}

impl Records {
    pub(super) fn of(frame: &Rc<Frame>, bytes: Bytes) -> Self {
        let frame = Some(Rc::clone(frame));
        Self { bytes, frame }
    }

    /// Waits until the records have been kept for too long.
    pub(super) async fn overdue(&self) {
        runtime::sleep(KEEP_CONTENDED_MAX).await;
        if let Some(frame) = &self.frame {
            let contended = frame.received.wait_until(|&size| size > frame.received_max);
            race(
                contended,
                runtime::sleep(KEEP_MAX.saturating_sub(KEEP_CONTENDED_MAX)),
            )
            .await;
        }
    }
}

impl Drop for Frame {
    fn drop(&mut self) {
        self.received.update(|received| *received -= self.size);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn receiving_pauses_while_unappended_records_exceed_the_budget() {
        let buffers = Buffers::new(ByteCount::mib(8));
        let waiting = |()| Records::of(&buffers.receive(ByteCount::mib(4)), Bytes::new());
        let [first, _second] = [(), ()].map(waiting);
        let mut ready = pin!(buffers.wait_to_receive());
        assert!(poll(ready.as_mut()).is_pending());
        assert!(buffers.is_overdrawn());
        drop(first);
        assert!(!buffers.is_overdrawn());
        assert!(poll(ready.as_mut()).is_ready());
        assert_eq!(buffers.size(), ByteCount::mib(4));
    }

    #[test]
    fn a_stalled_follower_blocks_only_its_own_reads() {
        let buffers = Buffers::new(ByteCount(4));
        let (stalled, other) = (Semaphore::new(1), Semaphore::new(1));
        let held = [(); 3].map(|()| poll(pin!(buffers.reserve_read(&stalled, ByteCount(1)))));
        assert!(held.iter().all(Poll::is_ready));
        assert!(poll(pin!(buffers.reserve_read(&stalled, ByteCount(1)))).is_pending());
        assert!(poll(pin!(buffers.reserve_read(&other, ByteCount(1)))).is_ready());
    }
}
