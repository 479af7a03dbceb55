//! The thread-local state that all tasks of a shard share, and signal delivery.
//!
//! The components do not depend on this module. `shard` assembles them.

use std::cell::{Cell, OnceCell};
use std::future;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use types::Monotonic;

use super::arena::Arena;
use super::buffer::AlignedBuffer;
use super::cold_limits::ColdLimits;
use super::disk::Disk;
use super::executor::{QUEUES, TaskQueue};
use super::file_threads::{FileThreads, Pool};
use super::io_polls::IoPolls;
use super::poller::{Poller, Registration};
use super::pump_waker::PumpWaker;
use super::reactor::Reactor;
use super::sys;
use super::timers::Timers;
use super::turn::Turn;
use super::watchdog::Heartbeat;
use crate::clock_jumps::WallClock;
use crate::contract::{IoBackend, Queue, Signal, Stalls, Turns};
use crate::descriptors::Shortages;

/// The components of one shard, which live as long as its thread.
pub(super) struct ShardContext {
    pub(super) backend: IoBackend,
    /// The task queues in the order of the [`Queue`] variants, and that of the main task.
    pub(super) queues: [TaskQueue; QUEUES],
    pub(super) turn: Rc<Turn>,
    pub(super) heartbeat: Arc<Heartbeat>,
    pub(super) io_polls: Rc<IoPolls>,
    pub(super) pump: Rc<PumpWaker>,
    pub(super) poller: Rc<Poller>,
    pub(super) disk: Rc<Disk>,
    pub(super) files: Rc<FileThreads>,
    /// Memory for write buffers.
    pub(super) arena: Rc<Arena>,
    pub(super) timers: Rc<Timers>,
    /// `None` without io_uring.
    pub(super) reactor: Option<Rc<Reactor>>,
    /// The threads for computations, which only start without io_uring.
    pub(super) offload: Arc<Pool>,
    /// Only shard 0 receives signals.
    pub(super) signals: Option<Rc<Signals>>,
    pub(super) cold: ColdLimits,
    pub(super) tcp_congestion: Option<String>,
    pub(super) shortages: Rc<Shortages>,
    pub(super) wall_clock: WallClock,
}

thread_local! {
    static CONTEXT: OnceCell<ShardContext> = const { OnceCell::new() };
    static ENDED: Cell<bool> = const { Cell::new(false) };
}

impl ShardContext {
    /// Installs this as the current thread's context. Panics if it already has one.
    pub(super) fn install(self) {
        let fresh = CONTEXT.with(|context| context.set(self).is_ok());
        assert!(fresh, "the thread already has a shard context");
    }

    pub(super) fn queue(&self, queue: Queue) -> TaskQueue {
        let [latency, throughput, background, _] = self.queues;
        match queue {
            Queue::Latency => latency,
            Queue::Throughput => throughput,
            Queue::Background => background,
        }
    }
}

/// Calls a function with the current shard's context.
///
/// Panics outside a shard, or before the shard's executor is running.
pub(super) fn with<T>(f: impl FnOnce(&ShardContext) -> T) -> T {
    CONTEXT.with(|context| f(context.get().expect("must be called on a shard's thread")))
}

/// Runs a blocking file operation on the helper threads of its directory.
pub(super) async fn on_pool<T: Send + 'static>(
    pool: &Arc<Pool>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let files = with(|context| Rc::clone(&context.files));
    // Boxed, which keeps the enclosing futures small.
    Box::pin(files.run(pool, work)).await
}

/// Blocks until this thread's shard, if it has one, has no file operation in flight.
pub(crate) fn finish_file_operations() {
    CONTEXT.with(|context| {
        if let Some(context) = context.get() {
            context.disk.drain();
            while !context.files.is_idle() {
                std::thread::yield_now();
            }
        }
    });
}

/// Records that a task is being polled on this shard.
pub(super) fn record_poll(task: &'static str) {
    CONTEXT.with(|context| {
        // The context is missing during the first poll of the task that installs it.
        if let Some(context) = context.get() {
            context.turn.record_poll(task);
        }
    });
}

/// Records that a task is being dropped on this shard.
pub(super) fn record_drop() {
    CONTEXT.with(|context| {
        if let Some(context) = context.get() {
            context.turn.record_drop();
        }
    });
}

/// Records that this thread's executor has stopped.
pub(super) fn record_end() {
    ENDED.set(true);
}

/// Returns whether work that this thread has offloaded to glommio may still be running.
pub(super) fn may_have_offloaded_work() -> bool {
    CONTEXT.with(|context| {
        let reactor = context.get().and_then(|it| it.reactor.as_ref());
        reactor.is_some_and(|it| it.may_get_result())
    })
}

/// Returns whether this thread's executor has stopped.
pub(super) fn has_ended() -> bool {
    ENDED.get()
}

/// Returns the time at which the shard's current turn began.
pub(crate) fn coarse_now() -> Monotonic {
    with(|context| context.turn.began())
}

pub(crate) fn busy_time() -> Duration {
    with(|context| context.turn.busy_time())
}

#[expect(
    clippy::unnecessary_wraps,
    reason = "the simulator has no such backend"
)]
pub(crate) fn io_backend() -> Option<IoBackend> {
    Some(with(|context| context.backend))
}

pub(crate) fn stalls() -> Stalls {
    with(|context| context.heartbeat.stalls())
}

pub(crate) fn turns() -> Turns {
    with(|context| context.turn.stats.borrow().turns())
}

pub(crate) fn shortages() -> Rc<Shortages> {
    with(|context| Rc::clone(&context.shortages))
}

pub(crate) fn with_wall_clock<T>(f: impl FnOnce(&WallClock) -> T) -> T {
    with(|context| f(&context.wall_clock))
}

/// Allocates a write buffer with stale content.
pub(crate) fn take_buffer(len: usize) -> AlignedBuffer {
    with(|context| AlignedBuffer::take(&context.arena, len))
}

/// Waits for the next signal. Never completes on shards other than 0.
pub(crate) async fn next_signal() -> Signal {
    let Some(signals) = with(|context| context.signals.clone()) else {
        return future::pending().await;
    };
    match signals.next().await {
        Ok(signal) => signal,
        Err(error) => {
            tracing::warn!(%error, "cannot handle signals; use SIGKILL to stop the process");
            future::pending().await
        }
    }
}

/// The size of `struct signalfd_siginfo`, whose first four bytes are the signal number.
const SIGINFO_SIZE: usize = 128;

/// The signalfd through which shard 0 receives signals.
pub(super) struct Signals {
    descriptor: OwnedFd,
    registration: Registration,
}

impl Signals {
    /// Opens the signalfd. The launcher has already blocked the signals.
    pub(super) fn open(poller: &Rc<Poller>) -> io::Result<Self> {
        let descriptor = sys::signal_fd()?;
        Ok(Self {
            registration: Registration::new(poller, &descriptor)?,
            descriptor,
        })
    }

    async fn next(&self) -> io::Result<Signal> {
        let mut record = [0; SIGINFO_SIZE];
        loop {
            match sys::read(self.descriptor.as_fd(), &mut record) {
                Ok(_) => {
                    if let Some(signal) = parse_signal(&record) {
                        return Ok(signal);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.registration.read_blocked();
                    poll_fn(|context| self.registration.poll_readable(context)).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

fn parse_signal(record: &[u8]) -> Option<Signal> {
    let number = record.first_chunk().copied().map(i32::from_ne_bytes)?;
    match number {
        libc::SIGTERM => Some(Signal::Terminate),
        libc::SIGINT => Some(Signal::Interrupt),
        libc::SIGHUP => Some(Signal::HangUp),
        _ => None,
    }
}
