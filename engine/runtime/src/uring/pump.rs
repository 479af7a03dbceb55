//! The pump: the task that polls all of a shard's I/O, and sleeps when the shard is idle.
//!
//! ```text
//!   collect ──tasks are runnable──► run them for a turn ─────► collect …
//!      └──none, or ran too long──► run marked queues ──not idle──► poll sockets ──► collect …
//!                                                 └──idle──► sleep ──► collect …
//! ```
//!
//! Collecting from the mesh, the disk, the helper threads and the timers needs no system call
//! unless there is an event. Sockets do, so an idle shard leaves them to its sleep.
//!
//! The pump sleeps in one `epoll_pwait2` on the sockets, the disk's eventfd and the doorbell, in
//! the middle of a turn. A wake-up then costs a few microseconds, compared with 45 us through
//! glommio's reactor.
//!
//! Only while an operation depends on the reactor does the shard sleep there, and the reactor then
//! polls the epoll instance through its ring. An event source that the pump does not know about is
//! delayed until the shard next runs the reactor, which the watchdog ensures within seconds. A
//! shard without io_uring has no reactor, so it always sleeps in epoll.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use types::Monotonic;

use super::context::ShardContext;
use super::disk::Disk;
use super::executor::Task;
use super::file_threads::FileThreads;
use super::io_polls::IoPolls;
use super::load::{Gauge, Load};
use super::mesh::Mailbox;
use super::poller::{EpollWait, Poller};
use super::pump_waker::PumpWaker;
use super::reactor::Reactor;
use super::timers::Timers;
use super::turn::{TURN_MAX, Turn};
use super::{clock, other_queues};

/// A busy shard does not poll its sockets again within this interval.
const POLL_INTERVAL_MIN: Duration = Duration::from_micros(50);

/// The timeout of a sleep when there is no timer.
const SLEEP_MAX: Duration = Duration::from_hours(1);

/// The interval at which disk operations are submitted again after the kernel has refused them.
const RESUBMIT_INTERVAL: Duration = Duration::from_millis(1);

/// Spawns the shard's pump, and a barrier task in every other queue for detecting idleness. They
/// run until the returned tasks are dropped.
pub(super) fn start(
    context: &ShardContext,
    mesh: Rc<dyn Mailbox>,
    load: Arc<Load>,
    poll_time: Duration,
) -> Vec<Task<()>> {
    let [latency, others @ ..] = context.queues;
    let barrier = Rc::new(QueueBarrier::default());
    let mut tasks: Vec<_> = others
        .into_iter()
        .enumerate()
        .map(|(index, queue)| queue.spawn(Rc::clone(&barrier).arrive(index)))
        .collect();
    let pump = Pump {
        turn: Rc::clone(&context.turn),
        io_polls: Rc::clone(&context.io_polls),
        waker: Rc::clone(&context.pump),
        poller: Rc::clone(&context.poller),
        disk: Rc::clone(&context.disk),
        files: Rc::clone(&context.files),
        timers: Rc::clone(&context.timers),
        reactor: context.reactor.clone(),
        mesh,
        gauge: Gauge::new(load),
        barrier,
        poll_time,
    };
    tasks.push(latency.spawn(pump.run()));
    tasks
}

/// The event sources that the pump polls, and the statistics that it updates.
struct Pump {
    turn: Rc<Turn>,
    io_polls: Rc<IoPolls>,
    waker: Rc<PumpWaker>,
    poller: Rc<Poller>,
    disk: Rc<Disk>,
    files: Rc<FileThreads>,
    timers: Rc<Timers>,
    reactor: Option<Rc<Reactor>>,
    mesh: Rc<dyn Mailbox>,
    gauge: Gauge,
    barrier: Rc<QueueBarrier>,
    poll_time: Duration,
}

impl Pump {
    /// Polls I/O for all tasks until the shard stops.
    async fn run(self) {
        let mut epoll_wait = EpollWait::default();
        // The time for which only the pump's queue has been running.
        let mut queue_time = Duration::ZERO;
        // The time at which the sockets were last polled.
        let mut polled_at = Monotonic::ZERO;
        let mut sockets = Sockets::Due;
        // Whether the pump's queue had no runnable task at the end of the last turn.
        let mut is_drained = false;
        loop {
            let now = self.turn.began();
            self.gauge.sample(now);
            let is_awaited = self.io_polls.is_awaited();
            let is_old = now.since(polled_at) >= POLL_INTERVAL_MIN;
            let events = match std::mem::replace(&mut sockets, Sockets::Deferred) {
                Sockets::Polled(events) => Some(events),
                Sockets::Due if is_old => Some(self.poller.collect()),
                Sockets::Due | Sockets::Deferred => is_awaited.then(|| self.poller.collect()),
            };
            if events.is_some() {
                polled_at = now;
            }
            let found = events.unwrap_or(0)
                + self.mesh.collect()
                + self.disk.collect()
                + self.files.collect()
                + self.timers.fire(now);
            if is_awaited && self.is_reactor_due(now) {
                self.pass_reactor().await;
            }
            if self.io_polls.is_awaited() {
                self.io_polls.complete();
            }
            let is_empty = std::mem::take(&mut is_drained) && found == 0 && !is_awaited;
            // The woken tasks of all queues must run before more are woken.
            let has_backlog = self.io_polls.is_awaited();
            if !is_empty && queue_time <= TURN_MAX && !has_backlog {
                is_drained = self.drain().await;
            } else {
                queue_time = Duration::ZERO;
                sockets = Sockets::Due;
                if self.is_reactor_due(now) {
                    self.pass_reactor().await;
                } else if self.is_idle(is_empty).await {
                    sockets = self.sleep(&mut epoll_wait).await;
                    self.turn.refresh();
                    continue;
                }
            }
            self.turn.refresh();
            queue_time += self.turn.next();
        }
    }

    /// Runs the tasks of the pump's queue, and those that they wake, for up to a turn. Returns whether
    /// none is left.
    async fn drain(&self) -> bool {
        loop {
            let polls = self.turn.polls();
            yield_in_queue().await;
            if self.turn.polls() == polls {
                return true;
            } else if self.io_polls.is_awaited() || self.turn.is_due() {
                return false;
            }
        }
    }

    fn is_reactor_due(&self, now: Monotonic) -> bool {
        let reactor = self.reactor.as_ref();
        reactor.is_some_and(|it| it.is_due(self.turn.since_reactor_run(now)))
    }

    async fn pass_reactor(&self) {
        if let Some(reactor) = &self.reactor {
            reactor.pass().await;
            other_queues::mark();
            self.turn.record_reactor_run();
        }
    }

    /// Lets every queue drain, and returns whether no task ran or was dropped. `is_empty` says that
    /// the pump's own queue has no runnable task.
    async fn is_idle(&self, is_empty: bool) -> bool {
        let polls = self.turn.polls();
        if other_queues::take_mark() {
            self.barrier.wait().await;
        } else if !is_empty {
            // Tasks that keep waking each other must not keep the pump from polling sockets.
            yield_in_queue().await;
        }
        self.turn.polls() == polls && !self.io_polls.is_awaited()
    }

    /// Sleeps until an event arrives, a timer is due, or the pump is woken.
    async fn sleep(&self, epoll_wait: &mut EpollWait) -> Sockets {
        let Some(_asleep) = self.mesh.doorbell().fall_asleep() else {
            return Sockets::Due;
        };
        let now = clock::now();
        let timer = self.timers.earliest().map(|at| at.since(now));
        let retry = self.disk.is_behind().then_some(RESUBMIT_INTERVAL);
        let wait = timer.into_iter().chain(retry).min();
        if !self.reactor.as_ref().is_some_and(|it| it.is_needed()) {
            let events = self.poll_then_sleep(wait.unwrap_or(SLEEP_MAX));
            self.turn.restart();
            return events.map_or(Sockets::Due, Sockets::Polled);
        }
        let mut timer = pin!(async {
            match wait {
                Some(wait) => glommio::timer::sleep(wait).await,
                None => std::future::pending().await,
            }
        });
        poll_fn(|context| {
            let is_ready = epoll_wait.poll(&self.poller, context).is_ready()
                || timer.as_mut().poll(context).is_ready()
                || self.waker.poll(context).is_ready();
            if is_ready {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        other_queues::mark();
        Sockets::Polled(self.poller.collect())
    }

    /// Like [`Poller::sleep`], but keeps the core awake at first. The shard counts as asleep
    /// meanwhile, so every kind of event arrives through epoll.
    fn poll_then_sleep(&self, timeout: Duration) -> Option<usize> {
        if self.poll_time.is_zero() {
            return self.poller.sleep(timeout);
        }
        let began = clock::now();
        let (events, polled_for) = loop {
            let events = self.poller.collect();
            let polled_for = clock::now().since(began);
            if events > 0 || polled_for >= self.poll_time.min(timeout) {
                break (events, polled_for);
            }
            // The thread that completes a write may need this core.
            std::thread::yield_now();
        };
        self.gauge.exclude(polled_for);
        self.turn.stats.borrow_mut().exclude(polled_for);
        if events > 0 {
            return Some(events);
        }
        self.poller.sleep(timeout.saturating_sub(polled_for))
    }
}

/// Whether the pump's next iteration polls the sockets. It always does for a task that has yielded.
#[derive(Clone, Copy, Debug)]
enum Sockets {
    /// A sleep has just found this many events, and has woken their tasks.
    Polled(usize),
    /// The shard could not sleep.
    Due,
    /// The shard may be about to sleep.
    Deferred,
}

/// Yields until every runnable task in the current queue has been polled.
async fn yield_in_queue() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A barrier with one task in each queue other than the pump's. Once all have arrived, every queue
/// has run the tasks that were ready.
#[derive(Debug, Default)]
struct QueueBarrier {
    members: [Member; 3],
    missing: Cell<usize>,
    waiting: RefCell<Option<Waker>>,
}

#[derive(Debug, Default)]
struct Member {
    is_signalled: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl QueueBarrier {
    /// Runs one queue's barrier task, which arrives each time that it is signalled.
    async fn arrive(self: Rc<Self>, index: usize) {
        poll_fn(|context| {
            self.poll_arrive(index, context);
            Poll::<()>::Pending
        })
        .await;
    }

    fn poll_arrive(&self, index: usize, context: &Context<'_>) {
        let Some(member) = self.members.get(index) else {
            return;
        };
        *member.waker.borrow_mut() = Some(context.waker().clone());
        if member.is_signalled.take() {
            self.missing.set(self.missing.get() - 1);
            if self.missing.get() == 0
                && let Some(waiting) = self.waiting.borrow_mut().take()
            {
                waiting.wake();
            }
        }
    }

    /// Signals all members and waits until they have arrived.
    async fn wait(&self) {
        self.missing.set(self.members.len());
        for member in &self.members {
            member.is_signalled.set(true);
            // A member has no waker before its first poll, but that poll sees the flag.
            if let Some(waker) = member.waker.borrow_mut().take() {
                waker.wake();
            }
        }
        poll_fn(|context| {
            if self.missing.get() == 0 {
                return Poll::Ready(());
            }
            *self.waiting.borrow_mut() = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
