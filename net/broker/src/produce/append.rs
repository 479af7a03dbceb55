//! Executes the appends of one request on the shard that owns the partitions.

use std::rc::Rc;

use runtime::{LocalQueue, Queue, Responder};
use types::TopicPartition;

use crate::partition::{Acks, AppendRejection, AppendedBatch};
use crate::shard::{AppendAck, AppendPart, Shard, ShardResponse};

/// The capacity of the queue of appends from other shards.
const APPENDS_MAX: usize = 1_024;

struct QueuedAppend {
    parts: Vec<AppendPart>,
    ack: AppendAck,
    responder: Responder<ShardResponse>,
}

/// Appends that other shards have sent to this one.
///
/// They have their own queue, so an append that waits for memory delays later appends but no other
/// request.
pub(crate) struct AppendQueue(Rc<LocalQueue<QueuedAppend>>);

impl AppendQueue {
    /// Spawns the task that executes the appends in order.
    pub(crate) fn start(shard: &Rc<Shard>) -> Self {
        let queue = Rc::new(LocalQueue::new(APPENDS_MAX));
        let appending = append_in_order(Rc::clone(shard), Rc::clone(&queue));
        shard.tasks.spawn(Queue::Latency, appending);
        Self(queue)
    }

    /// Queues an append, waiting while the queue is full. Returns false if the queue is closed.
    pub(crate) async fn push(
        &self,
        parts: Vec<AppendPart>,
        ack: AppendAck,
        responder: Responder<ShardResponse>,
    ) -> bool {
        let queued = QueuedAppend {
            parts,
            ack,
            responder,
        };
        self.0.push(queued).await.is_ok()
    }

    pub(crate) fn close(&self) {
        self.0.close();
    }
}

/// Executes queued appends one at a time, so that offsets are assigned in the order of sending.
async fn append_in_order(shard: Rc<Shard>, appends: Rc<LocalQueue<QueuedAppend>>) {
    while let Some(QueuedAppend {
        parts,
        ack,
        responder,
    }) = appends.pop().await
    {
        let appended = append_each(&shard, &parts).await;
        match ack {
            AppendAck::Appended => responder.respond(ShardResponse::Appended(appended)),
            AppendAck::Acknowledged(acks) => {
                let partitions: Vec<TopicPartition> =
                    parts.iter().map(|part| part.partition).collect();
                let waiting = Rc::clone(&shard);
                shard.tasks.spawn(Queue::Latency, async move {
                    let outcomes = acknowledge_each(&waiting, &partitions, appended, acks).await;
                    responder.respond(ShardResponse::Appended(outcomes));
                });
            }
        }
    }
}

/// Appends each batch, in order.
pub(super) async fn append_each(
    shard: &Shard,
    parts: &[AppendPart],
) -> Vec<Result<AppendedBatch, AppendRejection>> {
    shard.ready().await;
    let now = runtime::wall_clock();
    let mut outcomes = Vec::with_capacity(parts.len());
    for part in parts {
        outcomes.push(match shard.partition(part.partition) {
            Some(partition) => {
                partition
                    .append(&part.records, now, part.first_sequence)
                    .await
            }
            None if shard.is_on_other_nodes(part.partition) => Err(AppendRejection::NotLeader),
            None => Err(AppendRejection::Gone),
        });
        runtime::yield_if_due().await;
    }
    outcomes
}

/// Waits until each appended batch can be acknowledged.
pub(super) async fn acknowledge_each(
    shard: &Shard,
    partitions: &[TopicPartition],
    appended: Vec<Result<AppendedBatch, AppendRejection>>,
    acks: Acks,
) -> Vec<Result<AppendedBatch, AppendRejection>> {
    let mut outcomes = Vec::with_capacity(appended.len());
    for (partition, appended) in partitions.iter().zip(appended) {
        outcomes.push(match (appended, shard.partition(*partition)) {
            (Ok(appended), Some(partition)) => partition.acknowledged(appended, acks).await,
            (Ok(_), None) if shard.is_on_other_nodes(*partition) => Err(AppendRejection::NotLeader),
            (Ok(_), None) => Err(AppendRejection::Gone),
            (Err(error), _) => Err(error),
        });
    }
    outcomes
}
