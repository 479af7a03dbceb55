//! One direction of a connection. Written bytes arrive in order after a delay, in arbitrary pieces.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use types::ByteCount;

use crate::sim::rng::Rng;

/// The probability, per mille, of a short read or write.
const PARTIAL_PERMILLE: u16 = 250;

/// The most that a window grows to, as with a `tcp_rmem` of 6 MiB.
const WINDOW_MAX: usize = 3 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Open,
    /// The writer has shut down. The reader sees EOF at this time, after all data.
    Finished(Duration),
    /// The connection was reset. Reads return the data that had already arrived, and then fail.
    Reset,
}

#[derive(Debug)]
struct State {
    /// Unread data with its arrival time, in order.
    pieces: VecDeque<(Duration, Bytes)>,
    buffered: usize,
    /// The total number of bytes written. `read` is the total number read.
    written: u64,
    read: u64,
    window: usize,
    last_arrival: Duration,
    /// Data with an arrival time up to this one has been delivered.
    arrived_until: Duration,
    end: End,
    /// The time at which the link was cut. Data written since then arrives when the link is
    /// restored.
    cut_at: Option<Duration>,
    reader_gone: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl State {
    /// Returns the number of unread bytes that are due by `now`.
    fn arrived(&self, now: Duration) -> usize {
        let due = self.pieces.iter().take_while(|(at, _)| *at <= now);
        due.map(|(_, piece)| piece.len()).sum()
    }

    fn has_ended(&self, now: Duration) -> bool {
        match self.end {
            End::Open => false,
            End::Finished(at) => at <= self.cut_at.unwrap_or(now),
            End::Reset => self.cut_at.is_none(),
        }
    }

    /// Discards the data that was in transit when the connection was reset.
    fn drop_lost(&mut self) {
        let arrived_until = self.arrived_until;
        self.pieces.retain(|(arrival, _)| *arrival <= arrived_until);
        self.buffered = self.pieces.iter().map(|(_, piece)| piece.len()).sum();
    }
}

/// One direction of a connection, shared by its writer and its reader.
#[derive(Clone, Debug)]
pub(crate) struct Pipe(Arc<Mutex<State>>);

impl Pipe {
    pub(crate) fn new(window: usize) -> Self {
        assert!(window > 0, "the window must not be empty");
        Self(Arc::new(Mutex::new(State {
            pieces: VecDeque::new(),
            buffered: 0,
            written: 0,
            read: 0,
            window,
            last_arrival: Duration::ZERO,
            arrived_until: Duration::ZERO,
            end: End::Open,
            cut_at: None,
            reader_gone: false,
            reader: None,
            writer: None,
        })))
    }

    /// Waits for space in the window, and returns how many of the `wanted` bytes can be written.
    pub(crate) fn poll_writable(
        &self,
        context: &Context<'_>,
        wanted: usize,
        rng: &mut Rng,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.lock();
        // While the link is cut, the writer cannot detect that the peer has closed.
        let is_closed = state.end != End::Open || state.reader_gone;
        if is_closed && state.cut_at.is_none() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let available = state.window - state.buffered;
        if available == 0 {
            state.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(transfer_size(available.min(wanted), rng)))
    }

    /// Writes bytes that fit in the window and returns their arrival time. They arrive after
    /// `latency`, but never before earlier data.
    pub(crate) fn write(&self, bytes: Bytes, now: Duration, latency: Duration) -> Duration {
        let mut state = self.lock();
        let arrival = state.last_arrival.max(now + latency);
        state.last_arrival = arrival;
        state.buffered += bytes.len();
        state.written += ByteCount::of(&bytes).0;
        state.pieces.push_back((arrival, bytes));
        arrival
    }

    /// Reads delivered data into the buffer's spare capacity. Returns 0 on EOF.
    pub(crate) fn poll_read(
        &self,
        context: &Context<'_>,
        buffer: &mut BytesMut,
        now: Duration,
        rng: &mut Rng,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.lock();
        let state = &mut *state;
        let spare = buffer.capacity() - buffer.len();
        assert!(spare > 0, "the buffer must have spare capacity");
        let now = state.cut_at.unwrap_or(now);
        let arrived = state.arrived(now);
        if arrived == 0 {
            return match state.end {
                End::Reset if state.cut_at.is_none() => {
                    Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
                }
                End::Finished(at) if state.pieces.is_empty() && at <= now => Poll::Ready(Ok(0)),
                End::Open | End::Finished(_) | End::Reset => {
                    state.reader = Some(context.waker().clone());
                    Poll::Pending
                }
            };
        }
        let count = transfer_size(arrived.min(spare), rng);
        let mut left = count;
        while left > 0 {
            let (_, piece) = state
                .pieces
                .front_mut()
                .expect("at least `count` bytes have arrived");
            let step = left.min(piece.len());
            buffer.extend_from_slice(&piece[..step]);
            piece.advance(step);
            if piece.is_empty() {
                state.pieces.pop_front();
            }
            left -= step;
        }
        state.buffered -= count;
        state.read += ByteCount::from(count).0;
        if let Some(writer) = state.writer.take() {
            writer.wake();
        }
        Poll::Ready(Ok(count))
    }

    /// Grows the window for `count` bytes, and waits until they can be read or the stream has ended.
    pub(crate) fn poll_unread(
        &self,
        context: &Context<'_>,
        count: usize,
        now: Duration,
    ) -> Poll<()> {
        let mut state = self.lock();
        let now = state.cut_at.unwrap_or(now);
        if state.has_ended(now) || state.arrived(now) >= count {
            return Poll::Ready(());
        }
        state.window = state.window.max(count.min(WINDOW_MAX));
        if let Some(writer) = state.writer.take() {
            writer.wake();
        }
        state.reader = Some(context.waker().clone());
        Poll::Pending
    }

    /// Marks the data that is due by `now` as delivered, and wakes the reader.
    pub(crate) fn deliver(&self, now: Duration) {
        let reader = {
            let mut state = self.lock();
            if state.cut_at.is_some() {
                return;
            }
            state.arrived_until = state.arrived_until.max(now);
            state.reader.take()
        };
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Shuts down writing, and returns the time at which the reader sees EOF.
    pub(crate) fn finish(&self, now: Duration, latency: Duration) -> Duration {
        let mut state = self.lock();
        let at = state.last_arrival.max(now + latency);
        if state.end == End::Open {
            state.end = End::Finished(at);
        }
        at
    }

    /// Resets this direction, discarding data in transit.
    pub(crate) fn reset(&self) {
        let mut state = self.lock();
        state.end = End::Reset;
        state.drop_lost();
        let wakers = [state.reader.take(), state.writer.take()];
        drop(state);
        for waker in wakers.into_iter().flatten() {
            waker.wake();
        }
    }

    /// Ends this direction after a timeout. Each end has its own timer, so unlike a reset, this is
    /// noticed while the link is cut.
    pub(crate) fn expire(&self) {
        self.lock().cut_at = None;
        self.reset();
    }

    /// Stops delivery until the link is restored.
    pub(crate) fn cut(&self, now: Duration) {
        self.lock().cut_at.get_or_insert(now);
    }

    /// Resumes delivery, including data that was written while the link was cut.
    pub(crate) fn restore(&self, now: Duration) {
        let writer = {
            let mut state = self.lock();
            state.cut_at = None;
            if state.end == End::Reset {
                state.drop_lost();
            }
            state.writer.take()
        };
        if let Some(writer) = writer {
            writer.wake();
        }
        self.deliver(now);
    }

    /// Returns whether either socket still exists.
    pub(crate) fn is_used(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Records that the reader is gone, so that the next write fails.
    pub(crate) fn close_reader(&self) {
        let mut state = self.lock();
        state.reader_gone = true;
        let writer = state.writer.take();
        drop(state);
        if let Some(writer) = writer {
            writer.wake();
        }
    }

    /// Returns whether the end of the stream has reached the reader's host.
    pub(crate) fn has_ended(&self, now: Duration) -> bool {
        self.lock().has_ended(now)
    }

    /// Returns the total numbers of bytes written and read.
    pub(crate) fn transferred(&self) -> (u64, u64) {
        let state = self.lock();
        (state.written, state.read)
    }

    pub(crate) fn has_unread(&self) -> bool {
        !self.lock().pieces.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Picks the length of a read or write. It is usually all `possible` bytes, and occasionally fewer.
fn transfer_size(possible: usize, rng: &mut Rng) -> usize {
    if possible > 1 && rng.chance(PARTIAL_PERMILLE) {
        1 + rng.index(possible)
    } else {
        possible
    }
}
