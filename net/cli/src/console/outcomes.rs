//! Finds out what has become of the transactions of the records that the console shows.
//!
//! A `read_uncommitted` fetch does not tell. Below the last stable offset, a `read_committed` fetch
//! lists the aborted transactions. Above it, a transaction is open if the leader says so, and
//! otherwise its outcome is in its producer's next marker.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::PartitionKey;
use client::blocking::{Admin, Cluster, Peer};
use client::consumer::{ConsumedRecord, Isolation, aborted_filter};
use record::{Batches, read_marker};
use types::{Monotonic, Offset, ProducerId, TransactionResult};
use wire::messages::fetch;

use super::transactions::stable_ends;

/// The time limit for all lookups, because a marker may be far behind its records.
const TIME_MAX: Duration = Duration::from_secs(2);

/// The fetch limit per response.
const FETCH_SIZE: i32 = 1 << 20;

/// The last version of Fetch that identifies topics by name.
const FETCH_VERSION: i16 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Committed,
    Aborted,
    Open,
}

/// The producers of the transactional records of one partition whose outcome is not known yet.
type Pending = BTreeMap<Offset, ProducerId>;

/// The known outcomes of the transactions of some records of one topic.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    stable_ends: BTreeMap<i32, Offset>,
    found: BTreeMap<(i32, Offset), Outcome>,
}

impl Outcomes {
    /// Looks up the outcomes. Those that cannot be found in time stay unknown.
    pub(super) fn of<'a>(
        cluster: &mut Cluster,
        records: impl Iterator<Item = &'a ConsumedRecord>,
    ) -> Self {
        let mut partitions: BTreeMap<PartitionKey, Pending> = BTreeMap::new();
        for record in records {
            let key = (record.topic.to_string(), record.partition);
            let producer = record.transactional_producer.map(|it| (record.offset, it));
            partitions.entry(key).or_default().extend(producer);
        }
        let keys: Vec<PartitionKey> = partitions.keys().cloned().collect();
        let (mut outcomes, deadline) = (Self::default(), cluster.now().after(TIME_MAX));
        let mut ended = Vec::new();
        for (key, stable_end) in stable_ends(cluster, &keys) {
            outcomes.stable_ends.insert(key.1, stable_end);
            let mut stable = partitions.remove(&key).unwrap_or_default();
            let mut unstable = stable.split_off(&stable_end);
            outcomes.find_open(cluster, &key, &mut unstable);
            outcomes.walk(cluster, &key, stable, Isolation::ReadCommitted, deadline);
            ended.push((key, unstable));
        }
        // The search for markers comes last, because it may use up the time.
        for (key, pending) in ended {
            outcomes.walk(cluster, &key, pending, Isolation::ReadUncommitted, deadline);
        }
        outcomes
    }

    /// Returns the state of a record's transaction, or `None` if it is not part of one.
    pub(super) fn state(&self, record: &ConsumedRecord) -> Option<&'static str> {
        record.transactional_producer?;
        Some(match self.found.get(&(record.partition, record.offset)) {
            Some(Outcome::Committed) => "committed",
            Some(Outcome::Aborted) => "aborted",
            Some(Outcome::Open) => "open",
            None => "unknown",
        })
    }

    /// Returns whether `read_committed` consumers cannot get as far as a record yet.
    pub(super) fn is_held_back(&self, record: &ConsumedRecord) -> bool {
        let stable_end = self.stable_ends.get(&record.partition);
        stable_end.is_some_and(|&end| record.offset >= end)
    }

    /// Removes the records of open transactions from `pending`.
    fn find_open(&mut self, cluster: &mut Cluster, key: &PartitionKey, pending: &mut Pending) {
        if pending.is_empty() {
            return;
        }
        for producer in Admin::new(cluster).producers(key).into_iter().flatten() {
            if let Some(start) = Offset::new(producer.current_txn_start_offset) {
                let open = pending.extract_if(start.., |_, id| id.0 == producer.producer_id);
                (self.found).extend(open.map(|(offset, _)| ((key.1, offset), Outcome::Open)));
            }
        }
    }

    /// Reads batches from the first pending record on, and skips ahead where nothing is pending.
    fn walk(
        &mut self,
        cluster: &mut Cluster,
        key: &PartitionKey,
        mut pending: Pending,
        isolation: Isolation,
        deadline: Monotonic,
    ) {
        let mut next = Offset::ZERO;
        while let Some(&first) = pending.keys().next()
            && cluster.now() <= deadline
        {
            let from = next.max(first);
            let Some(response) = fetch(cluster, key, from, isolation) else {
                return;
            };
            let mut filter = aborted_filter(response.aborted_transactions);
            let bytes = response.records.unwrap_or_default();
            for batch in Batches::new(&bytes).map_while(Result::ok) {
                let header = batch.header();
                let base = header.base_offset();
                next = base.advance(header.last_offset_delta().unsigned_abs() + 1);
                let (is_committed, start, producer) = match (isolation, read_marker(&batch)) {
                    (Isolation::ReadCommitted, _) => (filter.admits(&batch), base, None),
                    (Isolation::ReadUncommitted, Some(marker)) => {
                        let is_commit = marker.result == TransactionResult::Commit;
                        (is_commit, Offset::ZERO, Some(marker.producer))
                    }
                    (Isolation::ReadUncommitted, None) => continue,
                };
                let outcome = if is_committed {
                    Outcome::Committed
                } else {
                    Outcome::Aborted
                };
                let decided =
                    pending.extract_if(start..next, |_, id| producer.is_none_or(|it| it == *id));
                (self.found).extend(decided.map(|(offset, _)| ((key.1, offset), outcome)));
            }
            if next <= from {
                return;
            }
        }
    }
}

/// Fetches from a partition's leader without waiting. Returns `None` if that fails.
fn fetch(
    cluster: &mut Cluster,
    (topic, partition): &PartitionKey,
    from: Offset,
    isolation: Isolation,
) -> Option<fetch::PartitionResponse> {
    let request = fetch::Request {
        isolation_level: isolation.wire(),
        max_bytes: FETCH_SIZE,
        session_epoch: -1,
        topics: vec![fetch::Topic {
            topic: topic.clone(),
            partitions: vec![fetch::Partition {
                partition: *partition,
                fetch_offset: from.get(),
                partition_max_bytes: FETCH_SIZE,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let leader = Peer::Node(cluster.metadata().leader(topic, *partition)?);
    let response = cluster.call_at_most(leader, &request, FETCH_VERSION).ok()?;
    let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
    partitions.next().filter(|it| it.error_code == 0)
}
