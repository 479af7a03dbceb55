//! Appends the batches of a Produce request with a transactional ID.
//!
//! They may wait for a confirmation, so they bypass the shard's queue of appends. Only later
//! requests of the same transactional ID wait behind them.

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;

use runtime::Queue;
use storage::FirstSequence;
use transaction::{Claim, FirstBatch, Producer, Protocol, TransactionError, TransactionalId};
use types::{Sequence, ShardId, TimestampMs};

use super::acknowledge::{Results, Targets, acknowledge_each};
use super::append::{append_each, append_in_time, time_out_each};
use super::order;
use crate::partition::{Acks, AppendRejection, AppendedBatch, Partition};
use crate::shard::{AppendPart, Pending, Shard};
use crate::transactions::{Transactions, confirm};

/// The first version of Produce that adds its partitions to the transaction (KIP-890).
const ADDING_VERSION: i16 = 12;

/// A transactional batch's producer and first sequence number, and its partition.
type Target = ((Producer, Sequence), Rc<Partition>);

/// Sends batches to the shard that owns their partitions. On return, they are ordered after this
/// connection's earlier ones. The results come once they are appended, or also acknowledged if
/// `awaits_acks`.
pub(super) async fn start(
    transactions: &Transactions,
    owner: ShardId,
    (id, version): (TransactionalId, i16),
    parts: Vec<AppendPart>,
    acks: Acks,
    awaits_acks: bool,
) -> Pending<Results> {
    let protocol = if version >= ADDING_VERSION {
        Protocol::V2
    } else {
        Protocol::V1
    };
    let work = move |shard: Rc<Shard>, transactions: Rc<Transactions>| {
        let mut ticket = transactions.produce_locks.take(&id);
        async move {
            let has_waited = ticket.wait().await;
            // Without this, retries would pile up while the coordinator is unreachable.
            if has_waited && matches!(acks, Acks::InSyncBy(deadline) if deadline < runtime::now()) {
                return time_out_each(&shard, &parts);
            }
            let appended = append(&shard, &transactions, &id, protocol, &parts).await;
            drop(ticket);
            if !awaits_acks {
                return appended;
            }
            let targets = Targets::of(&parts);
            drop(parts);
            acknowledge_each(&shard, &targets, appended, acks).await
        }
    };
    let sharded = &transactions.sharded;
    sharded.run_on(owner, Queue::Latency, work).await
}

async fn append(
    shard: &Shard,
    transactions: &Transactions,
    id: &TransactionalId,
    protocol: Protocol,
    parts: &[AppendPart],
) -> Results {
    shard.ready().await;
    let targets: Vec<Option<Target>> = parts
        .iter()
        .map(|part| producer_of(part).zip(shard.partition(part.partition)))
        .collect();
    let mut refusals = confirm_all(transactions, id, protocol, &targets).await;
    let now = runtime::stamp_time();
    let mut results = Vec::with_capacity(parts.len());
    for (slot, (part, target)) in parts.iter().zip(targets).enumerate() {
        if let Some((batch, partition)) = &target {
            let result = if let Some(refusal) = refusals.remove(&slot) {
                Err(refusal)
            } else {
                let append = pin!(append_in_order(
                    shard, partition, part, *batch, protocol, now
                ));
                append_in_time(shard, partition, part.deadline, append).await
            };
            order::record_result(shard, part, &result);
            results.push(result);
        } else {
            // `Partition::append` rejects a transactional batch, should the partition appear now.
            results.extend(append_each(shard, std::slice::from_ref(part)).await);
        }
        runtime::yield_if_due().await;
    }
    results
}

/// Appends a batch, unless it would overtake an earlier one.
async fn append_in_order(
    shard: &Shard,
    partition: &Partition,
    part: &AppendPart,
    batch: (Producer, Sequence),
    protocol: Protocol,
    now: TimestampMs,
) -> Result<AppendedBatch, AppendRejection> {
    let first = match order::check_transactional(shard, part, batch, protocol) {
        FirstBatch::Accepted => part.first_sequence,
        FirstBatch::OutOfOrder => FirstSequence::Zero,
        FirstBatch::MustBeRepeated => {
            return Err(AppendRejection::Transaction(TransactionError::NotAvailable));
        }
    };
    let by = (batch.0, protocol);
    let append = async |first| {
        let appended = partition.append_transactional(&part.records, now, first, by);
        appended.await
    };
    if partition.has_new_leader() {
        return Box::pin(order::append_after_election(shard, part, first, append)).await;
    }
    append(first).await
}

/// Obtains the missing confirmations, and returns the refusals by the index of their batch.
async fn confirm_all(
    transactions: &Transactions,
    id: &TransactionalId,
    protocol: Protocol,
    targets: &[Option<Target>],
) -> BTreeMap<usize, AppendRejection> {
    let mut missing: BTreeMap<Producer, (Vec<usize>, Vec<Rc<Partition>>)> = BTreeMap::new();
    for (slot, target) in targets.iter().enumerate() {
        if let Some(((producer, _), partition)) = target
            && !partition.is_confirmed(*producer, protocol)
            // The append fails, so the partition must not be added to the transaction.
            && !partition.is_mirror()
        {
            let (slots, partitions) = missing.entry(*producer).or_default();
            slots.push(slot);
            partitions.push(Rc::clone(partition));
        }
    }
    let mut refusals = BTreeMap::new();
    for (producer, (slots, partitions)) in missing {
        let claim = Claim {
            id: id.clone(),
            producer: producer.id,
            epoch: producer.epoch,
            protocol,
        };
        let results = slots
            .into_iter()
            .zip(confirm(transactions, &claim, &partitions).await);
        refusals.extend(results.filter_map(|(slot, result)| Some((slot, result.err()?))));
    }
    refusals
}

/// Returns the producer and sequence number of a transactional batch, or `None` for any other.
fn producer_of(part: &AppendPart) -> Option<(Producer, Sequence)> {
    let (batch, is_transactional) = order::batch_of(part)?;
    is_transactional.then_some(batch)
}
