//! The state of a tiered replica, apart from its log. `tiering` keeps it current.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;

use runtime::{Either, Queue, Semaphore, TaskGroup, Watch, oneshot, race};
use tier::{Epochs, Tier};
use types::{ByteCount, LeaderEpoch, Monotonic, Offset};

use super::error::RemoteError;
use super::objects::Objects;

type Work<T> = Pin<Box<dyn Future<Output = T>>>;

/// The state of one tier. A topic that is tiered again gets a new one.
pub(crate) struct Tiered {
    pub(crate) objects: Rc<Objects>,
    /// Set whenever the tasks of `tiering` may have something to do.
    pub(crate) changed: Watch<()>,
    /// Decides whether the replica may take its role.
    pub(crate) epochs: RefCell<Epochs>,
    pub(crate) backlog: Cell<Option<Backlog>>,
    /// The reason why this replica cannot serve or upload.
    pub(crate) obstacle: RefCell<Option<String>>,
    /// The replica's high watermark when this was last its tier. Later records are not the tier's,
    /// even below its log start offset.
    pub(crate) last_high_watermark: Cell<Offset>,
    /// Held by the one operation of [`Self::on_disk`] that is running.
    disk: Semaphore,
}

/// The stable records that a leader has not tiered yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backlog {
    pub(crate) size: ByteCount,
    /// The time since which the records below `until` have been waiting.
    pub(crate) since: Monotonic,
    pub(crate) until: Offset,
}

impl Tiered {
    pub(crate) fn new(objects: Objects) -> Self {
        Self {
            objects: Rc::new(objects),
            changed: Watch::new(()),
            epochs: RefCell::default(),
            backlog: Cell::new(None),
            obstacle: RefCell::new(None),
            last_high_watermark: Cell::new(Offset::ZERO),
            disk: Semaphore::new(1),
        }
    }

    pub(crate) fn tier(&self) -> Tier {
        self.objects.tier.get()
    }

    /// Returns the leader epoch, if the metadata names this node as the leader.
    pub(crate) fn elected(&self) -> Option<LeaderEpoch> {
        self.epochs.borrow().elected()
    }

    /// Runs the local part of a lookup or a deletion. A request that gives up drops its wait for the
    /// store, but the kernel cannot cancel a read, and a deletion must not stop halfway. Returns
    /// `None` if the shard is stopping.
    pub(crate) async fn on_disk<T: 'static>(&self, work: Work<T>) -> Option<T> {
        run_to_end(&self.objects.remote.tasks, &self.disk, work).await
    }

    /// Describes what keeps the partition from being read or tiered.
    pub(crate) fn fault(&self, local_start: Offset) -> Option<String> {
        let tier = self.tier();
        if let Err(error) = self.objects.remote.store() {
            return Some(error.to_string());
        }
        if self.elected().is_some() && tier.has_gap(local_start) {
            return Some(format!(
                "{}, and nothing is uploaded until the records below offset {local_start} are deleted",
                RemoteError::Gap(tier.end())
            ));
        }
        let damage = || Some(self.objects.damage()?.1);
        self.obstacle.borrow().clone().or_else(damage)
    }
}

/// Waits for `turn`, and then completes `work` even if this future is dropped.
async fn run_to_end<T: 'static>(
    tasks: &TaskGroup,
    turn: &Semaphore,
    mut work: Work<T>,
) -> Option<T> {
    let turn = turn.acquire(1).await;
    // Work that needs no disk succeeds even after the request's deadline.
    if let Either::Left(output) = race(&mut work, std::future::ready(())).await {
        return Some(output);
    }
    let (sender, receiver) = oneshot();
    tasks.spawn(Queue::Latency, async move {
        let _abandoned = sender.send(work.await);
        drop(turn);
    });
    receiver.await.ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn abandoned_work_ends_before_other_work_starts() {
        runtime::testing::on_sim("abandoned", |_| async {
            let (tasks, turn) = (TaskGroup::new(), Semaphore::new(1));
            let count = Rc::new(Cell::new(0_u32));
            let run = || {
                let count = Rc::clone(&count);
                let work = async move {
                    runtime::sleep(Duration::from_secs(10)).await;
                    count.replace(count.get() + 1)
                };
                run_to_end(&tasks, &turn, Box::pin(work))
            };
            for _ in 0..3 {
                let given_up = runtime::timeout(Duration::from_secs(1), run()).await;
                assert!(given_up.is_err());
            }
            assert_eq!(run().await, Some(1));
        });
    }
}
