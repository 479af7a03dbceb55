//! The read path of a fetch. Each shard that owns changed partitions gets one request, the shards
//! read concurrently, and the results are merged in the client's order.
//!
//! On the owning shard, data in memory is returned immediately. Disk reads run for several
//! partitions at a time, so that their latencies overlap.

use std::future::Future;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use controller::Image;
use controller::image::Topic;
use runtime::{Either, Payer, Queue, Responder, race};
use server::{Reservation, ResponseBudget};
use smallvec::SmallVec;
use types::limits::BATCH_SIZE_MAX_DEFAULT;
use types::{ByteCount, ErrorCode, Monotonic, NodeId, Offset, TopicPartition};

use super::memory::{FirstBatch, Grant, MemoryNeed, Transfer};
use super::session::{Entry, FetchParams, TopicRef};
use super::wake::subscribe;
use super::watchlist::{Reader, Watchlist};
use crate::api::{
    ByOwner, Group, RequestContext, Slots, check_epoch, check_leader, find_partition, on, op,
    partition_error_code, resolve,
};
use crate::partition::{Isolation, Partition, PartitionData, PartitionError};
use crate::shard::{
    Delivery, READ_TIME_MAX, ReadBudget, ReadPart, Shard, ShardRequest, ShardResponse, WaitPart,
};

/// The memory that a partition needs in a response, excluding its records.
const PARTITION_HEAD_SIZE: usize = 48;

/// The extra time allowed for an owning shard, which limits its reads itself.
const OWNER_GRACE: Duration = Duration::from_secs(1);

/// The partitions of one fetch, validated and selected in its watchlist.
pub(super) struct ReadPlan {
    /// Each requested partition or its validation error, in the client's order.
    parts: Vec<Result<Planned, ErrorCode>>,
    isolation: Isolation,
    size_max: ByteCount,
    /// The sum of the per-partition byte limits.
    requested_size: ByteCount,
}

/// A valid partition of a fetch.
#[derive(Clone, Copy)]
struct Planned {
    partition: TopicPartition,
    from: Offset,
    size_max: ByteCount,
    preferred_replica: Option<NodeId>,
    /// Its index in the watchlist.
    watched: usize,
}

type Outcomes = Vec<Result<PartitionData, ErrorCode>>;

/// The read results, in the client's order.
pub(super) struct ReadResults {
    pub(super) outcomes: Outcomes,
    pub(super) size: ByteCount,
    /// Whether an error, a redirect or records that do not fit require an immediate response.
    pub(super) is_urgent: bool,
}

impl ReadPlan {
    /// Validates the listed partitions and selects the valid ones in the watchlist. `are_all` says that
    /// none is left out for being at rest.
    pub(super) fn plan(
        context: &RequestContext<'_>,
        watchlist: &mut Watchlist,
        (listed, are_all): (&[Entry], bool),
        reader: Reader,
        rack: &str,
        size_max: ByteCount,
    ) -> Self {
        let (shard, node) = (context.shard, context.shard.node());
        let image = shard.image();
        let mut parts = Vec::with_capacity(listed.len());
        for run in listed.chunk_by(|one, next| one.partition.topic == next.partition.topic) {
            let topic = check_topic(context, &image, &run[0].partition.topic, reader);
            parts.extend(run.iter().map(
                |Entry {
                     partition, params, ..
                 }| {
                    let (partition, from) =
                        check(topic?, partition.partition, *params, reader, node)?;
                    Ok(Planned {
                        partition,
                        from,
                        size_max: limit_of(*params, size_max),
                        preferred_replica: preferred_replica(&image, partition, rack, node),
                        watched: 0,
                    })
                },
            ));
        }
        let valid = parts.iter_mut().flatten();
        watchlist.select(
            shard,
            valid.map(|it| (it.partition, &mut it.watched)),
            are_all,
        );
        // A first batch may exceed its partition's limit, and uses the room of those at rest.
        let room_min = BATCH_SIZE_MAX_DEFAULT.0 * u64::from(!are_all);
        let rooms = parts.iter().flatten().map(|it| it.size_max.0.max(room_min));
        Self {
            requested_size: ByteCount(rooms.sum()),
            parts,
            isolation: reader.isolation,
            size_max,
        }
    }

    /// Returns whether there is no valid partition to wait for.
    pub(super) fn is_empty(&self) -> bool {
        self.parts.iter().all(Result::is_err)
    }

    pub(super) fn preferred_replica(&self, index: usize) -> Option<NodeId> {
        self.parts[index].ok()?.preferred_replica
    }

    /// Tells the watchlist which partitions are at rest after this response. One that is invalid has no
    /// slot to note that in, so the next fetch then lists all.
    pub(super) fn settle(&self, watchlist: &mut Watchlist, gathered: &ReadResults) {
        for (part, outcome) in self.parts.iter().zip(&gathered.outcomes) {
            match part {
                Ok(part) => {
                    let may_rest = outcome.is_ok() && part.preferred_replica.is_none();
                    watchlist.settle(part.watched, part.from, may_rest);
                }
                Err(_) => watchlist.basis = None,
            }
        }
    }

    /// Returns the slot and the size limit of each valid partition.
    pub(super) fn limits(&self) -> impl Iterator<Item = (usize, ByteCount)> {
        (self.parts.iter().flatten()).map(|part| (part.watched, part.size_max))
    }

    /// Returns the slot of each partition that was read, and the bytes that it adds to a minimum.
    ///
    /// As in Kafka, a partition with more records than it has returned counts with its whole limit,
    /// because whole batches seldom fill that exactly.
    pub(super) fn available<'a>(
        &'a self,
        gathered: &'a ReadResults,
    ) -> impl Iterator<Item = (usize, &'a PartitionData, u64)> {
        let outcomes = self.parts.iter().zip(&gathered.outcomes);
        outcomes.filter_map(|(part, data)| {
            let (part, data) = (part.as_ref().ok()?, data.as_ref().ok()?);
            let until = self.isolation.end(data.high_watermark, data.last_stable);
            let has_more = data.end.unwrap_or(part.from) < until && gathered.size.0 > 0;
            let size = data.size.0.max(u64::from(has_more) * part.size_max.0);
            Some((part.watched, data, size))
        })
    }

    /// Returns the valid partitions, with the offset at which new data would start.
    pub(super) fn positions(&self, gathered: &ReadResults) -> impl Iterator<Item = WaitPart> {
        let outcomes = self.parts.iter().zip(&gathered.outcomes);
        outcomes.filter_map(|(part, data)| {
            let (part, data) = (part.as_ref().ok()?, data.as_ref().ok()?);
            let until = self.isolation.end(data.high_watermark, data.last_stable);
            let awaits_download = data.is_tiered && data.end.is_none();
            Some(WaitPart {
                partition: part.partition,
                from: if awaits_download {
                    part.from
                } else {
                    until.max(part.from)
                },
                isolation: self.isolation,
                fetched: (part.from, part.size_max),
            })
        })
    }

    /// Reads as much as fits in the available memory, and reads again if not even the first batch
    /// fits.
    pub(super) async fn gather_within(
        &self,
        shard: &Rc<Shard>,
        watchlist: &mut Watchlist,
        mut delivery: Option<Box<Delivery>>,
        response_budget: &ResponseBudget,
    ) -> (ReadResults, Reservation) {
        let heads = ByteCount::from(self.parts.len() * PARTITION_HEAD_SIZE);
        let mut need = MemoryNeed::new(heads, self.requested_size.min(self.size_max));
        loop {
            let Grant { memory, transfer } = need.reserve(response_budget).await;
            let (mut outcomes, unknown) = self.look_up(shard, watchlist, delivery.take());
            let owners = ByteCount::from(unknown.groups().len().max(1)).0;
            let records = ByteCount(memory.size().0 - heads.0);
            let checked_max = (records.0 / owners).max(need.first_batch_size().0).max(1);
            // Batches in the tail are already in memory, so they are charged only once it is known
            // which of them will be sent.
            let budget = ReadBudget {
                size_max: self.size_max,
                shared_max: records.max(response_budget.share()),
                checked_max: match transfer {
                    Transfer::FromMemory => ByteCount(checked_max),
                    Transfer::FromFile | Transfer::Postponed => ByteCount::ZERO,
                },
            };
            let record = |slot: usize, result: Result<_, _>| {
                outcomes[slot] = result.map_err(|error| partition_error_code(&error));
                let part = self.parts[slot].expect("only valid partitions are read");
                watchlist.record(part.watched, outcomes[slot].as_ref().ok());
            };
            if !unknown.groups().is_empty() {
                read_on_owners(shard, unknown, budget, record).await;
            }
            match (self.fit(outcomes)).within(records.max(response_budget.share())) {
                Ok(mut gathered) => {
                    // Nothing would wake this fetch once there is memory.
                    gathered.is_urgent |= transfer == Transfer::Postponed;
                    return (gathered, memory);
                }
                Err(first_batch) => need.raise(first_batch),
            }
        }
    }

    /// Returns the outcomes that are known without a read, and the partitions that must be read.
    fn look_up(
        &self,
        shard: &Shard,
        watchlist: &mut Watchlist,
        mut delivery: Option<Box<Delivery>>,
    ) -> (Outcomes, ByOwner<ReadPart>) {
        let shards = shard.router.shards().into();
        let mut unknown = ByOwner::with_capacity(self.parts.len().div_ceil(shards));
        let look_up = |(slot, part): (usize, &Result<Planned, ErrorCode>)| {
            let Planned {
                partition,
                from,
                size_max,
                watched,
                ..
            } = (*part)?;
            // The delivery may be meant for an earlier fetch.
            let own = delivery.take_if(|it| {
                (it.part.partition, it.part.from, it.part.size_max) == (partition, from, size_max)
                    && watchlist.is_current(watched, it.data.changes)
            });
            if let Some(own) = own {
                own.delivered.add(own.data.size.0);
                watchlist.record(watched, Some(&own.data));
                return Ok(own.data);
            }
            if let Some(data) = watchlist.unchanged(watched, from) {
                return Ok(data);
            }
            let subscription = watchlist.subscription(watched);
            let part = ReadPart {
                partition,
                from,
                size_max,
                subscription,
            };
            unknown.push(watchlist.owner(watched), slot, part);
            // This remains only if the owning shard is stopping or hung.
            Err(ErrorCode::NotLeaderOrFollower)
        };
        let outcomes = self.parts.iter().enumerate().map(look_up).collect();
        (outcomes, unknown)
    }

    /// Enforces the size limit of the response by dropping the records of partitions that do not
    /// fit. The first records are always sent (KIP-74).
    fn fit(&self, mut outcomes: Outcomes) -> ReadResults {
        let mut size = ByteCount::ZERO;
        let mut is_urgent = false;
        for (data, part) in outcomes.iter_mut().zip(&self.parts) {
            // A client that is redirected to another replica should not wait here.
            is_urgent |= part.is_ok_and(|it| it.preferred_replica.is_some());
            match data {
                Ok(data) => {
                    // Waiting would not add the tiered records that follow.
                    if data.is_tiered {
                        let until = self.isolation.end(data.high_watermark, data.last_stable);
                        is_urgent |= data.end.is_some_and(|end| end < until);
                    }
                    let total = size.0 + data.size.0;
                    if size > ByteCount::ZERO && total > self.size_max.0 {
                        data.chunks.clear();
                        data.size = ByteCount::ZERO;
                        is_urgent = true;
                    } else {
                        size = ByteCount(total);
                    }
                }
                Err(_) => is_urgent |= !part.is_err_and(is_unknown),
            }
        }
        ReadResults {
            outcomes,
            size,
            is_urgent,
        }
    }
}

impl ReadResults {
    /// Leaves only the offsets and errors.
    pub(super) fn drop_records(&mut self) {
        self.size = ByteCount::ZERO;
        for data in self.outcomes.iter_mut().flatten() {
            data.chunks.clear();
            data.size = ByteCount::ZERO;
            data.aborted = Box::default();
        }
    }

    /// Drops the chunks that exceed `memory_max`, because a slow client may pin the memory for a
    /// long time.
    ///
    /// The first batch is never dropped (KIP-74). This fails if it does not fit.
    fn within(mut self, mut memory_max: ByteCount) -> Result<Self, FirstBatch> {
        self.size = ByteCount::ZERO;
        for data in self.outcomes.iter_mut().flatten() {
            data.fit_memory(&mut memory_max);
            self.is_urgent |= data.needs_memory > ByteCount::ZERO;
            self.size.0 += data.size.0;
            if self.size == ByteCount::ZERO && data.needs_memory > ByteCount::ZERO {
                return Err(FirstBatch {
                    size: data.needs_memory,
                    is_tiered: data.is_tiered,
                });
            }
        }
        Ok(self)
    }
}

/// Reads on all owning shards concurrently, and records the results of those that respond.
async fn read_on_owners(
    shard: &Rc<Shard>,
    by_owner: ByOwner<ReadPart>,
    budget: ReadBudget,
    mut record: impl FnMut(usize, Result<PartitionData, PartitionError>),
) {
    let deadline = runtime::coarse_now().after(READ_TIME_MAX + OWNER_GRACE);
    let (mut local, mut replies) = (None, SmallVec::<_, 1>::new());
    let mut record_all = |slots: Slots, results| {
        std::iter::zip(slots, results).for_each(|(slot, result)| record(slot, result));
    };
    for Group {
        owner,
        slots,
        parts,
    } in by_owner.into_groups()
    {
        if owner == shard.id() {
            local = Some((slots, parts));
        } else {
            let request = ShardRequest::Read {
                parts,
                budget,
                payer: Payer::current(),
            };
            replies.push((slots, shard.mesh.call(owner, request).await));
        }
    }
    if let Some((slots, parts)) = local {
        record_all(slots, read_each(shard, &parts, budget).await);
    }
    for (slots, reply) in replies {
        let reply = race(reply, runtime::sleep_until(deadline)).await;
        if let Either::Left(Ok(ShardResponse::Read(results))) = reply {
            record_all(slots, results);
        }
    }
}

/// Returns whether `code` means that the partition is not in the metadata. As in Kafka's
/// `KafkaApis.handleFetchRequest`, this error does not end the wait. Otherwise a client that also
/// reads other partitions would spin while a topic is missing.
pub(crate) fn is_unknown(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId
    )
}

/// Returns an in-sync replica in the client's rack, if this node is the leader and is in a
/// different rack. This matches Kafka's `RackAwareReplicaSelector` (KIP-392).
fn preferred_replica(
    image: &Image,
    id: TopicPartition,
    rack: &str,
    node: NodeId,
) -> Option<NodeId> {
    if rack.is_empty() {
        return None;
    }
    let entry = image.partition(id)?;
    let is_in_rack = |node: NodeId| {
        let broker = image.broker(node);
        broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
    };
    if entry.leader != Some(node) || is_in_rack(node) {
        return None;
    }
    entry.isr().find(|&node| is_in_rack(node))
}

/// Returns the size limit of a partition in a response of at most `size_max`.
pub(super) fn limit_of(params: FetchParams, size_max: ByteCount) -> ByteCount {
    ByteCount(u64::try_from(params.bytes_max).unwrap_or(0)).min(size_max)
}

/// Authorizes a requested topic, and finds it in the metadata.
fn check_topic<'a>(
    context: &RequestContext<'_>,
    image: &'a Image,
    topic: &TopicRef,
    reader: Reader,
) -> Result<&'a Topic, ErrorCode> {
    if reader.claims_replica {
        let allowed = context.authorize(op::ClusterAction, on::Cluster);
        allowed.map_err(|_| ErrorCode::TopicAuthorizationFailed)?;
        resolve(image, &topic.on_wire())
    } else {
        Ok(context
            .topic(op::Read, image, &topic.on_wire())?
            .into_inner())
    }
}

/// Validates a requested partition against the metadata.
fn check(
    topic: &Topic,
    index: i32,
    params: FetchParams,
    reader: Reader,
    node: NodeId,
) -> Result<(TopicPartition, Offset), ErrorCode> {
    let (id, entry) = find_partition(topic, index)?;
    // Fetch treats any negative epoch as absent.
    let claimed = params.current_leader_epoch.max(-1);
    if reader.needs_leader || entry.replica(node).is_none() {
        check_leader(entry, node, claimed)?;
    } else {
        check_epoch(entry.leader_epoch, claimed)?;
    }
    let from = Offset::new(params.fetch_offset).ok_or(ErrorCode::OffsetOutOfRange)?;
    Ok((id, from))
}

/// The limit on concurrent disk reads for one request. Reads that are in flight delay the write of
/// a commit round (docs/decisions/0001-fetch-path.md).
const READS_MAX: usize = 4;

type Read<'a> = Pin<Box<dyn Future<Output = Result<PartitionData, PartitionError>> + 'a>>;

/// The state of one request's reads on one shard. `left` and `checked_left` are the remaining
/// budgets of the response, less the reservations of reads in flight.
struct Reads<'a> {
    outcomes: Vec<Result<PartitionData, PartitionError>>,
    left: ByteCount,
    shared_left: ByteCount,
    checked_left: ByteCount,
    /// Whether the memory budget is exhausted.
    is_exhausted: bool,
    /// Whether batches are sent from their files. That may cost a write-out, so it is done for
    /// only one partition.
    uses_files: bool,
    in_flight: Vec<(Place, Reserved, Read<'a>)>,
}

/// The index of a read, and its subscription's count of changes before it.
type Place = (usize, Option<u64>);

/// The shares of `left` and `checked_left` that are reserved for one read.
struct Reserved {
    size: ByteCount,
    checked: ByteCount,
}

/// Serves the reads that a fetch on another shard has sent to this one. A fetch sends one such
/// request to each owner, so reads from memory get no task of their own.
pub(crate) fn serve_read(
    shard: &Rc<Shard>,
    parts: Vec<ReadPart>,
    budget: ReadBudget,
    responder: Responder<ShardResponse>,
) {
    let owner = Rc::clone(shard);
    shard.tasks.run_or_spawn(Queue::Latency, async move {
        responder.respond(ShardResponse::Read(read_each(&owner, &parts, budget).await));
    });
}

/// Subscribes to each partition and reads its available data, in order, until the budget is
/// exhausted.
async fn read_each(
    shard: &Rc<Shard>,
    parts: &[ReadPart],
    budget: ReadBudget,
) -> Vec<Result<PartitionData, PartitionError>> {
    shard.ready().await;
    let deadline = runtime::coarse_now().after(READ_TIME_MAX);
    let mut reads = Reads::new(parts.len(), budget);
    let uses_files = reads.uses_files;
    for (slot, part) in parts.iter().enumerate() {
        let is_short = part.size_max > reads.left
            || part.size_max.max(BATCH_SIZE_MAX_DEFAULT) > reads.checked_left;
        if (is_short && !reads.in_flight.is_empty()) || reads.in_flight.len() == READS_MAX {
            reads.finish().await;
        }
        let Some(partition) = shard.partition(part.partition) else {
            if shard.is_on_other_nodes(part.partition) {
                reads.outcomes[slot] = Err(PartitionError::NotLeader);
            }
            continue;
        };
        let slot = (slot, subscribe(shard, &partition, part));
        let size_max = part.size_max.min(reads.left);
        let from = (part.from, part.isolation());
        let counted = part.subscription.slot.dropped();
        let lacks_file = uses_files && partition.is_tiered_at(part.from);
        if reads.left == ByteCount::ZERO || reads.is_exhausted || lacks_file {
            reads.put(slot, read_offsets(shard, &partition, deadline).await);
        } else if !uses_files && partition.is_in_memory(part.from) {
            let size_max = size_max.min(reads.shared_left);
            let read = pin!(partition.read(
                from,
                size_max,
                reads.checked_left.max(ByteCount(1)),
                counted
            ));
            // Even this read may have to load the log's transactions.
            let data = partition.within(shard.wait_limit(deadline), read).await;
            reads.put(
                slot,
                data.unwrap_or_else(|why| Err(partition.read_error(why))),
            );
        } else if runtime::coarse_now() >= deadline {
            reads.put(slot, read_offsets(shard, &partition, deadline).await);
        } else {
            reads.left.0 -= size_max.0;
            let memory_max = reads.checked_left.min(size_max.max(BATCH_SIZE_MAX_DEFAULT));
            reads.checked_left.0 -= memory_max.0;
            let read = Box::pin(async move {
                let owned = Rc::clone(&partition);
                let read =
                    Box::pin(async move { owned.read(from, size_max, memory_max, counted).await });
                shard.read_from_disk(&partition, deadline, read).await
            });
            let reserved = Reserved {
                size: size_max,
                checked: memory_max,
            };
            reads.in_flight.push((slot, reserved, read));
        }
        runtime::yield_if_due().await;
    }
    if !reads.in_flight.is_empty() {
        reads.finish().await;
    }
    reads.outcomes
}

/// Returns the offsets of a partition whose records are left for a later response.
async fn read_offsets(
    shard: &Shard,
    partition: &Rc<Partition>,
    deadline: Monotonic,
) -> Result<PartitionData, PartitionError> {
    if !partition.log().lacks_transactions() {
        return partition.empty_read().await;
    }
    if runtime::coarse_now() >= deadline {
        return Err(PartitionError::NotAvailable);
    }
    let owned = Rc::clone(partition);
    let read = Box::pin(async move { owned.empty_read().await });
    shard.read_from_disk(partition, deadline, read).await
}

impl Reads<'_> {
    fn new(count: usize, budget: ReadBudget) -> Self {
        Self {
            outcomes: (0..count).map(|_| Err(PartitionError::Gone)).collect(),
            left: budget.size_max,
            shared_left: budget.shared_max,
            checked_left: budget.checked_max,
            is_exhausted: false,
            uses_files: budget.checked_max == ByteCount::ZERO,
            in_flight: Vec::new(),
        }
    }

    fn put(&mut self, (slot, changes): Place, mut data: Result<PartitionData, PartitionError>) {
        if let Ok(data) = &mut data {
            data.changes = changes;
            // A partition's first batch is returned whole, so it may exceed the budget.
            self.left.0 = self.left.0.saturating_sub(data.size.0);
            self.shared_left.0 = self.shared_left.0.saturating_sub(data.memory().0);
            let is_exhausted = self.shared_left == ByteCount::ZERO
                || (self.uses_files && data.size > ByteCount::ZERO)
                || data.needs_memory > ByteCount::ZERO
                || (data.checked > ByteCount::ZERO && data.checked >= self.checked_left);
            self.checked_left.0 = self.checked_left.0.saturating_sub(data.checked.0);
            self.is_exhausted |= is_exhausted;
        }
        self.outcomes[slot] = data;
    }

    /// Waits for the reads in flight.
    async fn finish(&mut self) {
        let (mut slots, mut reads) = (Vec::new(), Vec::new());
        for (slot, reserved, read) in self.in_flight.drain(..) {
            self.left.0 += reserved.size.0;
            self.checked_left.0 += reserved.checked.0;
            slots.push(slot);
            reads.push(read);
        }
        for (slot, data) in slots.into_iter().zip(runtime::join_all(reads).await) {
            self.put(slot, data);
        }
    }
}
