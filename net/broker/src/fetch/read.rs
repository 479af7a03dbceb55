//! The read path of a fetch. Each shard that owns some of the partitions gets one request, the
//! shards read concurrently, and the results are merged in the client's order.
//!
//! On the owning shard, data in memory is returned immediately. Disk reads run for several
//! partitions at a time, so that their latencies overlap.

use std::future::Future;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use controller::Image;
use runtime::{Either, Queue, Responder, race};
use server::{Reservation, ResponseBudget};
use types::limits::BATCH_SIZE_MAX_DEFAULT;
use types::{ByteCount, ErrorCode, Monotonic, NodeId, Offset, ShardId, TopicPartition};

use super::session::{FetchParams, PartitionRef};
use crate::api::{
    ByOwner, Group, RequestContext, check_epoch, check_leader, find_partition, on, op,
    partition_error_code, resolve,
};
use crate::mutants::{self, Mutant};
use crate::partition::{Isolation, Partition, PartitionData, PartitionError};
use crate::shard::{
    READ_TIME_MAX, ReadBudget, ReadPart, Shard, ShardRequest, ShardResponse, WaitPart,
};

/// The memory that a partition needs in a response, excluding its records.
const PARTITION_HEAD_SIZE: usize = 48;

/// The extra time allowed for an owning shard, which limits its reads itself.
const OWNER_GRACE: Duration = Duration::from_secs(1);

/// The replicas from which a consumer may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadSource {
    Leader,
    /// The leader or a follower (KIP-392).
    AnyReplica,
}

/// Who a fetch says that it is from, and what it may read from.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader {
    pub(super) source: ReadSource,
    pub(super) isolation: Isolation,
    /// Whether the request has a replica ID. Followers never use this API, but the claim takes a
    /// follower's permission, as in Kafka.
    pub(super) claims_replica: bool,
}

/// The partitions of one fetch, validated and grouped by owning shard.
pub(super) struct ReadPlan {
    /// The validation error of each requested partition, in the client's order.
    errors: Vec<Option<ErrorCode>>,
    /// The preferred read replica of each partition, if any.
    preferred_replicas: Vec<Option<NodeId>>,
    by_owner: ByOwner<ReadPart>,
    size_max: ByteCount,
    /// The sum of the per-partition byte limits.
    requested_size: ByteCount,
}

/// The read results, in the client's order.
pub(super) struct ReadResults {
    pub(super) outcomes: Vec<Result<PartitionData, ErrorCode>>,
    /// The preferred read replica of each partition, if any.
    pub(super) preferred_replicas: Vec<Option<NodeId>>,
    pub(super) size: ByteCount,
    /// Whether an error or a redirect requires an immediate response.
    pub(super) is_urgent: bool,
}

impl ReadPlan {
    /// Validates the requested partitions and groups them by owning shard.
    pub(super) fn plan(
        context: &RequestContext<'_>,
        requested: &[(PartitionRef, FetchParams)],
        reader: Reader,
        rack: &str,
        size_max: ByteCount,
    ) -> Self {
        let shard = context.shard;
        let image = shard.image();
        let mut plan = Self {
            errors: Vec::with_capacity(requested.len()),
            preferred_replicas: Vec::with_capacity(requested.len()),
            by_owner: ByOwner::new(),
            size_max,
            requested_size: ByteCount::ZERO,
        };
        for (slot, (key, params)) in requested.iter().enumerate() {
            let checked = check(context, &image, key, *params, reader);
            plan.errors.push(checked.as_ref().err().copied());
            let preferred = match &checked {
                Ok((partition, _)) if !rack.is_empty() => {
                    preferred_replica(&image, *partition, rack, shard.node())
                }
                _ => None,
            };
            plan.preferred_replicas.push(preferred);
            let Ok((partition, from)) = checked else {
                continue;
            };
            let limit = u64::try_from(params.bytes_max).unwrap_or(0).min(size_max.0);
            plan.requested_size.0 += limit;
            let part = ReadPart {
                partition,
                from,
                isolation: reader.isolation,
                size_max: ByteCount(limit),
            };
            plan.by_owner
                .push(shard.router.owner(partition), slot, part);
        }
        plan
    }

    /// Returns whether there is no valid partition to wait for.
    pub(super) fn is_empty(&self) -> bool {
        self.by_owner.groups().is_empty()
    }

    /// Iterates over the shards that own the valid partitions.
    pub(super) fn owners(&self) -> impl Iterator<Item = ShardId> {
        self.by_owner.groups().iter().map(|group| group.owner)
    }

    /// Returns each owner's partitions, with the offset at which new data would start.
    pub(super) fn positions(&self, gathered: &ReadResults) -> Vec<(ShardId, Vec<WaitPart>)> {
        let position = |(part, &slot): (&ReadPart, &usize)| {
            let data = gathered.outcomes[slot].as_ref();
            let until = data.map_or(part.from, |data| {
                part.isolation.end(data.high_watermark, data.last_stable)
            });
            (part.partition, until.max(part.from), part.isolation)
        };
        let groups = self.by_owner.groups().iter();
        groups
            .map(|group| {
                let parts = group.parts.iter().zip(&group.slots);
                (group.owner, parts.map(position).collect())
            })
            .collect()
    }

    /// Reads as much as fits in the available memory. If not even the first batch fits, it is sent
    /// from its file. Waits for more memory only if that fails too.
    pub(super) async fn gather_within(
        &self,
        shard: &Rc<Shard>,
        response_budget: &ResponseBudget,
    ) -> (ReadResults, Reservation) {
        let heads = ByteCount::from(self.errors.len() * PARTITION_HEAD_SIZE).0;
        let owners = ByteCount::from(self.by_owner.groups().len().max(1)).0;
        let mut first_batch = ByteCount::ZERO;
        let mut may_use_files = !mutants::is_on(Mutant::FetchWaitsForMemory);
        loop {
            let uses_files = first_batch > ByteCount::ZERO
                && !response_budget.has_space_for_records(ByteCount(heads + first_batch.0))
                && std::mem::take(&mut may_use_files);
            let needed = ByteCount(heads + if uses_files { 0 } else { first_batch.0 });
            let memory = response_budget
                .for_fetch_response(needed, self.requested_size.min(self.size_max))
                .await;
            let records = ByteCount(memory.size().0 - heads);
            let checked_max = (records.0 / owners).max(first_batch.0).max(1);
            // Batches in the tail are already in memory, so they are charged only once it is known
            // which of them will be sent.
            let budget = ReadBudget {
                size_max: self.size_max,
                shared_max: records.max(response_budget.share()),
                checked_max: ByteCount(if uses_files { 0 } else { checked_max }),
            };
            let gathered = self.gather(shard, budget).await;
            match gathered.within(records.max(response_budget.share())) {
                Ok(gathered) => return (gathered, memory),
                Err(size) => first_batch = first_batch.max(size),
            }
        }
    }

    /// Reads on all owning shards concurrently.
    async fn gather(&self, shard: &Rc<Shard>, budget: ReadBudget) -> ReadResults {
        let deadline = runtime::coarse_now().after(READ_TIME_MAX + OWNER_GRACE);
        let mut replies = Vec::new();
        for Group {
            owner,
            slots,
            parts,
        } in self.by_owner.groups()
        {
            if *owner != shard.id() {
                let request = ShardRequest::Read {
                    parts: parts.clone(),
                    budget,
                };
                replies.push((slots, shard.mesh.call(*owner, request).await));
            }
        }
        let mut outcomes: Vec<Option<Result<PartitionData, ErrorCode>>> =
            self.errors.iter().map(|error| error.map(Err)).collect();
        for Group {
            owner,
            slots,
            parts,
        } in self.by_owner.groups()
        {
            if *owner == shard.id() {
                fill_slots(&mut outcomes, slots, read_each(shard, parts, budget).await);
            }
        }
        for (slots, reply) in replies {
            match race(reply, runtime::sleep_until(deadline)).await {
                Either::Left(Ok(ShardResponse::Read(results))) => {
                    fill_slots(&mut outcomes, slots, results);
                }
                // The owning shard is stopping or hung.
                _ => {
                    for &slot in slots {
                        outcomes[slot] = Some(Err(ErrorCode::NotLeaderOrFollower));
                    }
                }
            }
        }
        let outcomes = outcomes
            .into_iter()
            .map(|data| data.expect("every slot is filled"));
        self.fit(outcomes.collect())
    }

    /// Enforces the size limit of the response by dropping the records of partitions that do not
    /// fit. The first records are always sent (KIP-74).
    fn fit(&self, mut outcomes: Vec<Result<PartitionData, ErrorCode>>) -> ReadResults {
        let mut size = ByteCount::ZERO;
        let mut is_urgent = false;
        for (data, error) in outcomes.iter_mut().zip(&self.errors) {
            match data {
                Ok(data) => {
                    let total = size.0 + data.size.0;
                    if size > ByteCount::ZERO && total > self.size_max.0 {
                        data.chunks.clear();
                        data.size = ByteCount::ZERO;
                    } else {
                        size = ByteCount(total);
                    }
                }
                Err(_) => is_urgent |= !error.is_some_and(is_unknown),
            }
        }
        ReadResults {
            outcomes,
            preferred_replicas: self.preferred_replicas.clone(),
            size,
            // A client that is redirected to another replica should not wait here.
            is_urgent: is_urgent || self.preferred_replicas.iter().any(Option::is_some),
        }
    }
}

impl ReadResults {
    /// Drops the chunks that exceed `memory_max`, because a slow client may pin the memory for a
    /// long time.
    ///
    /// The first batch is never dropped (KIP-74). If it does not fit, this fails with the amount of
    /// memory that it needs.
    fn within(mut self, mut memory_max: ByteCount) -> Result<Self, ByteCount> {
        self.size = ByteCount::ZERO;
        for data in self.outcomes.iter_mut().flatten() {
            data.fit_memory(&mut memory_max);
            self.size.0 += data.size.0;
            if self.size == ByteCount::ZERO && data.needs_memory > ByteCount::ZERO {
                return Err(data.needs_memory);
            }
        }
        Ok(self)
    }
}

fn fill_slots(
    outcomes: &mut [Option<Result<PartitionData, ErrorCode>>],
    slots: &[usize],
    results: Vec<Result<PartitionData, PartitionError>>,
) {
    for (&slot, result) in slots.iter().zip(results) {
        outcomes[slot] = Some(result.map_err(|error| partition_error_code(&error)));
    }
}

/// Returns whether `code` means that the partition is not in the metadata. As in Kafka's
/// `KafkaApis.handleFetchRequest`, this error does not end the wait. Otherwise a client that also
/// reads other partitions would spin while a topic is missing.
pub(super) fn is_unknown(code: ErrorCode) -> bool {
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

/// Validates a requested partition against the metadata.
fn check(
    context: &RequestContext<'_>,
    image: &Image,
    key: &PartitionRef,
    params: FetchParams,
    reader: Reader,
) -> Result<(TopicPartition, Offset), ErrorCode> {
    let (source, node) = (reader.source, context.shard.node());
    let topic = if reader.claims_replica {
        let allowed = context.authorize(op::ClusterAction, on::Cluster);
        allowed.map_err(|_| ErrorCode::TopicAuthorizationFailed)?;
        resolve(image, &key.topic.on_wire())?
    } else {
        context
            .topic(op::Read, image, &key.topic.on_wire())?
            .into_inner()
    };
    let (id, entry) = find_partition(topic, key.partition)?;
    // Fetch treats any negative epoch as absent.
    let claimed = params.current_leader_epoch.max(-1);
    if source == ReadSource::Leader || entry.replica(node).is_none() {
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
    outcomes: Vec<Option<Result<PartitionData, PartitionError>>>,
    left: ByteCount,
    shared_left: ByteCount,
    checked_left: ByteCount,
    /// Whether the memory budget is exhausted.
    is_exhausted: bool,
    /// Whether batches are sent from their files. That may cost a write-out, so it is done for
    /// only one partition.
    uses_files: bool,
    in_flight: Vec<(usize, Reserved, Read<'a>)>,
}

/// The shares of `left` and `checked_left` that are reserved for one read.
type Reserved = (ByteCount, ByteCount);

/// Serves the reads that a fetch on another shard has sent to this one.
pub(crate) fn serve_read(
    shard: &Rc<Shard>,
    parts: Vec<ReadPart>,
    budget: ReadBudget,
    responder: Responder<ShardResponse>,
) {
    let owner = Rc::clone(shard);
    shard.tasks.spawn(Queue::Latency, async move {
        responder.respond(ShardResponse::Read(read_each(&owner, &parts, budget).await));
    });
}

/// Reads the available data of each partition, in order, until the budget is exhausted.
async fn read_each(
    shard: &Shard,
    parts: &[ReadPart],
    budget: ReadBudget,
) -> Vec<Result<PartitionData, PartitionError>> {
    shard.ready().await;
    let deadline = runtime::coarse_now().after(READ_TIME_MAX);
    let uses_files = budget.checked_max == ByteCount::ZERO;
    let mut reads = Reads {
        outcomes: parts.iter().map(|_| None).collect(),
        left: budget.size_max,
        shared_left: budget.shared_max,
        checked_left: budget.checked_max,
        is_exhausted: false,
        uses_files,
        in_flight: Vec::new(),
    };
    for (slot, part) in parts.iter().enumerate() {
        let is_short = part.size_max > reads.left
            || part.size_max.max(BATCH_SIZE_MAX_DEFAULT) > reads.checked_left;
        if (is_short && !reads.in_flight.is_empty()) || reads.in_flight.len() == READS_MAX {
            reads.finish().await;
        }
        let Some(partition) = shard.partition(part.partition) else {
            reads.outcomes[slot] = Some(Err(if shard.is_on_other_nodes(part.partition) {
                PartitionError::NotLeader
            } else {
                PartitionError::Gone
            }));
            continue;
        };
        let size_max = part.size_max.min(reads.left);
        let from = (part.from, part.isolation);
        if reads.left == ByteCount::ZERO || reads.is_exhausted {
            reads.put(slot, read_offsets(shard, &partition, deadline).await);
        } else if !uses_files && partition.is_in_memory(part.from) {
            let size_max = size_max.min(reads.shared_left);
            let read = pin!(partition.read(from, size_max, reads.checked_left.max(ByteCount(1))));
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
                let read = Box::pin(async move { owned.read(from, size_max, memory_max).await });
                shard.read_from_disk(&partition, deadline, read).await
            });
            reads.in_flight.push((slot, (size_max, memory_max), read));
        }
        runtime::yield_if_due().await;
    }
    reads.finish().await;
    let outcomes = reads.outcomes.into_iter();
    outcomes
        .map(|data| data.expect("every part has a result"))
        .collect()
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
    fn put(&mut self, slot: usize, data: Result<PartitionData, PartitionError>) {
        if let Ok(data) = &data {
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
        self.outcomes[slot] = Some(data);
    }

    /// Waits for the reads in flight.
    async fn finish(&mut self) {
        let (mut slots, mut reads) = (Vec::new(), Vec::new());
        for (slot, (size, memory), read) in self.in_flight.drain(..) {
            self.left.0 += size.0;
            self.checked_left.0 += memory.0;
            slots.push(slot);
            reads.push(read);
        }
        for (slot, data) in slots.into_iter().zip(runtime::join_all(reads).await) {
            self.put(slot, data);
        }
    }
}
