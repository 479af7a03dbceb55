//! Writes a transaction's batches, with several in flight to each partition and several partitions
//! in each request.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord};
use types::{ErrorCode, Monotonic, NodeId, ProducerEpoch, ProducerId, Sequence};
use wire::messages::produce;

use super::caller::{Target, name};
use super::clients::{Api, Excuse, Failure, Reaction};
use super::ledger::RecordNumber;
use super::producer::{Attempt, Producer, result_of};
use super::topics::{Partition, RECREATED, loses_batches};
use crate::harness::link::pause;

const KEYS: [u8; 5] = [0, 1, 2, 3, 4];

#[derive(Clone)]
struct Batch {
    partition: Partition,
    record: RecordNumber,
    bytes: Bytes,
    sequence: Sequence,
    attempts: u32,
    /// Whether the current attempt has a wrong checksum, so that the leader refuses it.
    is_damaged: bool,
    /// Whether an attempt may have been stored while a later batch was in flight.
    may_be_passed: bool,
}

impl Batch {
    fn as_sent(&self) -> Bytes {
        let mut bytes = self.bytes.to_vec();
        *bytes.last_mut().expect("the batch has a record") ^= u8::from(self.is_damaged);
        bytes.into()
    }
}

/// The batches that have not been acknowledged, oldest first.
type Queues = BTreeMap<Partition, Vec<Batch>>;

/// Writes one batch for each entry of `partitions`, which must have been added to the transaction.
pub(crate) async fn write(
    producer: &mut Producer,
    transaction: usize,
    partitions: &[Partition],
) -> Result<(), Reaction> {
    let mut queues = Queues::new();
    for &partition in partitions {
        let batch = build(producer, transaction, partition);
        queues.entry(partition).or_default().push(batch);
    }
    let began = runtime::now();
    while !queues.is_empty() {
        let mut by_leader: BTreeMap<Option<NodeId>, Vec<Partition>> = BTreeMap::new();
        for &partition in queues.keys() {
            let leader = Box::pin(producer.caller.find(Target::Leader(partition))).await;
            by_leader.entry(leader).or_default().push(partition);
        }
        let mut has_failed = false;
        for (leader, led) in by_leader {
            let requests = take_requests(producer, &mut queues, &led);
            let failed = Box::pin(send(producer, transaction, leader, requests, began)).await?;
            has_failed |= !failed.is_empty();
            for batch in failed.into_iter().rev() {
                producer.caller.forget(Target::Leader(batch.partition));
                queues.entry(batch.partition).or_default().insert(0, batch);
            }
        }
        if has_failed {
            pause(&mut producer.caller.rng, 5, 100).await;
        }
    }
    Ok(())
}

fn build(producer: &mut Producer, transaction: usize, partition: Partition) -> Batch {
    let key = producer.caller.rng.pick(&KEYS);
    let record = (producer.caller.state.ledger.borrow_mut()).write(transaction, partition, key);
    let next = producer
        .sequences
        .entry(partition)
        .or_insert(Sequence::ZERO);
    let sequence = std::mem::replace(next, next.after(1));
    let header = record::Producer {
        id: ProducerId(producer.identity.0),
        epoch: ProducerEpoch(producer.identity.1),
        base_sequence: sequence,
    };
    let mut builder = BatchBuilder::new(Compression::None)
        .with_producer(header)
        .transactional();
    let new = NewRecord {
        timestamp: runtime::wall_clock(),
        key: Some(&[key]),
        value: Some(&record.to_be_bytes()),
        headers: &[],
    };
    builder.push(&new).expect("one record fits in a batch");
    let bytes = builder.build().expect("the batch has a record");
    Batch {
        partition,
        record,
        bytes,
        sequence,
        attempts: 0,
        is_damaged: false,
        may_be_passed: false,
    }
}

/// Removes the batches that may be in flight to one leader, and groups them into requests.
fn take_requests(
    producer: &mut Producer,
    queues: &mut Queues,
    led: &[Partition],
) -> Vec<Vec<Batch>> {
    let mut requests = vec![Vec::new(); producer.client.in_flight_max()];
    for partition in led {
        let queue = queues
            .get_mut(partition)
            .expect("the partition has batches");
        let taken = queue.drain(..queue.len().min(requests.len()));
        for (request, mut batch) in requests.iter_mut().zip(taken) {
            batch.attempts += 1;
            let percent = producer.caller.state.plan.damage_percent;
            batch.is_damaged =
                percent > 0 && batch.attempts == 1 && producer.caller.rng.percent(percent);
            if batch.attempts > 1 && loses_batches(partition.0) {
                producer.caller.state.ledger.borrow_mut().records[batch.record].may_repeat = true;
            }
            request.push(batch);
        }
    }
    queues.retain(|_, queue| !queue.is_empty());
    requests.retain(|it| !it.is_empty());
    requests
}

/// Sends requests to one leader, and returns the batches that must be sent again.
async fn send(
    producer: &mut Producer,
    transaction: usize,
    leader: Option<NodeId>,
    requests: Vec<Vec<Batch>>,
    began: Monotonic,
) -> Result<Vec<Batch>, Reaction> {
    let (api, sent) = (Api::Produce, runtime::now());
    let messages: Vec<_> = requests
        .iter()
        .map(|it| request(producer.number, it))
        .collect();
    // A gap lets the cluster change between two requests, as if the network delayed the second.
    let gap_max_ms = producer.caller.rng.pick(&[0, 0, 5, 150]);
    let version_max = producer.client.version_max(api);
    let responses = match leader {
        Some(node) => producer
            .caller
            .pipeline(node, &messages, version_max, gap_max_ms)
            .await
            .map_err(|_| Failure::NotSent),
        None => Err(Failure::NotSent),
    };
    let (mut failed, mut behind_failure) = (Vec::new(), BTreeSet::new());
    let sequences = requests
        .iter()
        .flatten()
        .map(|it| (it.partition, it.sequence));
    let last: BTreeMap<Partition, Sequence> = sequences.collect();
    let numbered = requests.into_iter().enumerate();
    for (index, mut batch) in
        numbered.flat_map(|(index, all)| all.into_iter().map(move |it| (index, it)))
    {
        let offset = match &responses {
            Ok(responses) => offset_of(responses.get(index), batch.partition),
            Err(failure) => Err(*failure),
        };
        let follows_failure = behind_failure.contains(&batch.partition);
        let excuses = excuses(producer, &batch, follows_failure);
        let (attempt, target) = (
            Attempt { api, began, sent },
            Target::Leader(batch.partition),
        );
        match (
            producer.judge(attempt, target, offset.map(drop), &excuses),
            offset,
        ) {
            (Ok(()), Ok(offset)) => acknowledge(producer, transaction, &batch, offset),
            (Ok(()) | Err(Reaction::Retry), _) => {
                batch.may_be_passed |=
                    may_be_stored(offset) && last[&batch.partition] != batch.sequence;
                behind_failure.insert(batch.partition);
                failed.push(batch);
            }
            (Err(reaction), _) => return Err(reaction),
        }
    }
    Ok(failed)
}

/// Returns whether a batch with this result may be in a log.
fn may_be_stored(result: Result<i64, Failure>) -> bool {
    !matches!(
        result,
        Err(Failure::NotSent
            | Failure::Refused(
                ErrorCode::CorruptMessage
                    | ErrorCode::NotEnoughReplicas
                    | ErrorCode::OutOfOrderSequenceNumber
            ))
    )
}

fn excuses(producer: &Producer, batch: &Batch, follows_failure: bool) -> Vec<Excuse> {
    // Only a deletion up to the high watermark can remove a batch of an open transaction.
    let ledger = producer.caller.state.ledger.borrow();
    let may_be_deleted =
        batch.partition.0 == RECREATED || ledger.deletions.get(&batch.partition) == Some(&i64::MAX);
    let all = [
        (may_be_deleted && batch.may_be_passed, Excuse::DeletedBatch),
        (follows_failure, Excuse::EarlierBatchFailed),
        (batch.is_damaged, Excuse::Damage),
    ];
    all.into_iter().filter(|it| it.0).map(|it| it.1).collect()
}

fn acknowledge(producer: &Producer, transaction: usize, batch: &Batch, offset: i64) {
    let mut ledger = producer.caller.state.ledger.borrow_mut();
    ledger.acknowledged_batches += 1;
    ledger.transactions[transaction]
        .opened
        .get_or_insert_with(runtime::now);
    let (partition, sequence) = (batch.partition, batch.sequence);
    producer.caller.trace(format_args!(
        "transaction {transaction} has {sequence:?} at {offset} of {partition:?}"
    ));
    if let Err(what) = ledger.locate(batch.record, offset) {
        producer.caller.violation(&what);
    }
}

fn request(number: u32, batches: &[Batch]) -> produce::Request {
    let partition = |batch: &Batch| produce::PartitionData {
        index: batch.partition.1,
        records: Some(batch.as_sent()),
    };
    let topic = |batches: &[Batch]| produce::TopicData {
        name: batches[0].partition.0.to_owned(),
        partition_data: batches.iter().map(partition).collect(),
        ..Default::default()
    };
    let by_topic = batches.chunk_by(|a, b| a.partition.0 == b.partition.0);
    produce::Request {
        transactional_id: Some(name(number)),
        acks: -1,
        timeout_ms: 1_000,
        topic_data: by_topic.map(topic).collect(),
    }
}

fn offset_of(
    response: Option<&produce::Response>,
    (topic, index): Partition,
) -> Result<i64, Failure> {
    let topics = response.ok_or(Failure::NoResponse)?.responses.iter();
    let mut results = topics
        .filter(|it| it.name == topic)
        .flat_map(|it| &it.partition_responses);
    let result = results.find(|it| it.index == index);
    let result = result.ok_or(Failure::Refused(ErrorCode::UnknownServerError))?;
    result_of(result.error_code).map(|()| result.base_offset)
}
