//! Shard-local tasks: spawning, sleeping, yielding, and offloading blocking work.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use types::Monotonic;

use crate::contract::Queue;

backend_enum! { TaskBackend<T> of Task }

/// A handle to a spawned task, and a future for its output.
///
/// Dropping it cancels the task, unless [`Task::detach`] was called. Cancelling a task costs more
/// than dropping a future, so prefer to [`race`](crate::race()) futures within one task.
#[must_use = "dropping a task cancels it"]
pub struct Task<T>(TaskBackend<T>);

impl<T> Task<T> {
    /// Lets the task run to completion without an owner.
    pub fn detach(self) {
        on_backend!(self.0, TaskBackend, task => task.detach());
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        on_backend!(&mut self.0, TaskBackend, task => Pin::new(task).poll(context))
    }
}

/// Spawns a task on the current shard.
///
/// A panic in the task indicates a broken invariant and ends the process.
pub fn spawn<F>(queue: Queue, future: F) -> Task<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    spawn_named(queue, std::any::type_name::<F>(), future)
}

/// Spawns a task that has this name in [`crate::Turns`].
pub(crate) fn spawn_named<F>(queue: Queue, name: &'static str, future: F) -> Task<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    Task(dispatch!(TaskBackend => spawn_named(queue, name, future)))
}

/// Yields so that I/O can be polled, if the shard's current turn has exceeded about 200
/// microseconds.
///
/// Otherwise it only costs one clock read.
pub async fn yield_if_due() {
    dispatch!(yield_if_due().await);
}

/// Like [`yield_if_due`], but does not wait in line behind the other tasks that have yielded.
///
/// This is for tasks that serve many clients, and whose number does not grow with theirs.
pub async fn yield_briefly_if_due() {
    dispatch!(yield_briefly_if_due().await);
}

/// Like [`yield_briefly_if_due`], but its callers share 200 microseconds of their own in each turn.
///
/// This is for collecting metrics, which takes many short steps and matters most on a busy shard.
pub async fn yield_after_slice() {
    dispatch!(yield_after_slice().await);
}

/// Yields until I/O has been polled. This is for a task that wakes many others, whose time
/// [`yield_if_due`] cannot see.
pub async fn yield_now() {
    dispatch!(yield_now().await);
}

pub async fn sleep(duration: Duration) {
    sleep_until(crate::now().after(duration)).await;
}

/// Waits until `deadline`, returning immediately if it has passed.
pub async fn sleep_until(deadline: Monotonic) {
    dispatch!(sleep_until(deadline).await);
}

/// Runs blocking work on one of the shard's helper threads and returns its result.
///
/// The work does not run on a shard, so it must not use this crate. The simulator runs it on its
/// own thread after a short virtual delay. Its CPU time is added to the current [`crate::Payer`].
pub async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    dispatch!(offload(work).await)
}

/// Frees a structure of many allocations on a helper thread, without waiting for that.
pub fn drop_on_helper(value: impl Send + 'static) {
    let value: Box<dyn Send> = Box::new(value);
    spawn(Queue::Background, offload(move || drop(value))).detach();
}

/// Runs a computation on the shard's low-priority thread and returns its result. Like offloaded
/// work, it must not use this crate. Dropping the future cancels it unless it has started.
pub async fn in_background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    dispatch!(in_background(work).await)
}
