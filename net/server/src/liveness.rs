//! Connection timeouts and the shutdown state of a connection.
//!
//! The two halves of a connection record what they are waiting for, but set no timers. The server
//! periodically sweeps all connections of the shard and aborts those that have timed out, so
//! requests need no timers.
//!
//! | state | timeout | error |
//! |---|---|---|
//! | no request in flight, and not muted | `idle_timeout` | [`Error::Idle`] |
//! | receiving a frame, with no progress | `frame_timeout` | [`Error::SlowWriter`] |
//! | sending a response, with no progress | `write_timeout` | [`Error::SlowReader`] |
//! | half-closed, with responses outstanding | `write_timeout` | [`Error::HalfClosed`] |
//!
//! Any progress resets the timeout, however slow it is. Progress is measured by the kernel's counts
//! of received and acknowledged bytes, because a socket only reports itself writable once much of
//! its buffer is free.
//!
//! Under memory pressure, stalled connections that hold memory are closed sooner. While frames wait
//! for memory held by other frames, `frame_timeout` drops to `pressure_timeout`, and a frame must
//! arrive at [`FRAME_RATE_MIN`] or faster. While they wait for memory held by responses,
//! `write_timeout` drops instead. A connection that is waiting for memory, for the service or for a
//! mute to end never times out, because the client is not at fault.
//!
//! Invariants:
//! 1. The stage only advances: open, draining, aborted.
//! 2. The first cause of an abort is kept.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use runtime::{Traffic, Transferred};
use types::{ByteCount, Monotonic};

use crate::error::Error;
use crate::memory::Pressure;
use crate::options::ServerOptions;
use crate::window::{store_waker, wake};

/// The minimum bytes per second at which a frame must arrive while others wait for its memory.
const FRAME_RATE_MIN: ByteCount = ByteCount::kib(16);

/// The state of the reading half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// Waiting for the start of the next frame.
    Idle { since: Monotonic },
    /// Waiting for the rest of a frame.
    Frame {
        since: Monotonic,
        /// The frame's declared length.
        length: ByteCount,
    },
    /// Waiting for the server: a window slot, the end of a mute, memory, or the service.
    Serving,
    /// The client shut down its side, or the server stopped reading.
    Ended { since: Monotonic },
}

/// The state of the writing half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writing {
    /// Waiting for a response to send.
    Idle { since: Monotonic },
    /// Waiting for the client to read.
    Sending {
        since: Monotonic,
        /// The number of bytes being flushed.
        queued: ByteCount,
    },
}

/// The other inputs to a timeout check, besides the states of the two halves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionStatus {
    /// The number of requests that were read but have no response yet.
    pub(crate) in_flight: usize,
    /// The end of the latest mute.
    pub(crate) muted_until: Monotonic,
    /// The shard's memory pressure.
    pub(crate) pressure: Pressure,
}

/// The socket's byte counts at the last sweep, and the time at which each last changed.
#[derive(Clone, Copy, Debug)]
struct Progress {
    counts: Transferred,
    received_at: Monotonic,
    acked_at: Monotonic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Open,
    Draining,
    Aborted,
}

/// The timeout and shutdown state of one connection.
pub(crate) struct Liveness {
    pub(crate) reading: Cell<Reading>,
    pub(crate) writing: Cell<Writing>,
    progress: Cell<Progress>,
    stage: Cell<Stage>,
    cause: RefCell<Option<Error>>,
    reading_waker: RefCell<Option<Waker>>,
    writing_waker: RefCell<Option<Waker>>,
}

impl Liveness {
    pub(crate) fn new(now: Monotonic) -> Self {
        Self {
            reading: Cell::new(Reading::Idle { since: now }),
            writing: Cell::new(Writing::Idle { since: now }),
            progress: Cell::new(Progress {
                counts: Transferred::default(),
                received_at: now,
                acked_at: now,
            }),
            stage: Cell::new(Stage::Open),
            cause: RefCell::new(None),
            reading_waker: RefCell::new(None),
            writing_waker: RefCell::new(None),
        }
    }

    /// Stops reading. Requests that were already read still get their responses.
    pub(crate) fn drain(&self) {
        self.advance(Stage::Draining);
    }

    /// Closes the connection immediately.
    pub(crate) fn abort(&self, cause: Error) {
        self.cause.borrow_mut().get_or_insert(cause); // Invariant 2.
        self.advance(Stage::Aborted);
    }

    /// Takes the cause of the abort, if there was one.
    pub(crate) fn take_cause(&self) -> Option<Error> {
        self.cause.borrow_mut().take()
    }

    /// Resolves when the reading half must stop accepting requests.
    pub(crate) async fn draining(&self) {
        poll_fn(|context| self.poll_stage(Stage::Draining, &self.reading_waker, context)).await;
    }

    /// Resolves when the reading half must stop immediately.
    pub(crate) async fn reading_aborted(&self) {
        poll_fn(|context| self.poll_stage(Stage::Aborted, &self.reading_waker, context)).await;
    }

    /// Resolves when the writing half must stop immediately.
    pub(crate) async fn writing_aborted(&self) {
        poll_fn(|context| self.poll_stage(Stage::Aborted, &self.writing_waker, context)).await;
    }

    /// Samples the socket's byte counts if the connection is waiting for the client.
    ///
    /// This costs a system call only while a frame or a response is being transferred.
    pub(crate) fn sample_progress(&self, now: Monotonic, traffic: &Traffic) {
        let sends = matches!(self.writing.get(), Writing::Sending { .. });
        let receives = matches!(self.reading.get(), Reading::Frame { .. });
        if sends || receives {
            self.record_progress(now, traffic.now());
        }
    }

    fn record_progress(&self, now: Monotonic, counts: Transferred) {
        let mut progress = self.progress.get();
        if counts.received != progress.counts.received {
            progress.received_at = now;
        }
        if counts.acknowledged != progress.counts.acknowledged {
            progress.acked_at = now;
        }
        progress.counts = counts;
        self.progress.set(progress);
    }

    /// Returns the timeout that has expired at `now`, if any.
    pub(crate) fn timed_out(
        &self,
        now: Monotonic,
        options: &ServerOptions,
        status: ConnectionStatus,
    ) -> Option<Error> {
        let ConnectionStatus {
            in_flight,
            muted_until,
            pressure,
        } = status;
        let write_timeout = match pressure {
            Pressure::Responses => options.write_timeout.min(options.pressure_timeout),
            Pressure::Frames | Pressure::None => options.write_timeout,
        };
        let writer_idle_since = match self.writing.get() {
            Writing::Sending { since, queued } => {
                if now.since(since.max(self.progress.get().acked_at)) > write_timeout {
                    return Some(Error::SlowReader { queued: queued.0 });
                }
                return self.frame_timed_out(now, options, pressure);
            }
            Writing::Idle { since } => since,
        };
        match self.reading.get() {
            Reading::Idle { since } if in_flight == 0 => {
                // A throttled client is expected to be silent, so the mute does not count as idle
                // time.
                let idle_since = since.max(writer_idle_since).max(muted_until);
                (now.since(idle_since) > options.idle_timeout).then_some(Error::Idle)
            }
            Reading::Ended { since } => {
                (now.since(since) > options.write_timeout).then_some(Error::HalfClosed)
            }
            _ => self.frame_timed_out(now, options, pressure),
        }
    }

    fn frame_timed_out(
        &self,
        now: Monotonic,
        options: &ServerOptions,
        pressure: Pressure,
    ) -> Option<Error> {
        let Reading::Frame { since, length } = self.reading.get() else {
            return None;
        };
        let stalled_for = now.since(since.max(self.progress.get().received_at));
        let timed_out = if pressure == Pressure::Frames {
            let at_lowest_rate = Duration::from_secs(length.0 / FRAME_RATE_MIN.0);
            let timeout = options.frame_timeout.min(options.pressure_timeout);
            stalled_for > timeout || now.since(since) > timeout + at_lowest_rate
        } else {
            stalled_for > options.frame_timeout
        };
        timed_out.then_some(Error::SlowWriter { length: length.0 })
    }

    fn advance(&self, stage: Stage) {
        if self.stage.get() < stage {
            self.stage.set(stage); // Invariant 1.
            wake(self.reading_waker.borrow_mut().take());
            wake(self.writing_waker.borrow_mut().take());
        }
    }

    fn poll_stage(
        &self,
        awaited: Stage,
        waker: &RefCell<Option<Waker>>,
        context: &Context<'_>,
    ) -> Poll<()> {
        if self.stage.get() >= awaited {
            return Poll::Ready(());
        }
        store_waker(&mut waker.borrow_mut(), context);
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(count: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(count))
    }

    fn label(
        liveness: &Liveness,
        at: u64,
        in_flight: usize,
        pressure: Pressure,
    ) -> Option<&'static str> {
        let options = ServerOptions::default();
        let status = ConnectionStatus {
            in_flight,
            muted_until: Monotonic::ZERO,
            pressure,
        };
        let timed_out = liveness.timed_out(second(at), &options, status);
        timed_out.map(|error| error.label())
    }

    #[test]
    fn idle_time_counts_from_the_last_request_or_response() {
        let liveness = Liveness::new(second(0));
        assert_eq!(label(&liveness, 600, 0, Pressure::None), None);
        assert_eq!(label(&liveness, 601, 0, Pressure::None), Some("idle"));
        assert_eq!(
            label(&liveness, 601, 1, Pressure::None),
            None,
            "a response is pending"
        );
        liveness.writing.set(Writing::Idle { since: second(100) });
        assert_eq!(label(&liveness, 700, 0, Pressure::None), None);
        assert_eq!(label(&liveness, 701, 0, Pressure::None), Some("idle"));
    }

    #[test]
    fn a_muted_connection_is_idle_from_the_end_of_the_mute() {
        let liveness = Liveness::new(second(0));
        let options = ServerOptions::default();
        let status = ConnectionStatus {
            in_flight: 0,
            muted_until: second(5000),
            pressure: Pressure::None,
        };
        for at in [601, 5000, 5600] {
            assert!(liveness.timed_out(second(at), &options, status).is_none());
        }
        let timed_out = liveness.timed_out(second(5601), &options, status);
        assert_eq!(timed_out.map(|error| error.label()), Some("idle"));
    }

    /// Sets the total bytes that the client has sent and acknowledged.
    fn record_progress(liveness: &Liveness, at: u64, received: u64, taken: u64) {
        liveness.record_progress(
            second(at),
            Transferred {
                received,
                acknowledged: taken,
            },
        );
    }

    #[test]
    fn a_frame_does_not_time_out_while_it_makes_progress() {
        let liveness = Liveness::new(second(0));
        liveness.reading.set(Reading::Frame {
            since: second(0),
            length: ByteCount(100),
        });
        assert_eq!(label(&liveness, 30, 0, Pressure::None), None);
        assert_eq!(label(&liveness, 31, 0, Pressure::None), Some("slow_writer"));
        for byte in 1..100 {
            record_progress(&liveness, 29 * byte, byte, 0);
            assert_eq!(label(&liveness, 29 * byte + 30, 0, Pressure::None), None);
        }
        assert_eq!(
            label(&liveness, 29 * 99 + 31, 0, Pressure::None),
            Some("slow_writer")
        );
    }

    #[test]
    fn a_response_does_not_time_out_while_it_makes_progress() {
        let liveness = Liveness::new(second(0));
        liveness.writing.set(Writing::Sending {
            since: second(0),
            queued: ByteCount::mib(1),
        });
        for step in 1..100 {
            record_progress(&liveness, 50 * step, 0, step);
            assert_eq!(label(&liveness, 50 * step + 60, 1, Pressure::None), None);
            assert_eq!(
                label(&liveness, 50 * step + 5, 1, Pressure::Responses),
                None
            );
        }
        record_progress(&liveness, 5000, 0, 99);
        assert_eq!(
            label(&liveness, 5011, 1, Pressure::None),
            Some("slow_reader")
        );
    }

    #[test]
    fn a_frame_must_arrive_at_the_minimum_rate_under_memory_pressure() {
        let liveness = Liveness::new(second(0));
        liveness.reading.set(Reading::Frame {
            since: second(0),
            length: ByteCount::mib(10),
        });
        // 10 MiB take 640 seconds at 16 KiB/s, and the timeout adds 5.
        for at in 1..=645 {
            record_progress(&liveness, at, at, 0);
            assert_eq!(label(&liveness, at, 0, Pressure::Frames), None);
        }
        record_progress(&liveness, 646, 646, 0);
        assert_eq!(label(&liveness, 646, 0, Pressure::None), None);
        assert_eq!(
            label(&liveness, 646, 0, Pressure::Frames),
            Some("slow_writer")
        );
    }

    #[test]
    fn timeouts_are_shorter_under_memory_pressure() {
        let liveness = Liveness::new(second(0));
        liveness.reading.set(Reading::Frame {
            since: second(0),
            length: ByteCount::mib(100),
        });
        assert_eq!(label(&liveness, 6, 0, Pressure::None), None);
        assert_eq!(
            label(&liveness, 6, 0, Pressure::Frames),
            Some("slow_writer")
        );
        liveness.reading.set(Reading::Serving);
        assert_eq!(
            label(&liveness, 6, 1, Pressure::Frames),
            None,
            "time spent serving is not the client's fault"
        );
        liveness.writing.set(Writing::Sending {
            since: second(0),
            queued: ByteCount::mib(1),
        });
        assert_eq!(label(&liveness, 6, 1, Pressure::None), None);
        assert_eq!(
            label(&liveness, 6, 1, Pressure::Responses),
            Some("slow_reader")
        );
        assert_eq!(label(&liveness, 61, 1, Pressure::None), Some("slow_reader"));
    }

    #[test]
    fn a_half_closed_connection_times_out() {
        let liveness = Liveness::new(second(0));
        liveness.reading.set(Reading::Ended { since: second(10) });
        assert_eq!(label(&liveness, 70, 1, Pressure::None), None);
        assert_eq!(label(&liveness, 71, 1, Pressure::None), Some("half_closed"));
    }

    #[test]
    fn the_first_cause_of_an_abort_is_kept() {
        let liveness = Liveness::new(second(0));
        liveness.abort(Error::Idle);
        liveness.drain();
        liveness.abort(Error::Shutdown);
        assert_eq!(liveness.stage.get(), Stage::Aborted);
        assert_eq!(
            liveness.take_cause().map(|error| error.label()),
            Some("idle")
        );
    }
}
