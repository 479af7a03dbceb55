//! Waiting for data at any owner, until a deadline.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use server::Room;
use types::{Monotonic, Offset, ShardId, TopicPartition};

use crate::shard::{Shard, ShardRequest, any_has_data, first_of};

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

    pub(super) fn has_passed(self, room: &Room) -> bool {
        runtime::now()
            >= if room.is_contended() {
                self.contended
            } else {
                self.requested
            }
    }

    async fn passed(self, room: &Room) {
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
    positions: Vec<(ShardId, Vec<(TopicPartition, Offset)>)>,
    room: &Room,
    deadline: Deadline,
) {
    let mut waits: Vec<Pin<Box<dyn Future<Output = ()> + '_>>> = Vec::new();
    for (owner, parts) in positions {
        if owner == shard.id() {
            waits.push(Box::pin(async move { any_has_data(shard, &parts).await }));
        } else {
            waits.push(Box::pin(there(Rc::clone(shard), owner, parts)));
        }
    }
    waits.push(Box::pin(deadline.passed(room)));
    runtime::race(first_of(waits), shard.waits.stopping()).await;
}

/// Waits at another shard; whoever drops this future ends the wait there.
async fn there(shard: Rc<Shard>, owner: ShardId, parts: Vec<(TopicPartition, Offset)>) {
    let wait = shard.waits.number();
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
        self.shard.tasks.spawn(runtime::Queue::Latency, async move {
            let _answered_or_gone = mesh.call(owner, ShardRequest::EndWait(wait)).await.await;
        });
    }
}
