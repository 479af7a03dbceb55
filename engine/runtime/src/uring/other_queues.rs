//! Tracks whether a task outside the pump's queue may be runnable.
//!
//! glommio does not tell whether a queue is empty, and visiting each one before every sleep costs
//! as much as a small request. So everything that schedules such a task leaves a mark: a spawn, a
//! wake-up and a cancellation.

use std::cell::Cell;
use std::sync::Arc;
use std::task::{Wake, Waker};

thread_local! {
    static IS_MARKED: Cell<bool> = const { Cell::new(true) };
}

pub(super) fn mark() {
    IS_MARKED.set(true);
}

/// Returns whether there is a mark, and clears it. The caller must then let all queues run.
pub(super) fn take_mark() -> bool {
    IS_MARKED.replace(false)
}

/// Wraps the waker of a task. Only the shard's thread wakes its tasks.
pub(super) fn marking(waker: &Waker) -> Waker {
    Waker::from(Arc::new(Marking(waker.clone())))
}

struct Marking(Waker);

impl Wake for Marking {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        mark();
        self.0.wake_by_ref();
    }
}

/// Belongs to the handle of a task, because the task's queue drops it after a cancellation.
pub(super) struct MarkOnDrop;

impl Drop for MarkOnDrop {
    fn drop(&mut self) {
        mark();
    }
}
