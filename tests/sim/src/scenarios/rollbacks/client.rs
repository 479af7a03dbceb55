//! The producers of a rollback run. They keep their IDs and sequences, whatever happens to the nodes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use record::{BatchBuilder, Batches, Compression, NewRecord};
use types::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use wire::Call;
use wire::messages::{add_partitions_to_txn, create_topics, end_txn, init_producer_id, produce};

use crate::checkers::{Checked, fail};
use crate::harness::caller::{self, Client, NAMES_VERSION_MAX, Route};
use crate::harness::context::ClientContext;
use crate::scenarios::restores::{TOPIC, fetch_request};

const PARTITIONS: i32 = 2;

/// A partly restored node may refuse a request for ever, so each one is given up.
const ATTEMPTS_MAX: u32 = 30;

/// The last versions of Produce and EndTxn in version 1 of the transaction protocol. Its producers
/// keep their epoch, so a partition still knows their batches after a commit.
const PRODUCE_VERSION: i16 = 11;
const END_TXN_VERSION: i16 = 3;

const TRANSACTIONAL_ID: &str = "restored";

pub(super) type Caller = caller::Caller<Rc<Ledger>>;

pub(super) struct Ledger {
    pub(super) context: Rc<ClientContext>,
    /// The values that were acknowledged since the last rollback, by partition and offset.
    pub(super) values: RefCell<BTreeMap<(i32, i64), [u8; 8]>>,
    /// The topics that were created since then.
    pub(super) topics: RefCell<BTreeSet<String>>,
}

impl Client for Ledger {
    fn context(&self) -> &ClientContext {
        &self.context
    }
}

#[derive(Clone, Debug)]
pub(super) struct Producer {
    pub(super) id: i64,
    pub(super) epoch: i16,
    is_transactional: bool,
    sequences: BTreeMap<i32, Sequence>,
}

impl Caller {
    /// Repeats a request while its error is retriable, and returns the response if it succeeds.
    async fn retry<C: Call>(
        &mut self,
        route: Route,
        request: (&C, i16),
        code_of: impl Fn(&C::Response) -> i16,
    ) -> Option<C::Response> {
        let is_final = |it: &C::Response| {
            !ErrorCode::from_wire(code_of(it)).is_some_and(ErrorCode::is_retriable)
        };
        for _ in 0..ATTEMPTS_MAX {
            let call = self.call_route(route.clone(), request, is_final);
            if let Some(response) = Box::pin(call).await {
                return (code_of(&response) == 0).then_some(response);
            }
            self.back_off().await;
        }
        None
    }
}

pub(super) async fn create(mut caller: Caller, name: String) {
    let request = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: name.clone(),
            num_partitions: PARTITIONS,
            replication_factor: i16::try_from(caller.nodes().len()).expect("there are few nodes"),
            assignments: Vec::new(),
            configs: Vec::new(),
        }],
        timeout_ms: 1_000,
        validate_only: false,
    };
    let route = Route::Node(caller.any_node());
    let code_of = |it: &create_topics::Response| it.topics[0].error_code;
    if (caller.retry(route, (&request, i16::MAX), code_of).await).is_some() {
        caller.state.topics.borrow_mut().insert(name);
    }
}

/// Starts a producer. All transactional ones have the same transactional ID.
pub(super) async fn start(mut caller: Caller, is_transactional: bool) -> Option<Producer> {
    let request = init_producer_id::Request {
        transactional_id: is_transactional.then(|| TRANSACTIONAL_ID.to_owned()),
        transaction_timeout_ms: 5_000,
        producer_id: -1,
        producer_epoch: -1,
    };
    let route = if is_transactional {
        coordinator()
    } else {
        Route::Node(caller.any_node())
    };
    let response = caller.retry(route, (&request, i16::MAX), |it| it.error_code);
    response.await.map(|response| Producer {
        id: response.producer_id,
        epoch: response.producer_epoch,
        is_transactional,
        sequences: BTreeMap::new(),
    })
}

/// Writes one record, in a transaction of its own if the producer is transactional. Returns the
/// producer unless it has got an error, after which a real one would be replaced.
pub(super) async fn write(mut caller: Caller, mut producer: Producer) -> Option<Producer> {
    let partition = i32::from(caller.rng.percent(50));
    if producer.is_transactional {
        add_partition(&mut caller, &producer, partition).await?;
    }
    let value = caller.rng.next_u64().to_be_bytes();
    let request = produce_request(&mut producer, partition, &value);
    let code_of = |it: &produce::Response| it.responses[0].partition_responses[0].error_code;
    let route = Route::Leader(TOPIC, partition);
    let response = (caller.retry(route, (&request, PRODUCE_VERSION), code_of)).await?;
    let offset = response.responses[0].partition_responses[0].base_offset;
    (caller.state.values.borrow_mut()).insert((partition, offset), value);
    if producer.is_transactional {
        let request = end_txn::Request {
            transactional_id: TRANSACTIONAL_ID.to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            committed: true,
        };
        (caller.retry(coordinator(), (&request, END_TXN_VERSION), |it| {
            it.error_code
        }))
        .await?;
    }
    Some(producer)
}

fn coordinator() -> Route {
    Route::Transactions(TRANSACTIONAL_ID.to_owned())
}

async fn add_partition(caller: &mut Caller, producer: &Producer, partition: i32) -> Option<()> {
    let request = add_partitions_to_txn::Request {
        v3_and_below_transactional_id: TRANSACTIONAL_ID.to_owned(),
        v3_and_below_producer_id: producer.id,
        v3_and_below_producer_epoch: producer.epoch,
        v3_and_below_topics: vec![add_partitions_to_txn::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![partition],
        }],
    };
    let code_of = |it: &add_partitions_to_txn::Response| {
        it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    };
    let added = caller.retry(coordinator(), (&request, i16::MAX), code_of);
    added.await.map(drop)
}

fn produce_request(producer: &mut Producer, partition: i32, value: &[u8]) -> produce::Request {
    let next = producer
        .sequences
        .entry(partition)
        .or_insert(Sequence::ZERO);
    let header = record::Producer {
        id: ProducerId(producer.id),
        epoch: ProducerEpoch(producer.epoch),
        base_sequence: std::mem::replace(next, next.after(1)),
    };
    let mut builder = BatchBuilder::new(Compression::None).with_producer(header);
    if producer.is_transactional {
        builder = builder.transactional();
    }
    let record = NewRecord {
        timestamp: runtime::wall_clock(),
        key: None,
        value: Some(value),
        headers: &[],
    };
    builder.push(&record).expect("the record is small");
    produce::Request {
        transactional_id: (producer.is_transactional).then(|| TRANSACTIONAL_ID.to_owned()),
        acks: -1,
        timeout_ms: 1_000,
        topic_data: vec![produce::TopicData {
            name: TOPIC.to_owned(),
            partition_data: vec![produce::PartitionData {
                index: partition,
                records: Some(builder.build().expect("the batch has a record")),
            }],
            ..produce::TopicData::default()
        }],
    }
}

/// Checks that the nodes have every record and topic of the ledger.
pub(super) async fn audit(mut caller: Caller) -> Checked {
    let values = caller.state.values.borrow().clone();
    for ((partition, offset), value) in values {
        let mut request = fetch_request(offset);
        let wanted = &mut request.topics[0].partitions[0];
        (wanted.partition, wanted.partition_max_bytes) = (partition, 1);
        let route = Route::Leader(TOPIC, partition);
        // A new leader serves nothing until its high watermark is known.
        let response = caller.retry(route, (&request, NAMES_VERSION_MAX), |it| {
            let found = &it.responses[0].partitions[0];
            match found.error_code {
                0 if found.high_watermark <= offset => ErrorCode::OffsetNotAvailable.code(),
                code => code,
            }
        });
        let records = response.await.and_then(|mut it| {
            let partition = it.responses.pop()?.partitions.pop()?;
            partition.records
        });
        let records = records.unwrap_or_default();
        let batch = Batches::new(&records).next().and_then(Result::ok);
        if !batch.is_some_and(|it| it.body().windows(8).any(|it| it == value)) {
            let what = format!("partition {partition} lacks the record at offset {offset}");
            return fail("acknowledged", what);
        }
    }
    let topics = caller.state.topics.borrow().clone();
    for topic in topics {
        if caller.describe_topic(&topic).await.is_none() {
            return fail("metadata", format!("the topic {topic} is gone"));
        }
    }
    Ok(())
}
