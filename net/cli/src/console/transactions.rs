//! Console queries for open transactions, and for those that hold back a group.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use client::admin::{OffsetQuery, PartitionKey};
use client::blocking::{Admin, Cluster};
use serde_json::{Value, json};
use types::{CollectMap, Offset, OffsetRange};
use wire::messages::describe_transactions::Transaction;

use crate::failure::Failure;
use crate::txn;

/// The maximum number of a group's partitions whose open transaction is looked up.
const HELD_PARTITIONS_MAX: usize = 20;

/// The maximum number of transactions that are described to find those of a group's partitions.
const CANDIDATES_MAX: usize = 100;

/// Lists the open transactions with their partitions.
pub(super) fn list(cluster: &mut Cluster) -> Result<Value, Failure> {
    let mut rows = Vec::new();
    for listed in Admin::new(cluster).list_transactions(txn::OPEN_STATES)? {
        let open = txn::open_transaction(cluster, &listed.transactional_id)?;
        rows.extend(open.as_ref().map(txn::to_json));
    }
    Ok(rows.into())
}

/// Returns the last stable offset of each partition whose leader reports it.
pub(super) fn stable_ends(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
) -> BTreeMap<PartitionKey, Offset> {
    if keys.is_empty() {
        return BTreeMap::new();
    }
    let found = Admin::new(cluster).offsets(keys, OffsetQuery::StableEnd);
    let found = found.unwrap_or_default().into_iter();
    found
        .filter_map(|(key, end)| Some((key, end.ok()??)))
        .collect_map()
}

/// A partition in which an open transaction begins among a group's unread offsets.
struct HeldPartition<'a> {
    key: &'a PartitionKey,
    unread: OffsetRange,
    stable_end: Offset,
    /// `None` if the user may not read the topic, or the transaction has ended since.
    producer_id: Option<i64>,
}

/// The records that a group cannot read while transactions are open.
pub(super) struct HeldBack {
    pub(super) partitions: usize,
    pub(super) records: u64,
    /// The partitions with the most such records, up to [`HELD_PARTITIONS_MAX`].
    pub(super) largest: Vec<Value>,
}

/// Finds the partitions in which a `read_committed` consumer cannot read all of `unread`, each with
/// the transaction that stops it. What cannot be looked up is left out, since the lag is of use
/// without it.
pub(super) fn holding_back(
    cluster: &mut Cluster,
    unread: &BTreeMap<PartitionKey, OffsetRange>,
    is_readable: impl Fn(&str) -> bool,
) -> HeldBack {
    let stable = stable_ends(cluster, &unread.keys().cloned().collect::<Vec<_>>());
    // A group that is past the last stable offset does not wait for transactions.
    let held = unread.iter().filter_map(|(key, &unread)| {
        let stable_end = *stable.get(key)?;
        let is_held = (unread.start..unread.end).contains(&stable_end);
        is_held.then_some(HeldPartition {
            key,
            unread,
            stable_end,
            producer_id: None,
        })
    });
    let mut held: Vec<_> = held.collect();
    held.sort_by_key(|it| Reverse(it.records()));
    let others = held.split_off(held.len().min(HELD_PARTITIONS_MAX));
    for it in held.iter_mut().filter(|it| is_readable(&it.key.0)) {
        // A transaction starts before the last stable offset if its first records were deleted.
        let starts = 0..=it.stable_end.get();
        let producers = Admin::new(cluster).producers(it.key).into_iter().flatten();
        let open = producers.filter(|found| starts.contains(&found.current_txn_start_offset));
        let first = open.min_by_key(|found| found.current_txn_start_offset);
        it.producer_id = first.map(|found| found.producer_id);
    }
    held.retain(|it| it.producer_id.is_some() || !is_readable(&it.key.0));
    let candidates = candidates(cluster, &held);
    let records = held.iter().chain(&others).map(HeldPartition::records);
    HeldBack {
        partitions: held.len() + others.len(),
        records: records.fold(0, u64::saturating_add),
        largest: held.iter().map(|it| it.to_json(&candidates)).collect(),
    }
}

/// Describes the open transactions that may be those of the partitions.
fn candidates(cluster: &mut Cluster, held: &[HeldPartition<'_>]) -> Vec<Transaction> {
    if held.is_empty() {
        return Vec::new();
    }
    let listed = Admin::new(cluster).list_transactions(txn::OPEN_STATES);
    let may_hold = |id| {
        held.iter()
            .any(|it| it.producer_id.is_none_or(|it| it == id))
    };
    let listed = listed.into_iter().flatten();
    let listed = listed
        .filter(|it| may_hold(it.producer_id))
        .take(CANDIDATES_MAX);
    listed
        .filter_map(|it| txn::open_transaction(cluster, &it.transactional_id).ok()?)
        .collect()
}

impl HeldPartition<'_> {
    fn records(&self) -> u64 {
        self.unread.end.since(self.stable_end).unwrap_or(0)
    }

    fn to_json(&self, candidates: &[Transaction]) -> Value {
        let (topic, partition) = self.key;
        // Without the producer, the oldest transaction of the partition is the likely one.
        let is_match = |it: &&Transaction| match self.producer_id {
            Some(id) => it.producer_id == id,
            None => {
                (it.topics.iter()).any(|it| it.topic == *topic && it.partitions.contains(partition))
            }
        };
        let matches = candidates.iter().filter(is_match);
        let oldest = matches.min_by_key(|it| it.transaction_start_time_ms);
        let described = oldest.map_or_default(txn::to_json);
        json!({
            "topic": topic,
            "partition": partition,
            "stable_offset": self.stable_end.get(),
            "readable": self.stable_end.since(self.unread.start),
            "held": self.records(),
            "producer_id": self.producer_id,
            "transactional_id": described["transactional_id"],
            "state": described["state"],
            "open_ms": described["open_ms"],
        })
    }
}
