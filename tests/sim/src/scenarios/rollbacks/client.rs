//! The producers of a rollback run. They keep their IDs and sequences, whatever happens to the nodes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use client::admin::{self, Committed};
use record::{BatchBuilder, Batches, Compression, NewRecord};
use types::{ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence};
use wire::Call;
use wire::messages::{
    add_partitions_to_txn, create_topics, end_txn, init_producer_id, offset_commit, offset_fetch,
    produce,
};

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

/// The first versions in version 2 of the protocol.
const V2_PRODUCE_VERSION: i16 = 12;
const V2_END_TXN_VERSION: i16 = 5;

/// A version of OffsetCommit and OffsetFetch for one group and topic names.
const OFFSETS_VERSION: i16 = 7;

const GROUP: &str = "restored";

const TRANSACTIONAL_ID: &str = "restored";

pub(super) type Caller = caller::Caller<Rc<Ledger>>;

pub(super) struct Ledger {
    pub(super) context: Rc<ClientContext>,
    /// The values that were acknowledged since the last rollback, by partition and offset.
    pub(super) values: RefCell<BTreeMap<(i32, i64), [u8; 8]>>,
    /// The topics that were created since then.
    pub(super) topics: RefCell<BTreeSet<String>>,
    /// The offsets that were committed since then, by partition.
    pub(super) offsets: RefCell<BTreeMap<i32, i64>>,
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
    pub(super) is_transactional: bool,
    /// Whether its transactions follow version 2 of the protocol.
    is_v2: bool,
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
    let is_v2 = is_transactional && caller.rng.percent(50);
    let response = caller.retry(route, (&request, i16::MAX), |it| it.error_code);
    response.await.map(|response| Producer {
        id: response.producer_id,
        epoch: response.producer_epoch,
        is_transactional,
        is_v2,
        sequences: BTreeMap::new(),
    })
}

/// Writes one record, in a transaction of its own if the producer is transactional. Returns the
/// producer unless it has got an error, after which a real one would be replaced.
pub(super) async fn write(mut caller: Caller, mut producer: Producer) -> Option<Producer> {
    let partition = i32::from(caller.rng.percent(50));
    let (produce_version, end_version) = if producer.is_v2 {
        (V2_PRODUCE_VERSION, V2_END_TXN_VERSION)
    } else {
        (PRODUCE_VERSION, END_TXN_VERSION)
    };
    if producer.is_transactional && !producer.is_v2 {
        add_partition(&mut caller, &producer, partition).await?;
    }
    let value = caller.rng.next_u64().to_be_bytes();
    let request = produce_request(&mut producer, partition, &value);
    let code_of = |it: &produce::Response| it.responses[0].partition_responses[0].error_code;
    let route = Route::Leader(TOPIC, partition);
    let response = (caller.retry(route, (&request, produce_version), code_of)).await?;
    let offset = response.responses[0].partition_responses[0].base_offset;
    (caller.state.values.borrow_mut()).insert((partition, offset), value);
    if producer.is_transactional {
        let request = end_txn::Request {
            transactional_id: TRANSACTIONAL_ID.to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            committed: true,
        };
        let ended = caller.retry(coordinator(), (&request, end_version), |it| it.error_code);
        let next = ended.await?;
        if producer.is_v2 {
            (producer.id, producer.epoch) = (next.producer_id, next.producer_epoch);
            producer.sequences.clear();
        }
    }
    Some(producer)
}

/// Commits the offsets of a group that has read every record of the ledger.
pub(super) async fn commit_offsets(mut caller: Caller) {
    let read = caller.state.values.borrow().clone().into_keys();
    let offsets: BTreeMap<i32, i64> = read.map(|(index, offset)| (index, offset + 1)).collect();
    let position = |(&index, &offset): (&i32, &i64)| {
        let offset = Offset::new(offset).expect("the offset follows a record");
        ((TOPIC.to_owned(), index), Committed::at(offset))
    };
    let request = admin::commit_offsets(GROUP, &offsets.iter().map(position).collect());
    let code_of = |it: &offset_commit::Response| {
        let partitions = it.topics.iter().flat_map(|it| &it.partitions);
        partitions.map(|it| it.error_code).max().unwrap_or(0)
    };
    let route = Route::Group(GROUP.to_owned());
    let response = (caller.retry(route, (&request, OFFSETS_VERSION), code_of)).await;
    // A commit that has failed may still take effect.
    (caller.state.offsets).replace(response.map_or_default(|_| offsets));
}

/// Returns the group's offsets by partition, unless its coordinator is unavailable.
pub(super) async fn fetch_offsets(mut caller: Caller) -> Option<BTreeMap<i32, i64>> {
    let request = admin::offsets_of_group(GROUP, OFFSETS_VERSION);
    let code_of = |it: &offset_fetch::Response| it.error_code;
    let route = Route::Group(GROUP.to_owned());
    let response = (caller.retry(route, (&request, OFFSETS_VERSION), code_of)).await?;
    let partitions = response.topics.iter().flat_map(|it| &it.partitions);
    let offsets = partitions.map(|it| (it.partition_index, it.committed_offset));
    Some(offsets.collect())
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
