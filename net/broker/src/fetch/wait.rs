//! Long polling: a fetch waits until any of its partitions has data, or until its deadline.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, Responder, Sender, oneshot};
use server::ResponseBudget;
use types::{Monotonic, ShardId};

use crate::shard::{Shard, ShardRequest, ShardResponse, WaitPart};

/// The longest wait while other requests need the memory that a waiting fetch holds. This is the
/// clients' default `fetch.max.wait.ms`.
const CONTENDED_WAIT_MAX: Duration = Duration::from_millis(500);

/// The time until which a fetch waits for data.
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

    pub(super) fn has_passed(self, budget: &ResponseBudget) -> bool {
        runtime::now()
            >= if budget.is_contended() {
                self.contended
            } else {
                self.requested
            }
    }

    async fn passed(self, budget: &ResponseBudget) {
        runtime::sleep_until(self.contended).await;
        while !self.has_passed(budget) {
            let next = runtime::now().after(CONTENDED_WAIT_MAX);
            runtime::sleep_until(next.min(self.requested)).await;
        }
    }
}

/// Waits until a partition has data at its given offset, the deadline passes, or the node stops.
pub(super) async fn for_data(
    shard: &Rc<Shard>,
    remote: &Waits,
    positions: Vec<(ShardId, Vec<WaitPart>)>,
    budget: &ResponseBudget,
    deadline: Deadline,
) {
    let mut waits: Vec<Pin<Box<dyn Future<Output = ()> + '_>>> = Vec::new();
    for (owner, parts) in positions {
        if owner == shard.id() {
            waits.push(Box::pin(async move { any_has_data(shard, &parts).await }));
        } else {
            waits.push(Box::pin(wait_remote(
                Rc::clone(shard),
                remote,
                owner,
                parts,
            )));
        }
    }
    waits.push(Box::pin(deadline.passed(budget)));
    runtime::race(first_of(waits), shard.stopping()).await;
}

/// Waits for data on another shard. Dropping the future cancels the remote wait.
async fn wait_remote(shard: Rc<Shard>, waits: &Waits, owner: ShardId, parts: Vec<WaitPart>) {
    let wait = waits.next_id();
    let mut guard = EndOnDrop {
        shard,
        owner,
        wait,
        is_done: false,
    };
    let reply = guard
        .shard
        .mesh
        .call(owner, ShardRequest::AwaitData { wait, parts })
        .await;
    // If the owning shard has stopped, the next read reports the error.
    let _result = reply.await;
    guard.is_done = true;
}

struct EndOnDrop {
    shard: Rc<Shard>,
    owner: ShardId,
    wait: u64,
    is_done: bool,
}

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        if self.is_done {
            return;
        }
        let (mesh, owner, wait) = (self.shard.mesh.clone(), self.owner, self.wait);
        self.shard.tasks.spawn(Queue::Latency, async move {
            let _result = mesh.call(owner, ShardRequest::EndWait(wait)).await.await;
        });
    }
}

/// Waits until a partition has data at its given offset, or is removed.
async fn any_has_data(shard: &Shard, parts: &[WaitPart]) {
    let mut waits: Vec<Pin<Box<dyn Future<Output = ()>>>> = Vec::with_capacity(parts.len());
    for &(partition, from, isolation) in parts {
        let Some(partition) = shard.partition(partition) else {
            return;
        };
        waits.push(Box::pin(async move {
            partition.has_data(from, isolation).await;
        }));
    }
    first_of(waits).await;
}

/// The waits that this shard serves for other shards, and the ID counter for its own remote waits.
#[derive(Default)]
pub(crate) struct Waits {
    next: Cell<u64>,
    running: RefCell<BTreeMap<(ShardId, u64), Sender<()>>>,
}

impl Waits {
    /// Returns a wait ID that is unique among this shard's remote waits.
    pub(crate) fn next_id(&self) -> u64 {
        self.next.replace(self.next.get() + 1)
    }

    /// Cancels a wait. Does nothing if the wait has already ended.
    pub(crate) fn end(&self, from: ShardId, wait: u64) {
        if let Some(end) = self.running.borrow_mut().remove(&(from, wait)) {
            // The wait may have just completed.
            let _result = end.send(());
        }
    }

    /// Serves a wait from another shard. Responds when a partition has data or [`Self::end`] is
    /// called.
    pub(crate) fn serve(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        from: ShardId,
        wait: u64,
        parts: Vec<WaitPart>,
        responder: Responder<ShardResponse>,
    ) {
        // Register the wait before the task runs, because the next message from that shard may
        // cancel it.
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

/// Waits until any of the futures is ready. Never completes if there are none.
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
