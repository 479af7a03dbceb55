//! Executes the appends of one request on the shard that owns the partitions.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::ready;
use std::pin::pin;
use std::rc::Rc;

use runtime::{Either, Payer, Queue, Receiver, Responder, Sender, Watch, oneshot, race};
use types::{ByteCount, Monotonic, Principal, TopicPartition};

use super::acknowledge::{Acknowledgers, Results, Targets, missing};
use super::order;
use crate::mutants::{self, Mutant};
use crate::partition::{AppendRejection, AppendedBatch, GaveUp, Partition};
use crate::shard::{AppendAck, AppendPart, Shard, ShardResponse};

/// The memory of a queued batch besides its records.
const PART_SIZE: u64 = 256;

/// A request up to this size may overtake one that waits, for example for memory, and that is this many times as large.
const SMALL_SIZE_MAX: u64 = 32 * 1024;
const SIZE_FACTOR: u64 = 4;

/// The number of users above which the queues of idle ones are closed.
const IDLE_USERS_MAX: usize = 64;

struct QueuedAppend {
    payer: Payer,
    parts: Vec<AppendPart>,
    done: Done,
}

/// The recipient of the results of a queued append.
enum Done {
    Request(AppendAck, Responder<ShardResponse>),
    /// The append is one directory's share of a request.
    Share(Sender<Results>),
}

/// Appends that other shards have sent to this one.
///
/// Each user has a queue for each data directory, so an append that waits for its disk or for a helper
/// thread delays only that user's later appends to that directory. Adding to a queue never waits, because that would stop the mesh.
pub(crate) struct AppendQueue {
    shard: Rc<Shard>,
    /// For each user, one for each store.
    queues: RefCell<BTreeMap<Principal, Vec<Rc<DirectoryQueue>>>>,
    acknowledgers: Rc<Acknowledgers>,
}

/// One user's queue for one data directory.
struct DirectoryQueue {
    appends: RefCell<VecDeque<QueuedAppend>>,
    /// The size of the appends of all users to the directory.
    size: Rc<Cell<u64>>,
    /// The number of this queue's appends that wait or run.
    unfinished: Cell<usize>,
    /// Whether the queue is closed. It is also set again after each push.
    is_closed: Watch<bool>,
}

impl DirectoryQueue {
    /// Waits for the next append. Returns `None` once the queue is closed and empty.
    async fn pop(&self) -> Option<QueuedAppend> {
        loop {
            let next = self.appends.borrow_mut().pop_front();
            if next.is_some() || self.is_closed.get() {
                return next;
            }
            self.is_closed.changed().await;
        }
    }

    /// Waits for a small append that shares no partition with those before it.
    async fn pop_small(&self, passed: &mut Passed) -> QueuedAppend {
        loop {
            if let Some(next) = passed.take_small(&mut self.appends.borrow_mut()) {
                return next;
            }
            self.is_closed.changed().await;
        }
    }
}

/// The appends at the front of a queue that a small one may overtake.
struct Passed {
    count: usize,
    /// Their partitions, and those of the appends that wait.
    partitions: BTreeSet<TopicPartition>,
    size_max: u64,
}

impl Passed {
    fn take_small(&mut self, appends: &mut VecDeque<QueuedAppend>) -> Option<QueuedAppend> {
        while let Some(next) = appends.get(self.count) {
            let partitions = || next.parts.iter().map(|it| it.partition);
            let is_free = partitions().all(|it| !self.partitions.contains(&it))
                || mutants::is_on(Mutant::SmallAppendOvertakesItsPartition);
            if is_free && size_of_parts(&next.parts) <= self.size_max {
                return appends.remove(self.count);
            }
            self.partitions.extend(partitions());
            self.count += 1;
        }
        None
    }
}

impl AppendQueue {
    pub(crate) fn new(shard: &Rc<Shard>) -> Self {
        Self {
            shard: Rc::clone(shard),
            queues: RefCell::default(),
            acknowledgers: Acknowledgers::new(shard),
        }
    }

    /// Queues the batches of a request. A user's batches for a partition are appended in call order.
    pub(crate) fn push(
        &self,
        parts: Vec<AppendPart>,
        ack: AppendAck,
        payer: Payer,
        responder: Responder<ShardResponse>,
    ) {
        // No shard serves clients before all have opened their stores. Dropping the responder fails
        // the request.
        let Some(stores) = self.shard.stores() else {
            return;
        };
        let mut all = self.queues.borrow_mut();
        let queues = if let Some(queues) = all.get(payer.user()) {
            queues
        } else {
            let start = |(index, _): (usize, _)| {
                let size = all.values().next().map(|it| Rc::clone(&it[index].size));
                self.start_queue(size.unwrap_or_default())
            };
            let queues = stores.each().enumerate().map(start).collect();
            if all.len() >= IDLE_USERS_MAX {
                let is_idle = |it: &Rc<DirectoryQueue>| it.unfinished.get() == 0;
                let idle = all.extract_if(.., |_, queues| queues.iter().all(is_idle));
                idle.flat_map(|it| it.1)
                    .for_each(|it| it.is_closed.set(true));
            }
            all.entry(payer.user().clone()).or_insert(queues)
        };
        if queues.len() == 1 || mutants::is_on(Mutant::DirectoriesShareAppendQueue) {
            let done = Done::Request(ack, responder);
            return self.enqueue(&queues[0], QueuedAppend { payer, parts, done });
        }
        let queue_of = |part: &AppendPart| {
            let partition = self.shard.partition(part.partition)?;
            stores.index_of(partition.log())
        };
        let first = parts.first().and_then(queue_of);
        match first.filter(|_| parts.iter().skip(1).all(|it| queue_of(it) == first)) {
            Some(index) => {
                let done = Done::Request(ack, responder);
                self.enqueue(&queues[index], QueuedAppend { payer, parts, done });
            }
            None => self.split(
                queues,
                parts,
                &payer,
                queue_of,
                Done::Request(ack, responder),
            ),
        }
    }

    /// Queues each directory's share of a request, and combines their results.
    fn split(
        &self,
        queues: &[Rc<DirectoryQueue>],
        parts: Vec<AppendPart>,
        payer: &Payer,
        queue_of: impl Fn(&AppendPart) -> Option<usize>,
        done: Done,
    ) {
        let targets = Targets::of(&parts);
        let mut shares: Vec<(Vec<usize>, Vec<AppendPart>)> = Vec::new();
        shares.resize_with(queues.len(), Default::default);
        let mut results: Results = Vec::with_capacity(parts.len());
        for (slot, part) in parts.into_iter().enumerate() {
            // A partition that is missing now must not be appended to later, out of order.
            results.push(Err(missing(&self.shard, part.partition)));
            if let Some(index) = queue_of(&part) {
                shares[index].0.push(slot);
                shares[index].1.push(part);
            } else {
                order::record_result(&self.shard, &part, &results[slot]);
            }
        }
        let mut waiting: Vec<(Vec<usize>, Receiver<Results>)> = Vec::new();
        for (queue, (slots, parts)) in queues.iter().zip(shares) {
            if !parts.is_empty() {
                let (sender, receiver) = oneshot();
                let done = Done::Share(sender);
                self.enqueue(
                    queue,
                    QueuedAppend {
                        payer: payer.clone(),
                        parts,
                        done,
                    },
                );
                waiting.push((slots, receiver));
            }
        }
        let acknowledgers = Rc::clone(&self.acknowledgers);
        self.shard.tasks.spawn(Queue::Latency, async move {
            for (slots, receiver) in waiting {
                let Ok(share) = receiver.await else { return };
                for (slot, result) in slots.into_iter().zip(share) {
                    results[slot] = result;
                }
            }
            done.finish(&acknowledgers, targets, results);
        });
    }

    fn start_queue(&self, size: Rc<Cell<u64>>) -> Rc<DirectoryQueue> {
        let queue = Rc::new(DirectoryQueue {
            // `enqueue` limits the size.
            appends: RefCell::default(),
            size,
            unfinished: Cell::new(0),
            is_closed: Watch::new(false),
        });
        let appending = append_in_order(
            Rc::clone(&self.shard),
            Rc::clone(&queue),
            Rc::clone(&self.acknowledgers),
        );
        self.shard.tasks.spawn(Queue::Latency, appending);
        queue
    }

    /// Queues an append, unless the queue holds more than the senders' budgets allow. Only requests
    /// that their senders have given up on can cause that.
    fn enqueue(&self, queue: &DirectoryQueue, queued: QueuedAppend) {
        let senders = u64::from(self.shard.mesh.shards() - 1);
        let size_max = self
            .shard
            .config
            .request_memory_max
            .0
            .saturating_mul(senders);
        if queue.size.get() > size_max {
            let results = time_out_each(&self.shard, &queued.parts);
            let targets = Targets::of(&queued.parts);
            return queued.done.finish(&self.acknowledgers, targets, results);
        }
        queue
            .size
            .update(|size| size + size_of_parts(&queued.parts));
        // A closed queue drops the responder, which fails the request.
        if !queue.is_closed.get() {
            queue.unfinished.update(|count| count + 1);
            queue.appends.borrow_mut().push_back(queued);
            queue.is_closed.set(false);
        }
    }

    pub(crate) fn close(&self) {
        for queue in self.queues.borrow().values().flatten() {
            queue.is_closed.set(true);
        }
        self.acknowledgers.close();
    }
}

/// Executes queued appends one at a time, so that each partition's offsets are assigned in the order of sending.
/// While one waits, small appends to other partitions go ahead.
async fn append_in_order(
    shard: Rc<Shard>,
    queue: Rc<DirectoryQueue>,
    acknowledgers: Rc<Acknowledgers>,
) {
    let appender = Appender {
        shard,
        queue,
        acknowledgers,
    };
    while let Some(next) = appender.queue.pop().await {
        appender.execute(next, &BTreeSet::new()).await;
        if !appender.queue.appends.borrow().is_empty() {
            runtime::yield_briefly_if_due().await;
        }
    }
}

struct Appender {
    shard: Rc<Shard>,
    queue: Rc<DirectoryQueue>,
    acknowledgers: Rc<Acknowledgers>,
}

impl Appender {
    /// Executes an append that has overtaken others to the `waiting` partitions. Returns whether it had to wait too.
    async fn execute(&self, queued: QueuedAppend, waiting: &BTreeSet<TopicPartition>) -> bool {
        // The records pin their frame, which must not outlast its request.
        let QueuedAppend { payer, parts, done } = queued;
        let size = size_of_parts(&parts);
        let mut first = pin!(async {
            let appended = payer.scope(pin!(append_each(&self.shard, &parts))).await;
            self.queue.unfinished.update(|count| count - 1);
            self.queue.size.update(|queued| queued - size);
            done.finish(&self.acknowledgers, Targets::of(&parts), appended);
        });
        if let Either::Left(()) = race(&mut first, ready(())).await {
            return false;
        }
        let mut waiting = waiting.clone();
        waiting.extend(parts.iter().map(|it| it.partition));
        let none_passed = || Passed {
            count: 0,
            partitions: waiting.clone(),
            size_max: SMALL_SIZE_MAX.min(size / SIZE_FACTOR),
        };
        let mut passed = none_passed();
        while let Either::Right(small) = race(&mut first, self.queue.pop_small(&mut passed)).await {
            // Either append may hold something that the other waits for, so both keep running.
            let mut second = Box::pin(async {
                let has_waited = self.execute(small, &waiting).await;
                runtime::yield_briefly_if_due().await;
                has_waited
            });
            match race(&mut first, &mut second).await {
                Either::Left(()) => {
                    second.await;
                    break;
                }
                // Still smaller appends may have left the queue meanwhile.
                Either::Right(true) => passed = none_passed(),
                Either::Right(false) => {}
            }
        }
        true
    }
}

/// Returns an upper bound on the memory of queued batches that their senders account for.
fn size_of_parts(parts: &[AppendPart]) -> u64 {
    let size = |part: &AppendPart| ByteCount::of(&part.records).0.max(PART_SIZE);
    parts.iter().map(size).sum()
}

impl Done {
    fn finish(self, acknowledgers: &Rc<Acknowledgers>, targets: Targets, appended: Results) {
        match self {
            Self::Share(sender) => drop(sender.send(appended)),
            Self::Request(AppendAck::Appended, responder) => {
                responder.respond(ShardResponse::Appended(appended));
            }
            Self::Request(AppendAck::Acknowledged(acks), responder) => {
                acknowledgers.respond(targets, appended, acks, responder);
            }
        }
    }
}

/// Appends each batch, in order.
pub(super) async fn append_each(shard: &Shard, parts: &[AppendPart]) -> Results {
    shard.ready().await;
    let now = runtime::stamp_time();
    let mut outcomes = Vec::with_capacity(parts.len());
    for part in parts {
        let partition = shard.partition(part.partition);
        let result = match &partition {
            Some(partition) if partition.has_new_leader() => {
                let first = order::first_sequence(shard, part);
                let append = async |first| partition.append(&part.records, now, first).await;
                let append = Box::pin(order::append_after_election(shard, part, first, append));
                append_in_time(shard, partition, part.deadline, append).await
            }
            Some(partition) => {
                let first_sequence = order::first_sequence(shard, part);
                let append = pin!(partition.append(&part.records, now, first_sequence));
                append_in_time(shard, partition, part.deadline, append).await
            }
            None => Err(missing(shard, part.partition)),
        };
        order::record_result(shard, part, &result);
        outcomes.push(result);
        let appends = ByteCount::from(outcomes.len()).0;
        match &partition {
            // The callers yield between requests if there is a next one.
            _ if outcomes.len() == parts.len() => {}
            Some(partition) => partition.log().yield_within_request(appends).await,
            None => runtime::yield_if_due().await,
        }
    }
    outcomes
}

/// Refuses batches that have no time left to be appended.
pub(super) fn time_out_each(shard: &Shard, parts: &[AppendPart]) -> Results {
    let time_out = |part| {
        let result = Err(AppendRejection::TimedOut);
        order::record_result(shard, part, &result);
        result
    };
    parts.iter().map(time_out).collect()
}

/// Runs an append, unless its directory is hung or it has to wait beyond `deadline`. The batch is
/// not in the log in either case.
pub(super) async fn append_in_time(
    shard: &Shard,
    partition: &Partition,
    deadline: Monotonic,
    append: impl Future<Output = Result<AppendedBatch, AppendRejection>> + Unpin,
) -> Result<AppendedBatch, AppendRejection> {
    if mutants::is_on(Mutant::AppendWaitsWithoutLimit) {
        return append.await;
    }
    let limit = shard.wait_limit(deadline);
    if partition.is_hung(limit) {
        return Err(partition.write_error(GaveUp::DirectoryHung));
    }
    let appended = partition.within(limit, append).await;
    appended.map_err(|why| partition.write_error(why))?
}
