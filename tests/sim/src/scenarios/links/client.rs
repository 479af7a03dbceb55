//! Clients that find their nodes through the metadata, and wait as long as Kafka's do.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use record::{BatchBuilder, Compression, NewRecord, Producer};
use types::{Monotonic, ProducerEpoch, ProducerId, Sequence};
use wire::Call;
use wire::messages::{
    add_partitions_to_txn, end_txn, fetch, find_coordinator, init_producer_id, produce,
};

use crate::harness::clients::consumer::decode_records;
use crate::harness::context::ClientContext;
use crate::harness::link::{Link, pause};
use crate::history::{RecordId, StreamId};
use crate::payload;
use crate::rng::Rng;

pub(super) const TOPIC: &str = "t";
pub(super) const TRANSACTIONAL_TOPIC: &str = "x";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// What one client has observed.
#[derive(Debug, Default)]
pub(super) struct Trace {
    /// The time that each operation took, with its retries.
    pub(super) operations: Vec<Range<Monotonic>>,
    /// The number of the record at each partition and offset.
    pub(super) records: BTreeMap<(i32, i64), u32>,
}

pub(super) struct Client {
    context: Rc<ClientContext>,
    pub(super) trace: Rc<RefCell<Trace>>,
    rng: Rng,
    links: BTreeMap<i32, Link>,
    leaders: BTreeMap<i32, i32>,
}

impl Client {
    pub(super) fn new(context: &Rc<ClientContext>, rng: Rng) -> Self {
        Self {
            context: Rc::clone(context),
            trace: Rc::default(),
            rng,
            links: BTreeMap::new(),
            leaders: BTreeMap::new(),
        }
    }

    /// Writes one record after another, to each partition in turn.
    pub(super) async fn produce(mut self, partitions: Range<i32>, size: usize, pause_ms: u64) {
        for (partition, number) in partitions.cycle().zip(0..) {
            if self.context.is_finishing() {
                return;
            }
            let began = runtime::now();
            self.write(partition, number, size).await;
            (self.trace.borrow_mut().operations).push(began..runtime::now());
            pause(&mut self.rng, pause_ms, pause_ms + 1).await;
        }
    }

    pub(super) async fn write(&mut self, partition: i32, number: u32, size: usize) {
        loop {
            let request = request(
                (TOPIC, partition),
                BatchBuilder::new(Compression::None),
                number,
                size,
            );
            if let Some(offset) = self.append(&request).await {
                (self.trace.borrow_mut().records).insert((partition, offset), number);
                return;
            }
            self.back_off().await;
        }
    }

    /// Commits one transaction after another, in each partition in turn.
    pub(super) async fn transact(mut self, id: String, partitions: Range<i32>) {
        for partition in partitions.cycle() {
            if self.context.is_finishing() {
                return;
            }
            let began = runtime::now();
            while self.commit(&id, partition).await.is_none() {
                self.back_off().await;
            }
            (self.trace.borrow_mut().operations).push(began..runtime::now());
            pause(&mut self.rng, 100, 200).await;
        }
    }

    /// A new epoch cannot begin before the markers of the last transaction have been written.
    async fn commit(&mut self, id: &str, partition: i32) -> Option<()> {
        let find = find_coordinator::Request {
            key: id.to_owned(),
            key_type: 1,
            coordinator_keys: Vec::new(),
        };
        let any = self.any_node();
        let found = self
            .call(any, &find, 3)
            .await
            .filter(|it| it.error_code == 0)?;
        let init = init_producer_id::Request {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 60_000,
            ..init_producer_id::Request::default()
        };
        let given = self
            .call(found.node_id, &init, 2)
            .await
            .filter(|it| it.error_code == 0)?;
        let add = add_partitions_to_txn::Request {
            v3_and_below_transactional_id: id.to_owned(),
            v3_and_below_producer_id: given.producer_id,
            v3_and_below_producer_epoch: given.producer_epoch,
            v3_and_below_topics: vec![add_partitions_to_txn::Topic {
                name: TRANSACTIONAL_TOPIC.to_owned(),
                partitions: vec![partition],
            }],
        };
        // Without this, the batch is refused.
        self.call(found.node_id, &add, 3).await?;
        let builder = BatchBuilder::new(Compression::None).with_producer(Producer {
            id: ProducerId(given.producer_id),
            epoch: ProducerEpoch(given.producer_epoch),
            base_sequence: Sequence::new(0)?,
        });
        let mut write = request(
            (TRANSACTIONAL_TOPIC, partition),
            builder.transactional(),
            0,
            100,
        );
        write.transactional_id = Some(id.to_owned());
        self.append(&write).await?;
        let end = end_txn::Request {
            transactional_id: id.to_owned(),
            producer_id: given.producer_id,
            producer_epoch: given.producer_epoch,
            committed: true,
        };
        (self.call(found.node_id, &end, 3).await?.error_code == 0).then_some(())
    }

    /// Reads a partition from the replica that its leader names for `rack`, until that fails.
    pub(super) async fn consume(mut self, partition: i32, rack: String) {
        let (mut next, mut follower, mut began) = (0, None, runtime::now());
        loop {
            let node = match follower.take() {
                Some(node) => Some(node),
                None => self.leader(TOPIC, partition).await,
            };
            let request = fetch::Request {
                max_wait_ms: 500,
                min_bytes: 1,
                max_bytes: 2_000_000,
                rack_id: rack.clone(),
                topics: vec![fetch::Topic {
                    topic: TOPIC.to_owned(),
                    partitions: vec![fetch::Partition {
                        partition,
                        current_leader_epoch: -1,
                        fetch_offset: next,
                        partition_max_bytes: 1_000_000,
                        ..fetch::Partition::default()
                    }],
                    ..fetch::Topic::default()
                }],
                ..fetch::Request::default()
            };
            let response = self.call(node.unwrap_or(-1), &request, 12).await;
            let result = response.as_ref().map(|it| &it.responses[0].partitions[0]);
            let Some(result) = result.filter(|it| it.error_code == 0) else {
                self.back_off().await;
                continue;
            };
            follower = Some(result.preferred_read_replica)
                .filter(|&it| it >= 0)
                .or(node);
            let mut trace = self.trace.borrow_mut();
            for seen in decode_records(result).expect("the records are intact") {
                let number = seen.record.expect("the record was produced").number;
                trace.records.insert((partition, seen.offset), number);
                trace.operations.push(began..runtime::now());
                (next, began) = (seen.offset + 1, runtime::now());
            }
        }
    }

    async fn append(&mut self, request: &produce::Request) -> Option<i64> {
        let topic = &request.topic_data[0];
        let leader = self
            .leader(&topic.name, topic.partition_data[0].index)
            .await?;
        let response = self.call(leader, request, 9).await?;
        let result = &response.responses[0].partition_responses[0];
        (result.error_code == 0).then_some(result.base_offset)
    }

    async fn back_off(&mut self) {
        self.leaders.clear();
        pause(&mut self.rng, 80, 120).await;
    }

    fn any_node(&mut self) -> i32 {
        let index = self.rng.index(self.context.brokers.len());
        i32::try_from(index + 1).expect("there are few nodes")
    }

    async fn leader(&mut self, topic: &str, partition: i32) -> Option<i32> {
        if self.leaders.is_empty() {
            let (any, request) = (
                self.any_node(),
                client::metadata::request(Some(&[topic]), false),
            );
            let response = self.call(any, &request, i16::MAX).await?;
            let partitions = response.topics.iter().flat_map(|it| &it.partitions);
            self.leaders = partitions
                .map(|it| (it.partition_index, it.leader_id))
                .collect();
        }
        self.leaders.get(&partition).copied()
    }

    async fn call<C: Call>(&mut self, node: i32, request: &C, version: i16) -> Option<C::Response> {
        let address = *self.context.brokers.get(usize::try_from(node - 1).ok()?)?;
        let mut link = match self.links.remove(&node) {
            Some(link) => link,
            None => Link::dial_at(&self.context, address, i16::MAX).await.ok()?,
        };
        link.set_request_timeout(REQUEST_TIMEOUT);
        let response = link
            .call_at_most(&self.context, request, version)
            .await
            .ok()?;
        self.links.insert(node, link);
        Some(response)
    }
}

fn request(
    (topic, index): (&str, i32),
    mut builder: BatchBuilder,
    number: u32,
    size: usize,
) -> produce::Request {
    let stream = StreamId(0);
    let value = payload::value(RecordId { stream, number }, size);
    let record = NewRecord {
        timestamp: runtime::wall_clock(),
        key: None,
        value: Some(&value),
        headers: &[],
    };
    builder.push(&record).expect("one record fits in a batch");
    let records = Some(builder.build().expect("the batch has a record"));
    produce::Request {
        transactional_id: None,
        acks: -1,
        timeout_ms: 25_000,
        topic_data: vec![produce::TopicData {
            name: topic.to_owned(),
            partition_data: vec![produce::PartitionData { index, records }],
            ..produce::TopicData::default()
        }],
    }
}
