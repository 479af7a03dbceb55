//! Runs a shard's long blocking jobs on a helper thread, one at a time.
//!
//! A shard has two helper threads for computations. Running one long job at a time leaves a thread
//! free for short ones, and limits the memory in use to that of one job per shard.

use std::fmt;
use std::rc::Rc;

use crate::contract::Queue;
use crate::group::TaskGroup;
use crate::oneshot::oneshot;
use crate::semaphore::Semaphore;
use crate::task::offload;

/// A shard's queue of blocking jobs. Clones share the queue.
///
/// At most one job runs at a time, even if its caller has stopped waiting.
#[derive(Clone)]
pub struct BlockingWork(Rc<Inner>);

struct Inner {
    slot: Semaphore,
    tasks: TaskGroup,
}

impl BlockingWork {
    pub fn new() -> Self {
        Self(Rc::new(Inner {
            slot: Semaphore::new(1),
            tasks: TaskGroup::new(),
        }))
    }

    /// Runs `work` after all jobs that were submitted earlier, and returns its result.
    ///
    /// `work` does not run on a shard, so it must not use this crate. Dropping the future cancels a
    /// job that is still queued. A job that has started runs to completion before the next one
    /// starts.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = self.0.slot.acquire(1).await;
        let (sender, receiver) = oneshot();
        self.0.tasks.spawn(Queue::Latency, async move {
            let result = offload(work).await;
            drop(permit);
            // The caller may have stopped waiting.
            sender.send(result).ok();
        });
        receiver.await.expect("the task group outlives this call")
    }
}

impl Default for BlockingWork {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for BlockingWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BlockingWork({:?})", self.0.tasks)
    }
}
