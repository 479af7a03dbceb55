//! Waiting for data at any owner, until a deadline.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, Responder, Sender, oneshot};
use server::ResponseBudget;
use types::{Monotonic, Offset, ShardId, TopicPartition};

use crate::shard::{Shard, ShardRequest, ShardResponse};

/// A fetch holds memory while it waits. If other requests need that, it waits no longer than this, which is what
/// clients choose by default.
const CONTENDED_WAIT_MAX: Duration = Duration::from_millis(500);

/// Until when a fetch waits for data.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    pub(super) requested: Monotonic,
    contended: Monotonic,
}

impl Deadline {
    pub(super) fn new(received: Monotonic, wait: Duration) -> Self {
        Self {
            requested: received.after(wait),
            contended: received.after(wait.min(CONTENDED_WAIT_MAX)),
        }
    }

    pub(super) fn has_passed(self, room: &ResponseBudget) -> bool {
        runtime::now()
            >= if room.is_contended() {
                self.contended
            } else {
                self.requested
            }
    }

    async fn passed(self, room: &ResponseBudget) {
        runtime::sleep_until(self.contended).await;
        while !self.has_passed(room) {
            let next = runtime::now().after(CONTENDED_WAIT_MAX);
            runtime::sleep_until(next.min(self.requested)).await;
        }
    }
}

/// Returns when one of the partitions has more than up to the offset beside it, at the deadline, or when
/// the node stops.
pub(super) async fn for_data(
    shard: &Rc<Shard>,
    remote: &Waits,
    positions: Vec<(ShardId, Vec<(TopicPartition, Offset)>)>,
    room: &ResponseBudget,
    deadline: Deadline,
) {
    let mut waits: Vec<Pin<Box<dyn Future<Output = ()> + '_>>> = Vec::new();
    for (owner, parts) in positions {
        if owner == shard.id() {
            waits.push(Box::pin(async move { any_has_data(shard, &parts).await }));
        } else {
            waits.push(Box::pin(there(Rc::clone(shard), remote, owner, parts)));
        }
    }
    waits.push(Box::pin(deadline.passed(room)));
    runtime::race(first_of(waits), shard.stopping()).await;
}

/// Waits at another shard; whoever drops this future ends the wait there.
async fn there(
    shard: Rc<Shard>,
    waits: &Waits,
    owner: ShardId,
    parts: Vec<(TopicPartition, Offset)>,
) {
    let wait = waits.number();
    let mut ended = EndOnDrop {
        shard,
        owner,
        wait,
        over: false,
    };
    let reply = ended
        .shard
        .mesh
        .call(owner, ShardRequest::AwaitData { wait, parts })
        .await;
    // An owner that is gone is stopping: the read that follows says so.
    let _answered_or_gone = reply.await;
    ended.over = true;
}

struct EndOnDrop {
    shard: Rc<Shard>,
    owner: ShardId,
    wait: u64,
    over: bool,
}

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        if self.over {
            return;
        }
        let (mesh, owner, wait) = (self.shard.mesh.clone(), self.owner, self.wait);
        self.shard.tasks.spawn(Queue::Latency, async move {
            let _answered_or_gone = mesh.call(owner, ShardRequest::EndWait(wait)).await.await;
        });
    }
}

/// Waits until one of the partitions has more than the offset beside it, or is gone.
async fn any_has_data(shard: &Shard, parts: &[(TopicPartition, Offset)]) {
    let mut waits: Vec<Pin<Box<dyn Future<Output = ()>>>> = Vec::with_capacity(parts.len());
    for &(partition, from) in parts {
        let Some(partition) = shard.partition(partition) else {
            return;
        };
        waits.push(Box::pin(async move { partition.has_data(from).await }));
    }
    first_of(waits).await;
}

/// The running waits of other shards here, each with the means to end it, and numbers for ours there.
#[derive(Default)]
pub(crate) struct Waits {
    next: Cell<u64>,
    running: RefCell<BTreeMap<(ShardId, u64), Sender<()>>>,
}

impl Waits {
    /// Returns a number for a wait at another shard that no other wait of this shard has.
    pub(crate) fn number(&self) -> u64 {
        self.next.replace(self.next.get() + 1)
    }

    /// Ends a wait; one that is over already is no error.
    pub(crate) fn end(&self, from: ShardId, wait: u64) {
        if let Some(end) = self.running.borrow_mut().remove(&(from, wait)) {
            // The wait may have come to its end in the same turn.
            let _over = end.send(());
        }
    }

    /// Serves a wait of another shard: responds when a partition has data, or when [`Self::end`] is called.
    pub(crate) fn serve(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        from: ShardId,
        wait: u64,
        parts: Vec<(TopicPartition, Offset)>,
        responder: Responder<ShardResponse>,
    ) {
        // Registered before the task runs, because the next message of that shard may end the wait.
        let (end, ended) = oneshot();
        self.running.borrow_mut().insert((from, wait), end);
        let (waits, owner) = (Rc::clone(self), Rc::clone(shard));
        shard.tasks.spawn(Queue::Latency, async move {
            let has_data = async {
                owner.ready().await;
                any_has_data(&owner, &parts).await;
            };
            runtime::race(has_data, ended).await;
            waits.running.borrow_mut().remove(&(from, wait));
            responder.respond(ShardResponse::Done);
        });
    }
}

/// Waits until the first of several futures is ready; for ever if there are none.
async fn first_of(mut futures: Vec<Pin<Box<dyn Future<Output = ()> + '_>>>) {
    std::future::poll_fn(|context| {
        let ready = futures
            .iter_mut()
            .any(|future| future.as_mut().poll(context).is_ready());
        if ready {
            std::task::Poll::Ready(())
        } else {
            std::task::Poll::Pending
        }
    })
    .await;
}
