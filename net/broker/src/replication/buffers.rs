//! Limits a shard's memory for records in transit between replicas.
//!
//! In addition to this memory, each connection holds the one frame that it is sending or receiving.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, Permit, Semaphore, Watch, race};
use types::{ByteCount, Monotonic};

/// Records that wait this long for their log are dropped and fetched again. The shorter limit
/// applies while other partitions, whose disk may be healthy, wait for the memory.
const KEEP_MAX: Duration = Duration::from_secs(2);
const KEEP_CONTENDED_MAX: Duration = Duration::from_millis(300);

/// Records below this size are copied before they wait in a backlog, and are charged this overhead.
const DETACHED_SIZE_MAX: usize = 64 * 1024;
const DETACHED_OVERHEAD: u64 = 256;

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
    /// The time at which they entered a backlog.
    pub(super) queued_at: Option<Monotonic>,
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
        Frame::charge(&self.received, self.read.capacity(), size.0)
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
        Self {
            bytes,
            frame,
            queued_at: None,
        }
    }

    /// Returns whether the records can wait in a backlog, and still leave memory for receiving those
    /// of other disks.
    pub(super) fn may_wait(&self) -> bool {
        let has_room = |it: &Frame| it.received.get() <= it.received_max / 4 * 3;
        self.bytes.is_empty() || self.frame.as_deref().is_none_or(has_room)
    }

    /// Copies small records out of their frame, so that a waiting stream does not keep the frames of
    /// all other partitions in memory.
    pub(super) fn detach(self) -> Self {
        let Some(frame) = self
            .frame
            .as_ref()
            .filter(|_| self.bytes.len() < DETACHED_SIZE_MAX)
        else {
            return self;
        };
        let size = ByteCount::of(&self.bytes).0 + DETACHED_OVERHEAD;
        let own = Frame::charge(&frame.received, frame.received_max, size);
        Self::of(&own, Bytes::copy_from_slice(&self.bytes))
    }

    /// Waits until the records have been kept for too long.
    pub(super) async fn overdue(&self) {
        let since = self.queued_at.unwrap_or_else(runtime::now);
        runtime::sleep_until(since.after(KEEP_CONTENDED_MAX)).await;
        if let Some(frame) = &self.frame {
            let contended = frame.received.wait_until(|&size| size > frame.received_max);
            race(contended, runtime::sleep_until(since.after(KEEP_MAX))).await;
        }
    }
}

impl Frame {
    fn charge(received: &Rc<Watch<u64>>, received_max: u64, size: u64) -> Rc<Self> {
        received.update(|received| *received += size);
        let received = Rc::clone(received);
        Rc::new(Self {
            received,
            received_max,
            size,
        })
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
    fn detached_records_release_their_frame() {
        let buffers = Buffers::new(ByteCount::mib(8));
        let records = Records::of(&buffers.receive(ByteCount::mib(4)), Bytes::from("abc")).detach();
        assert_eq!(records.bytes, "abc");
        assert_eq!(buffers.size(), ByteCount(3 + DETACHED_OVERHEAD));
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
