//! Spawning tasks, yielding, sleeping and offloading work.

#![expect(unsafe_code, reason = "a pin projection and a conditional drop")]

use std::future::Future;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use types::Monotonic;

use super::cpu_meter::CpuMeter;
use super::other_queues::{self, MarkOnDrop};
use super::priority::Priority;
use super::slice::Next;
use super::{clock, context, executor};
use crate::contract::Queue;
use crate::payer::Payer;

/// Wraps a task's future to count its polls, and to leak it if the executor has already stopped.
///
/// Destructors may use the executor, as files do to close themselves, and glommio aborts if it has
/// stopped. The leak is harmless, because the thread is exiting.
pub(super) struct TaskFuture<F> {
    name: &'static str,
    is_in_other_queue: bool,
    /// Replaces the executor's waker outside the pump's queue.
    waker: Option<Waker>,
    future: ManuallyDrop<F>,
}

impl<F> TaskFuture<F> {
    pub(super) fn new(name: &'static str, is_in_other_queue: bool, future: F) -> Self {
        Self {
            name,
            is_in_other_queue,
            waker: None,
            future: ManuallyDrop::new(future),
        }
    }
}

impl<F: Future> Future for TaskFuture<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        context::record_poll(self.name);
        // SAFETY: nothing is moved out of the task.
        let task = unsafe { self.get_unchecked_mut() };
        // SAFETY: the field is structurally pinned. Nothing moves it, `drop` below drops it in
        // place, and there is no manual `Unpin` impl.
        let future = unsafe { Pin::new_unchecked(&mut *task.future) };
        let mut waker = context.waker();
        if task.is_in_other_queue {
            waker = (task.waker).get_or_insert_with(|| other_queues::marking(waker));
        }
        future.poll(&mut Context::from_waker(waker))
    }
}

impl<F> Drop for TaskFuture<F> {
    fn drop(&mut self) {
        if !context::has_ended() {
            context::record_drop();
            // SAFETY: the future is dropped only here, and is not used afterwards.
            unsafe { ManuallyDrop::drop(&mut self.future) };
        }
    }
}

/// A spawned task. Dropping it cancels the task.
pub(crate) struct Task<T> {
    task: executor::Task<T>,
    _mark: Option<MarkOnDrop>,
}

impl<T> Task<T> {
    pub(crate) fn detach(self) {
        self.task.detach();
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.task).poll(context)
    }
}

pub(super) fn spawn<F>(queue: Queue, future: F) -> Task<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    spawn_named(queue, std::any::type_name::<F>(), future)
}

pub(crate) fn spawn_named<F>(queue: Queue, name: &'static str, future: F) -> Task<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    let is_in_other_queue = queue != Queue::Latency;
    let future = TaskFuture::new(name, is_in_other_queue, future);
    Task {
        task: context::with(|context| context.queue(queue)).spawn(future),
        _mark: is_in_other_queue.then(|| {
            other_queues::mark();
            MarkOnDrop
        }),
    }
}

/// Yields until I/O has been polled, if the shard's current turn has run too long.
pub(crate) async fn yield_if_due() {
    let polled = context::with(|context| context.turn.is_due().then(|| context.io_polls.next()));
    if let Some(polled) = polled {
        polled.await;
    }
}

pub(crate) async fn yield_briefly_if_due() {
    let polled = context::with(|it| it.turn.is_due().then(|| it.io_polls.next_skipping_line()));
    if let Some(polled) = polled {
        polled.await;
    }
}

pub(crate) async fn yield_after_slice() {
    let polled =
        context::with(
            |it| match it.turn.slice.after_step(it.turn.began(), clock::now()) {
                Next::Continue => None,
                Next::SkipLine => Some(it.io_polls.next_skipping_line()),
                Next::WaitInLine => Some(it.io_polls.next()),
            },
        );
    if let Some(polled) = polled {
        polled.await;
        context::with(|it| it.turn.slice.enter(it.turn.began(), clock::now()));
    }
}

pub(crate) async fn yield_now() {
    context::with(|context| context.io_polls.next()).await;
}

pub(crate) async fn sleep_until(deadline: Monotonic) {
    context::with(|context| context.timers.sleep_until(deadline)).await;
}

/// Runs work on one of the shard's two threads for computations.
pub(crate) async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let payer = Payer::current();
    let metered = move || {
        let _meter = CpuMeter::start(payer);
        work()
    };
    // Boxed, so that the work is not compiled into both pools' jobs.
    offload_boxed(Box::new(metered)).await
}

/// A panic in glommio's pool would break it and leave this future pending forever, so the panic is
/// caught there and resumed here.
async fn offload_boxed<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> T {
    let Some(reactor) = context::with(|context| context.reactor.clone()) else {
        let pool = context::with(|context| Arc::clone(&context.offload));
        return context::on_pool(&pool, work).await;
    };
    let working = glommio::executor().spawn_blocking(move || {
        Priority::Offload.apply();
        catch_unwind(AssertUnwindSafe(work))
    });
    let result = reactor.track(working).await;
    result.unwrap_or_else(|panic| resume_unwind(panic))
}
