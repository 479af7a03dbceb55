//! Waits until appended batches can be acknowledged, on the shard that owns their partitions.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;

use runtime::{LocalQueue, Phase, Queue, Responder, Stopwatch};
use types::{Monotonic, Offset, TopicPartition};

use crate::partition::{Acks, AppendRejection, AppendedBatch, Partition};
use crate::shard::{AppendPart, Shard, ShardResponse};

/// The most tasks of [`Acknowledgers`] that stay without work. Each takes about 1 KiB.
const IDLE_TASKS_MAX: usize = 256;

pub(super) type Results = Vec<Result<AppendedBatch, AppendRejection>>;

/// The part of a request's batches that is kept once they are appended.
pub(super) struct Targets {
    /// Most requests have one partition, which needs no allocation.
    first: Option<TopicPartition>,
    rest: Vec<TopicPartition>,
    deadline: Monotonic,
}

impl Targets {
    pub(super) fn of(parts: &[AppendPart]) -> Self {
        let mut partitions = parts.iter().map(|part| part.partition);
        Self {
            first: partitions.next(),
            rest: partitions.collect(),
            deadline: parts.first().map_or(Monotonic::ZERO, |part| part.deadline),
        }
    }
}

/// The tasks that respond to the appends of other shards. They are reused, because a spawn takes a
/// lock that all shards share.
///
/// There is an idle task for each queued request. So none waits for another's disk or replicas,
/// and the queue is no longer than the number of requests in flight.
pub(super) struct Acknowledgers {
    shard: Rc<Shard>,
    queue: LocalQueue<(Targets, Results, Acks, Responder<ShardResponse>)>,
    idle: Cell<usize>,
}

impl Acknowledgers {
    pub(super) fn new(shard: &Rc<Shard>) -> Rc<Self> {
        Rc::new(Self {
            shard: Rc::clone(shard),
            queue: LocalQueue::new(usize::MAX),
            idle: Cell::new(0),
        })
    }

    /// Responds once each appended batch can be acknowledged.
    pub(super) fn respond(
        self: &Rc<Self>,
        targets: Targets,
        appended: Results,
        acks: Acks,
        responder: Responder<ShardResponse>,
    ) {
        // A closed queue drops the responder, which fails the request.
        let _closed = self.queue.try_push((targets, appended, acks, responder));
        if self.queue.len() > self.idle.get() {
            self.idle.update(|idle| idle + 1);
            let serving = Rc::clone(self).serve();
            self.shard.tasks.spawn(Queue::Latency, serving);
        }
    }

    /// Ends the tasks once they are idle.
    pub(super) fn close(&self) {
        self.queue.close();
    }

    async fn serve(self: Rc<Self>) {
        while let Some((targets, appended, acks, responder)) = self.queue.pop().await {
            self.idle.update(|idle| idle - 1);
            let stopwatch = Stopwatch::default();
            let results = pin!(acknowledge_each(&self.shard, &targets, appended, acks));
            let results = stopwatch.measure(results).await;
            responder.respond(ShardResponse::Acknowledged(results, stopwatch.waits()));
            if self.idle.get() >= IDLE_TASKS_MAX {
                return;
            }
            self.idle.update(|idle| idle + 1);
        }
    }
}

/// Waits until each appended batch can be acknowledged.
pub(super) async fn acknowledge_each(
    shard: &Shard,
    targets: &Targets,
    mut results: Results,
    acks: Acks,
) -> Results {
    let partitions = targets.first.iter().chain(&targets.rest);
    for (&id, result) in partitions.zip(&mut results) {
        if let Ok(appended) = *result {
            *result = acknowledge(shard, id, appended, acks, targets.deadline).await;
        }
    }
    results
}

/// Waits until a batch can be acknowledged, or for this node's disk until `deadline`.
pub(super) async fn acknowledge(
    shard: &Shard,
    id: TopicPartition,
    appended: AppendedBatch,
    acks: Acks,
    deadline: Monotonic,
) -> Result<AppendedBatch, AppendRejection> {
    let partition = shard.partition(id).ok_or_else(|| missing(shard, id))?;
    let mut waiting = pin!(partition.acknowledged(appended, acks));
    // Any progress of the log wakes this task, so the phase changes with the local sync.
    let acknowledged = poll_fn(|context| {
        let polled = waiting.as_mut().poll(context);
        if polled.is_pending() {
            phase_of(&partition, appended.end).mark();
        }
        polled
    });
    if matches!(acks, Acks::InSyncBy(_)) && partition.is_replicated() {
        // This wait has its own timeout, and a leader with a hung disk resigns.
        return acknowledged.await;
    }
    let limit = shard.acknowledgement_limit(deadline);
    let acknowledged = partition.within(limit, acknowledged).await;
    acknowledged.unwrap_or_else(|why| Err(partition.write_error(why)))
}

/// Returns what the unacknowledged records below `end` are waiting for.
fn phase_of(partition: &Partition, end: Offset) -> Phase {
    if partition.is_replicated() && partition.log().positions().acknowledged >= end {
        Phase::Followers
    } else {
        Phase::Disk
    }
}

/// Returns the error for a partition that this shard does not have.
pub(super) fn missing(shard: &Shard, partition: TopicPartition) -> AppendRejection {
    if shard.is_on_other_nodes(partition) {
        AppendRejection::NotLeader
    } else {
        AppendRejection::Gone
    }
}
