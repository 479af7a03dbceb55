//! A shard's reads, writes and syncs in flight, which its ring or its disk threads carry out.

#![expect(
    unsafe_code,
    reason = "the kernel accesses buffers whose lifetime this module guarantees"
)]

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use slab::Slab;
use types::{ByteCount, Monotonic};

use super::buffer::AlignedBuffer;
use super::descriptor::Descriptor;
use super::disk_call::Call;
use super::disk_ring::DiskRing;
use super::disk_threads::DiskThreads;
use crate::gather::WriteBuffer;
use crate::waiters::store_waker;

/// The number of slices that one vectored write accepts, `IOV_MAX`. A buffer with more results in a
/// short write, which the caller continues.
const SLICES_MAX: usize = 1024;

/// The shard's disk operations.
pub(super) struct Disk {
    pub(super) driver: Driver,
    operations: RefCell<Operations>,
    is_offloading: Cell<bool>,
}

/// The ring or the threads that execute the operations.
pub(super) enum Driver {
    Ring(Box<DiskRing>),
    Threads(DiskThreads),
}

/// The operations in flight.
///
/// 1. A slot keeps its file and buffer alive from before submission until the completion arrives.
#[derive(Default)]
struct Operations {
    slots: Slab<Slot>,
    in_flight: usize,
}

struct Slot {
    state: State,
    _file: Arc<Descriptor>,
    buffer: Option<Buffer>,
    pending_read: Option<Arc<Monotonic>>,
}

/// The memory that the kernel accesses during an operation.
enum Buffer {
    Read(AlignedBuffer),
    Appended(Vec<u8>),
    Write {
        buffer: WriteBuffer,
        _slices: Vec<libc::iovec>,
    },
}

enum State {
    Waiting(Option<Waker>),
    /// The future was dropped, but the completion is still outstanding.
    Abandoned,
    /// The result is `None` once the future has taken it.
    Done(Option<io::Result<usize>>),
}

impl Disk {
    pub(super) fn new(driver: Driver) -> Self {
        Self {
            driver,
            operations: RefCell::default(),
            is_offloading: Cell::new(false),
        }
    }

    /// Returns the eventfd to register with epoll for completion notifications.
    pub(super) fn eventfd(&self) -> BorrowedFd<'_> {
        match &self.driver {
            Driver::Ring(ring) => ring.eventfd(),
            Driver::Threads(threads) => threads.eventfd(),
        }
    }

    /// Keeps all operations off the shard's thread. Cached writes otherwise run there, and a ring
    /// starts its operations there, so that ext4 can wait for its journal to update the
    /// modification time.
    pub(super) fn offload(&self) {
        self.is_offloading.set(true);
    }

    pub(super) fn is_offloading(&self) -> bool {
        self.is_offloading.get()
    }

    /// Keeps a hung directory from stopping the operations of the others.
    pub(super) fn isolate(&self, directory: &Path, directories: usize) {
        if directories > 1 {
            self.offload();
        }
        match &self.driver {
            Driver::Ring(ring) => ring.allow_workers(directories),
            Driver::Threads(threads) => threads.reserve(directory),
        }
    }

    /// Fills `buffer[from..]` from `position + from`. Returns the buffer and the number of bytes
    /// read.
    pub(super) async fn read(
        self: Rc<Self>,
        file: &Arc<Descriptor>,
        mut buffer: AlignedBuffer,
        from: usize,
        position: u64,
    ) -> io::Result<(AlignedBuffer, usize)> {
        let (_, bytes) = buffer.as_mut_slice().split_at_mut(from);
        let call = Call::Read {
            len: u32::try_from(bytes.len()).map_err(io::Error::other)?,
            buffer: bytes.as_mut_ptr(),
            position: position + ByteCount::from(from).0,
        };
        match self.run(file, Some(Buffer::Read(buffer)), call).await {
            (count, Some(Buffer::Read(buffer))) => Ok((buffer, count?)),
            _ => unreachable!("a read returns its buffer"),
        }
    }

    /// Appends up to `len` bytes to a buffer, whose end must be block-aligned. Fails if it lacks
    /// the capacity.
    pub(super) async fn read_more(
        self: Rc<Self>,
        file: &Arc<Descriptor>,
        mut buffer: Vec<u8>,
        position: u64,
        len: usize,
    ) -> io::Result<Vec<u8>> {
        let spare = buffer.spare_capacity_mut().get_mut(..len);
        let call = Call::Read {
            len: u32::try_from(len).map_err(io::Error::other)?,
            buffer: spare
                .ok_or(io::ErrorKind::InvalidInput)?
                .as_mut_ptr()
                .cast(),
            position,
        };
        let done = self.run(file, Some(Buffer::Appended(buffer)), call).await;
        let (count, Some(Buffer::Appended(mut buffer))) = done else {
            unreachable!("a read returns its buffer");
        };
        let filled = buffer.len() + count?.min(len);
        // SAFETY: the kernel has initialized that many bytes of the spare capacity.
        unsafe { buffer.set_len(filled) };
        Ok(buffer)
    }

    /// Writes `buffer[from..]` at `position + from`. Returns the buffer and the number of bytes
    /// written.
    pub(super) async fn write(
        self: Rc<Self>,
        file: &Arc<Descriptor>,
        buffer: WriteBuffer,
        from: usize,
        position: u64,
    ) -> (WriteBuffer, io::Result<usize>) {
        let slices = slices_of(&buffer, from);
        let call = write_call(&slices, from, position);
        let buffer = Buffer::Write {
            buffer,
            _slices: slices,
        };
        match self.run(file, Some(buffer), call).await {
            (count, Some(Buffer::Write { buffer, .. })) => (buffer, count),
            _ => unreachable!("a write returns its buffer"),
        }
    }

    pub(super) async fn sync_data(self: Rc<Self>, file: &Arc<Descriptor>) -> io::Result<()> {
        self.run(file, None, Call::SyncData).await.0.map(drop)
    }

    /// Allocates space for a range and extends the file to cover it.
    pub(super) async fn allocate(
        self: Rc<Self>,
        file: &Arc<Descriptor>,
        position: u64,
        len: u64,
    ) -> io::Result<()> {
        let call = Call::Allocate { position, len };
        self.run(file, None, call).await.0.map(drop)
    }

    /// Starts a call that only points into `buffer`.
    fn run(
        self: Rc<Self>,
        file: &Arc<Descriptor>,
        buffer: Option<Buffer>,
        call: Call,
    ) -> Operation {
        let is_read = matches!(call, Call::Read { .. });
        let slot = Slot {
            state: State::Waiting(None),
            _file: Arc::clone(file),
            buffer,
            pending_read: is_read.then(|| file.pool().begin_read()),
        };
        let key = {
            let mut operations = self.operations.borrow_mut();
            operations.in_flight += 1;
            operations.slots.insert(slot)
        };
        match &self.driver {
            Driver::Ring(ring) => {
                let entry = call.entry(file.as_raw_fd());
                // SAFETY: the slot keeps the buffer and the file until completion (invariant 1).
                unsafe { ring.begin(key, entry, self.is_offloading()) };
            }
            // SAFETY: as above, and nothing accesses the buffer in a slot.
            Driver::Threads(threads) => unsafe { threads.begin(key, file, call) },
        }
        Operation { disk: self, key }
    }

    /// Returns whether the kernel has yet to accept operations. No event tells when it can.
    pub(super) fn is_behind(&self) -> bool {
        matches!(&self.driver, Driver::Ring(ring) if ring.is_behind())
    }

    /// Reaps completions, wakes their tasks, and returns the number of completions.
    pub(super) fn collect(&self) -> usize {
        let mut operations = self.operations.borrow_mut();
        let before = operations.in_flight;
        if before > 0 {
            let finish = |key, result| operations.finish(key, result);
            match &self.driver {
                Driver::Ring(ring) => ring.collect(finish),
                Driver::Threads(threads) => threads.collect(finish),
            }
        }
        before - operations.in_flight
    }

    /// Blocks until no operation is in flight, so that buffers can be freed when the thread exits.
    pub(super) fn drain(&self) {
        let mut operations = self.operations.borrow_mut();
        while operations.in_flight > 0 {
            let finish = |key, result| operations.finish(key, result);
            match &self.driver {
                Driver::Ring(ring) => ring.wait(finish),
                Driver::Threads(threads) => threads.wait(finish),
            }
        }
    }
}

impl Drop for Disk {
    /// Waits for in-flight operations, because the kernel may still access the buffers that are
    /// about to be freed.
    fn drop(&mut self) {
        self.drain();
    }
}

/// Like [`Disk::write`], but blocks the thread.
pub(super) fn write_now(
    file: &Descriptor,
    buffer: &WriteBuffer,
    from: usize,
    position: u64,
) -> io::Result<usize> {
    let slices = slices_of(buffer, from);
    // SAFETY: the slices point into the buffer, and both outlive the call.
    unsafe { write_call(&slices, from, position).run(file.as_raw_fd()) }
}

fn write_call(slices: &[libc::iovec], from: usize, position: u64) -> Call {
    Call::Write {
        slices: slices.as_ptr(),
        count: u16::try_from(slices.len()).expect("the slices are limited"),
        position: position + ByteCount::from(from).0,
    }
}

/// Describes a buffer from index `from` on. Moving the buffer does not move that memory.
fn slices_of(buffer: &WriteBuffer, from: usize) -> Vec<libc::iovec> {
    let describe = |slice: &[u8]| libc::iovec {
        iov_base: slice.as_ptr().cast_mut().cast(),
        iov_len: slice.len(),
    };
    buffer.slices(from).take(SLICES_MAX).map(describe).collect()
}

impl Operations {
    fn finish(&mut self, key: usize, result: io::Result<usize>) {
        self.in_flight -= 1;
        let slot = self
            .slots
            .get_mut(key)
            .expect("an operation keeps its slot until it completes");
        slot.pending_read = None;
        match std::mem::replace(&mut slot.state, State::Done(Some(result))) {
            State::Waiting(waker) => {
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            State::Abandoned => drop(self.slots.remove(key)),
            State::Done(_) => unreachable!("an operation completes only once"),
        }
    }
}

/// A future for an operation's result and buffer. Dropping it does not cancel the operation.
struct Operation {
    disk: Rc<Disk>,
    key: usize,
}

impl Future for Operation {
    type Output = (io::Result<usize>, Option<Buffer>);

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut operations = self.disk.operations.borrow_mut();
        let slot = operations.slots.get_mut(self.key);
        let slot = slot.expect("an operation has its slot");
        match &mut slot.state {
            State::Waiting(waker) => {
                store_waker(waker, context);
                Poll::Pending
            }
            State::Done(result) => {
                let result = result.take().expect("a finished future is not polled");
                Poll::Ready((result, slot.buffer.take()))
            }
            State::Abandoned => unreachable!("an abandoned operation is never polled"),
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        let mut operations = self.disk.operations.borrow_mut();
        let slot = operations.slots.get_mut(self.key);
        let Some(slot) = slot else { return };
        match &slot.state {
            State::Done(_) => drop(operations.slots.remove(self.key)),
            State::Waiting(_) | State::Abandoned => slot.state = State::Abandoned,
        }
    }
}
