//! The owner's side of a watchlist: it subscribes readers, and wakes their parked fetches.

use std::pin::pin;
use std::rc::Rc;

use runtime::{Either, Queue, race};
use types::{ByteCount, TopicPartition};

use crate::partition::{Partition, Wakeup};
use crate::shard::{Delivery, ReadPart, Shard, ShardRequest};

/// The most memory that a wake-up may hold. No pool is charged for it, and it stays in the queue
/// if the other shard hangs, so it must fit in what a connection may use without a reservation.
const DELIVERY_MEMORY_MAX: ByteCount = ByteCount::kib(16);

/// Subscribes the watchlist of a read that is about to start. Returns its count of changes.
pub(super) fn subscribe(shard: &Rc<Shard>, partition: &Partition, part: &ReadPart) -> Option<u64> {
    partition.subscribe(&part.subscription, part.size_max, || {
        let (shard, partition) = (Rc::downgrade(shard), part.partition);
        Box::new(move |wakeup| {
            if let Some(shard) = shard.upgrade() {
                wake(&shard, partition, wakeup);
            }
        })
    })
}

/// Wakes a parked fetch. One on another shard also gets the new batches, which saves it a read.
fn wake(shard: &Rc<Shard>, partition: TopicPartition, wakeup: Wakeup) {
    let id = wakeup.subscription.subscriber.id;
    if id.shard == shard.id() {
        shard.parked.wake(id.number, None);
        return;
    }
    let part = wakeup.batches.map(|(from, size_max)| ReadPart {
        partition,
        from,
        size_max,
        subscription: wakeup.subscription,
    });
    let owner = Rc::clone(shard);
    // Each wake-up has its own task, because the queue to a hung shard may be full.
    shard.tasks.spawn(Queue::Latency, async move {
        let send = async |delivery| {
            let watchlist = id.number;
            let ready = ShardRequest::Ready {
                watchlist,
                delivery,
            };
            owner.mesh.notify(id.shard, ready).await;
        };
        let mut read = pin!(read_new(&owner, part));
        match race(&mut read, std::future::ready(())).await {
            Either::Left(delivery) => send(delivery).await,
            // No other owner wakes the fetch now, so this one must not wait for its disk.
            Either::Right(()) => {
                send(None).await;
                // The kernel cannot cancel a read, so it keeps its buffers until it completes.
                let _unused = read.await;
            }
        }
    });
}

/// Reads new batches if they are small and in memory. Errors are left to the fetch's own read.
async fn read_new(shard: &Rc<Shard>, part: Option<ReadPart>) -> Option<Box<Delivery>> {
    let part = part?;
    let partition = shard.partition(part.partition)?;
    if !partition.is_in_memory(part.from) {
        return None;
    }
    let changes = subscribe(shard, &partition, &part);
    // A memory limit of zero would ask for file ranges.
    let read = partition.peek((part.from, part.isolation()), part.size_max, ByteCount(1));
    let mut data = read.await.ok()?;
    data.changes = changes;
    let is_small = data.memory() <= DELIVERY_MEMORY_MAX;
    is_small.then(|| {
        Box::new(Delivery {
            part,
            data,
            delivered: partition.delivered(),
        })
    })
}
