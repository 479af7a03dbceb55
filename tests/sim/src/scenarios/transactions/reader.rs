//! Reads many partitions at a time with `read_committed`, from any replica, and checks what it gets.

use std::collections::BTreeMap;

use client::consumer::aborted_filter;
use record::{Batches, Records};
use types::{ErrorCode, NodeId};
use wire::messages::{fetch, list_offsets};

use super::caller::{Caller, Shared, Target};
use super::ledger::RecordNumber;
use super::producer::TIMEOUT;
use super::stable::Offsets;
use super::topics::{COMPACTED, Partition, RECREATED};
use crate::harness::caller::NAMES_VERSION_MAX;
use crate::harness::link::pause;
use crate::outcome::TierEvent;

/// The last version of Fetch that only leaders serve.
const LEADER_VERSION_MAX: i16 = 10;

/// What a fetch returned for one partition.
pub(crate) struct Read {
    /// The visible records with their offsets.
    pub(crate) visible: Vec<(i64, RecordNumber)>,
    /// The offset to fetch next.
    pub(crate) next: i64,
    pub(crate) offsets: Offsets,
}

/// Follows all partitions on random nodes until the run finishes, and sometimes starts over.
pub(crate) async fn follow(mut caller: Caller) {
    let all = caller.state.plan.partitions();
    let mut positions: BTreeMap<Partition, i64> = all.iter().map(|&it| (it, 0)).collect();
    while !caller.is_finishing() {
        pause(&mut caller.rng, 5, 80).await;
        if caller.rng.percent(10) {
            positions.insert(caller.rng.pick(&all), 0);
        }
        let mut wanted: Vec<(Partition, i64)> = positions.clone().into_iter().collect();
        wanted.rotate_left(caller.rng.index(all.len()));
        let version_max = caller.rng.pick(&[LEADER_VERSION_MAX, NAMES_VERSION_MAX]);
        let node = caller.any_node().0;
        for (partition, read) in Box::pin(read(&mut caller, node, &wanted, version_max)).await {
            positions.insert(partition, read.next);
            if version_max == LEADER_VERSION_MAX {
                check_progress(&caller, partition, read.offsets);
            }
        }
    }
}

/// Checks that the transaction at a leader's last stable offset should not have timed out.
fn check_progress(caller: &Caller, partition: Partition, offsets: Offsets) {
    let (ledger, faults) = (caller.state.ledger.borrow(), caller.state.faults.borrow());
    if offsets.last_stable < offsets.high_watermark
        && let Some(number) = ledger.transaction_at(partition, offsets.last_stable)
        && let transaction = &ledger.transactions[number]
        && let Some(opened) = transaction.opened
        && faults.is_overdue(
            [opened.after(TIMEOUT), runtime::now()],
            transaction.needs_unreplicated,
        )
    {
        caller.violation(&format!(
            "transaction {number} has outlived its timeout in {partition:?}, which has {offsets:?}"
        ));
    }
}

/// Fetches once, and returns the partitions without an error. A position that is out of range moves
/// to the log start offset.
pub(crate) async fn read(
    caller: &mut Caller,
    node: i32,
    wanted: &[(Partition, i64)],
    version_max: i16,
) -> Vec<(Partition, Read)> {
    let request = request(wanted, caller.rng.pick(&[1, 500, 100_000, 100_000]));
    let response = caller
        .call_once(Target::Node(node), &request, version_max)
        .await;
    let mut reads = Vec::new();
    for topic in response.map_or_default(|it| it.responses) {
        for response in topic.partitions {
            let key = (topic.topic.as_str(), response.partition_index);
            let Some(&(partition, from)) = wanted.iter().find(|it| it.0 == key) else {
                caller.violation(&format!(
                    "node {node} returned {key:?}, which was not requested"
                ));
                continue;
            };
            if response.error_code == ErrorCode::OffsetOutOfRange.code() {
                reads.extend(reset(caller, partition).await.map(|it| (partition, it)));
            } else if response.error_code == 0 {
                match decode(&caller.state, (partition, from), response) {
                    Ok(read) => {
                        if let Some(bucket) = caller.state.bucket.get() {
                            for &(offset, _) in &read.visible {
                                let place = (partition, offset);
                                bucket
                                    .census
                                    .count_served(TierEvent::Fetch, NodeId(node), place);
                            }
                        }
                        reads.push((partition, read));
                    }
                    Err(what) => caller
                        .violation(&format!("{partition:?} from {from} on node {node}: {what}")),
                }
            }
        }
    }
    reads
}

pub(crate) fn request(wanted: &[(Partition, i64)], size: i32) -> fetch::Request {
    let partition = |&((_, partition), fetch_offset): &(Partition, i64)| fetch::Partition {
        partition,
        fetch_offset,
        partition_max_bytes: size,
        ..fetch::Partition::default()
    };
    let topic = |wanted: &[(Partition, i64)]| fetch::Topic {
        topic: wanted[0].0.0.to_owned(),
        partitions: wanted.iter().map(partition).collect(),
        ..fetch::Topic::default()
    };
    fetch::Request {
        max_wait_ms: 20,
        min_bytes: 1,
        max_bytes: size,
        isolation_level: 1,
        topics: wanted.chunk_by(|a, b| a.0.0 == b.0.0).map(topic).collect(),
        ..fetch::Request::default()
    }
}

/// Returns an empty read that continues at the log start offset, and says nothing about the end.
async fn reset(caller: &mut Caller, partition: Partition) -> Option<Read> {
    let log_start = list_offset(caller, partition, list_offsets::EARLIEST).await?;
    Some(Read {
        visible: Vec::new(),
        next: log_start,
        offsets: Offsets {
            log_start,
            last_stable: i64::MAX,
            high_watermark: i64::MAX,
        },
    })
}

/// Asks a partition's leader for an offset, with `read_committed`.
pub(crate) async fn list_offset(
    caller: &mut Caller,
    partition: Partition,
    timestamp: i64,
) -> Option<i64> {
    let request = list_offsets::Request {
        replica_id: -1,
        isolation_level: 1,
        topics: vec![list_offsets::Topic {
            name: partition.0.to_owned(),
            partitions: vec![list_offsets::Partition {
                partition_index: partition.1,
                current_leader_epoch: -1,
                timestamp,
            }],
        }],
        ..Default::default()
    };
    let target = Target::Leader(partition);
    let response = caller.call_once(target, &request, i16::MAX).await;
    let topics = response.map_or_default(|it| it.topics);
    let found = topics
        .iter()
        .flat_map(|it| &it.partitions)
        .find(|it| it.error_code == 0);
    if found.is_none() {
        caller.forget(target);
    }
    found.map(|it| it.offset)
}

fn decode(
    shared: &Shared,
    (partition, from): (Partition, i64),
    response: fetch::PartitionResponse,
) -> Result<Read, String> {
    let offsets = Offsets {
        log_start: response.log_start_offset,
        last_stable: response.last_stable_offset,
        high_watermark: response.high_watermark,
    };
    if offsets.last_stable > offsets.high_watermark {
        return Err(format!("a response has {offsets:?}"));
    }
    if partition.0 != RECREATED {
        let mut compared = offsets;
        // After a restart, the high watermark can fall back below a marker. A replica that has
        // compacted that transaction finds it open from its first remaining batch.
        if partition.0 == COMPACTED && offsets.last_stable < offsets.high_watermark {
            let ledger = shared.ledger.borrow();
            compared.last_stable = ledger.start_of_transaction(partition, offsets.last_stable);
        }
        // A replica may lack any tiered batch, as if it were deleted.
        if let Some(bucket) = shared.bucket.get() {
            compared.log_start = offsets.log_start.max(bucket.census.tiered_end(partition));
        }
        let mut stable = shared.stable.borrow_mut();
        (stable.entry(partition).or_default()).check(compared, partition.0 == COMPACTED)?;
    }
    let mut read = Read {
        visible: Vec::new(),
        next: from,
        offsets,
    };
    let mut filter = aborted_filter(response.aborted_transactions);
    for batch in Batches::new(&response.records.unwrap_or_default()) {
        let batch = batch.map_err(|error| error.to_string())?;
        batch.check_crc().map_err(|error| error.to_string())?;
        let (header, is_visible) = (batch.header(), filter.admits(&batch));
        let offset = header.base_offset().get();
        read.next = offset + i64::from(header.last_offset_delta()) + 1;
        if read.next > offsets.last_stable {
            return Err(format!(
                "the batch at {offset} is beyond the last stable offset"
            ));
        }
        if header.attributes().is_control() {
            continue;
        }
        for record in Records::new(header, batch.body()) {
            let value = record.map_err(|error| error.to_string())?.value;
            let value = value.and_then(|it| it.try_into().ok());
            let number = RecordNumber::from_be_bytes(value.ok_or("a record was never written")?);
            shared
                .ledger
                .borrow_mut()
                .see(number, (partition, offset), is_visible)?;
            read.visible.extend(is_visible.then_some((offset, number)));
        }
    }
    Ok(read)
}
