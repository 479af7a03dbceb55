//! The continuous load: an idempotent producer for each partition, and a consumer that reads from
//! any replica.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord};
use runtime::{Queue, TaskGroup};
use types::{ErrorCode, NodeId, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use wire::messages::{init_producer_id, produce};

use super::caller::Caller;
use super::ledger::Record;
use super::state::{Partition, State};
use crate::harness::caller::REQUEST_TIMEOUT;
use crate::harness::context::error_name;
use crate::harness::link::pause;
use crate::rng::Rng;

/// Runs the consumer, and starts a producer for each new partition, until the run finishes.
pub(super) async fn run(state: Rc<State>, mut rng: Rng) {
    let clients = TaskGroup::new();
    clients.spawn(Queue::Latency, consume(Caller::new(&state, rng.fork())));
    while !state.context.is_finishing() {
        for partition in state.unserved.take() {
            let producer = Producer::new(Caller::new(&state, rng.fork()), partition);
            clients.spawn(Queue::Latency, producer.run());
        }
        pause(&mut rng, 10, 30).await;
    }
    clients.join_all().await;
}

async fn consume(mut caller: Caller) {
    let state = Rc::clone(&caller.state);
    let mut positions = BTreeMap::new();
    while !state.context.is_finishing() {
        pause(&mut caller.rng, 20, 120).await;
        let Some(partition) = caller.pick(&state.live_partitions()) else {
            continue;
        };
        let Some(node) = caller.pick(&state.replicas(&partition)) else {
            continue;
        };
        let position = positions
            .entry((partition.topic, partition.index))
            .or_insert(0);
        if caller.rng.percent(10) {
            *position = 0;
        }
        if let Some(read) = caller.read(node, &partition, *position).await {
            *position = read.until;
            let verdict = partition
                .ledger
                .borrow_mut()
                .read(&read, runtime::wall_clock().0);
            state.report_verdict(&partition, node, verdict);
            state.count(|tally| tally.read += read.records.len() as u64);
        }
    }
}

/// Requests a producer ID and checks that the cluster has never assigned it before.
pub(super) async fn init_producer(caller: &mut Caller) -> Option<record::Producer> {
    let request = init_producer_id::Request {
        transactional_id: None,
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
    };
    let broker = caller.any_broker();
    let response = caller
        .call_within(broker, &request, REQUEST_TIMEOUT / 3)
        .await;
    let response = response.filter(|it| it.error_code == 0)?;
    caller.state.record_producer_id(response.producer_id);
    Some(record::Producer {
        id: ProducerId(response.producer_id),
        epoch: ProducerEpoch(response.producer_epoch),
        base_sequence: Sequence::new(0)?,
    })
}

struct Producer {
    caller: Caller,
    partition: Rc<Partition>,
    identity: Option<record::Producer>,
    /// The sequence number of the next batch.
    sequence: i32,
    leader: Option<NodeId>,
    /// The keys that have a value, oldest first.
    keys: Vec<u32>,
    records_made: u32,
}

impl Producer {
    fn new(caller: Caller, partition: Rc<Partition>) -> Self {
        Self {
            caller,
            partition,
            identity: None,
            sequence: 0,
            leader: None,
            keys: Vec::new(),
            records_made: 0,
        }
    }

    async fn run(mut self) {
        // Some producers import old events, which must stay as long as new ones.
        let age_ms = self.caller.rng.pick(&[0, 0, 30 * 86_400_000]);
        while !self.caller.state.context.is_finishing() && !self.partition.is_doomed.get() {
            let now = runtime::wall_clock();
            let timestamp = TimestampMs(now.0 - age_ms);
            let count = self.caller.rng.pick(&[1, 1, 2, 3]);
            let records: Vec<Record> = (0..count).map(|_| self.next_record(now)).collect();
            while !self.partition.is_doomed.get()
                && self.attempt(&records, timestamp).await.is_none()
            {
                self.leader = None;
                pause(&mut self.caller.rng, 10, 120).await;
            }
            self.sequence += count;
            if self.caller.rng.percent(2) {
                self.identity = None;
            }
            pause(&mut self.caller.rng, 0, self.partition.pause_max_ms).await;
            if let Some(until) = self.partition.idle_until.take() {
                runtime::sleep_until(until).await;
            }
        }
    }

    /// Returns a record that creates, overwrites or deletes a key.
    fn next_record(&mut self, now: TimestampMs) -> Record {
        let number = self.records_made;
        self.records_made += 1;
        let rng = &mut self.caller.rng;
        let (key, value) = match rng.between(1, 10) {
            1..=4 if self.keys.len() > 4 => (self.keys.remove(rng.index(4)), None),
            5 if !self.keys.is_empty() => (rng.pick(&self.keys), Some(number)),
            _ => {
                self.keys.push(number);
                (number, Some(number))
            }
        };
        let record = Record { key, value };
        self.partition.ledger.borrow_mut().send(record, now.0);
        record
    }

    /// Sends a batch once. Returns `None` unless it was acknowledged.
    async fn attempt(&mut self, records: &[Record], timestamp: TimestampMs) -> Option<()> {
        if self.identity.is_none() {
            self.identity = init_producer(&mut self.caller).await;
            self.sequence = 0;
        }
        let producer = record::Producer {
            base_sequence: Sequence::new(self.sequence)?,
            ..self.identity?
        };
        if self.leader.is_none() {
            self.leader = self.caller.leader(&self.partition).await;
        }
        let (leader, partition) = (self.leader?, &self.partition);
        let request = produce::Request {
            transactional_id: None,
            acks: -1,
            timeout_ms: 1_000,
            topic_data: vec![produce::TopicData {
                name: partition.name.clone(),
                topic_id: partition.topic,
                partition_data: vec![produce::PartitionData {
                    index: partition.index,
                    records: Some(encode(records, producer, timestamp)),
                }],
            }],
        };
        let response = self
            .caller
            .call_within(leader, &request, REQUEST_TIMEOUT)
            .await?;
        let response = response.responses.first()?.partition_responses.first()?;
        let (state, mut ledger) = (&self.caller.state, partition.ledger.borrow_mut());
        match ErrorCode::from_wire(response.error_code) {
            Some(ErrorCode::None) => {
                for (offset, &record) in (response.base_offset..).zip(records) {
                    state.report_verdict(
                        partition,
                        leader,
                        ledger.commit(offset, record, runtime::wall_clock().0),
                    );
                }
                state.count(|tally| tally.acknowledged += 1);
                return Some(());
            }
            Some(ErrorCode::UnknownProducerId) if ledger.may_forget_producer() => {
                self.identity = None;
            }
            Some(code) if code.is_retriable() && code != ErrorCode::CorruptMessage => {}
            _ => {
                let (code, message) = (error_name(response.error_code), &response.error_message);
                state.report_verdict(
                    partition,
                    leader,
                    Err(format!("Produce failed: {code} {message:?}")),
                );
                // After a rollback, the producer goes on writing to what is left of the log.
                if state.is_deferring() {
                    self.identity = None;
                }
            }
        }
        None
    }
}

fn encode(records: &[Record], producer: record::Producer, timestamp: TimestampMs) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None).with_producer(producer);
    for record in records {
        let (key, value) = (record.key.to_be_bytes(), record.value.map(u32::to_be_bytes));
        let record = NewRecord {
            timestamp,
            key: Some(&key),
            value: value.as_ref().map(<[u8; 4]>::as_slice),
            headers: &[],
        };
        builder.push(&record).expect("three records fit in a batch");
    }
    builder
        .build()
        .expect("a batch of a few records can be built")
}
