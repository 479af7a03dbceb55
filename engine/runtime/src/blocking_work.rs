//! Runs a shard's long blocking jobs on helper threads, one at a time for each user.
//!
//! A shard has two helper threads for computations. A user's jobs leave one of them free for short
//! jobs and for other users, and limit the memory in use to that of one job.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::rc::Rc;

use types::Principal;

use crate::contract::Queue;
use crate::group::TaskGroup;
use crate::oneshot::oneshot;
use crate::payer::Payer;
use crate::semaphore::Semaphore;
use crate::task::offload;

/// The number of users whose jobs run at the same time. Further users take turns.
const RUNNING_MAX: u64 = 2;

/// A shard's queue of blocking jobs. Clones share the queue.
///
/// At most one job of a user runs at a time, even if its caller has stopped waiting.
#[derive(Clone)]
pub struct BlockingWork(Rc<Inner>);

struct Inner {
    /// One permit for each user that has jobs.
    turns: RefCell<BTreeMap<Principal, Semaphore>>,
    slots: Semaphore,
    tasks: TaskGroup,
}

impl BlockingWork {
    pub fn new() -> Self {
        Self(Rc::new(Inner {
            turns: RefCell::default(),
            slots: Semaphore::new(RUNNING_MAX),
            tasks: TaskGroup::new(),
        }))
    }

    /// Runs `work` after the earlier jobs of the current [`Payer`]'s user, and returns its result.
    ///
    /// `work` does not run on a shard, so it must not use this crate. Dropping the future cancels a
    /// job that is still queued. A job that has started runs to completion before the user's next
    /// one starts.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let payer = Payer::current();
        let turn = self.turn_of(payer.user()).acquire(1).await;
        let slot = self.0.slots.acquire(1).await;
        let (sender, receiver) = oneshot();
        self.0.tasks.spawn(Queue::Latency, async move {
            let result = payer.scope(pin!(offload(work))).await;
            drop((slot, turn));
            // The caller may have stopped waiting.
            sender.send(result).ok();
        });
        receiver.await.expect("the task group outlives this call")
    }

    fn turn_of(&self, user: &Principal) -> Semaphore {
        let mut turns = self.0.turns.borrow_mut();
        if let Some(turn) = turns.get(user) {
            return turn.clone();
        }
        turns.retain(|_, turn| turn.available() == 0);
        let turn = Semaphore::new(1);
        turns.insert(user.clone(), turn.clone());
        turn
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
