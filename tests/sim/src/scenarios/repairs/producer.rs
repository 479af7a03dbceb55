//! The producer of a repair run. It repeats each request until it succeeds.

use record::{BatchBuilder, Batches, Compression, NewRecord, Producer};
use types::{ProducerEpoch, ProducerId, Sequence};
use wire::Call;
use wire::messages::{add_partitions_to_txn, end_txn, init_producer_id};

use super::client::{Caller, LEADER};
use super::ledger::{Compaction, Content, Entry};
use crate::harness::caller::{NAMES_VERSION_MAX, Route};
use crate::scenarios::restores::{TOPIC, fetch_request, produce_request};

/// With a single ID, the next transaction ends one that has lost its marker. The leader would do that
/// only after two minutes.
const ID: &str = "writer";

/// Versions with which a producer adds its partitions itself, and keeps its epoch.
const PRODUCE_VERSION: i16 = 11;
const COORDINATOR_VERSION: i16 = 3;

/// Writes several batches of one record each.
pub(super) async fn write(mut caller: Caller) {
    let mut producer = None;
    if caller.state.shape.has_transactions {
        producer = Some(initialize(&mut caller).await);
    }
    let mut open = Vec::new();
    for left in (0..caller.rng.between(4, 14)).rev() {
        let producer = (producer.as_mut()).filter(|_| left == 0 || caller.rng.percent(60));
        let Some(producer) = producer else {
            append(&mut caller, None).await;
            continue;
        };
        if open.is_empty() {
            add_partition(&mut caller, *producer).await;
        }
        let offset = append(&mut caller, Some(*producer)).await;
        producer.base_sequence = producer.base_sequence.after(1);
        open.push(offset);
        if left == 0 || caller.rng.percent(50) {
            end(&mut caller, *producer, &std::mem::take(&mut open)).await;
        }
    }
}

/// Starts a new instance of the transactional producer.
pub(super) async fn initialize(caller: &mut Caller) -> Producer {
    let request = init_producer_id::Request {
        transactional_id: Some(ID.to_owned()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
    };
    let request = (&request, COORDINATOR_VERSION);
    let response = insist(caller, coordinator(), request, |it| it.error_code).await;
    let producer = Producer {
        id: ProducerId(response.producer_id),
        epoch: ProducerEpoch(response.producer_epoch),
        base_sequence: Sequence::ZERO,
    };
    caller.state.producer.set(Some(producer));
    producer
}

async fn add_partition(caller: &mut Caller, producer: Producer) {
    let request = add_partitions_to_txn::Request {
        v3_and_below_transactional_id: ID.to_owned(),
        v3_and_below_producer_id: producer.id.0,
        v3_and_below_producer_epoch: producer.epoch.0,
        v3_and_below_topics: vec![add_partitions_to_txn::Topic {
            name: TOPIC.to_owned(),
            partitions: vec![0],
        }],
    };
    let added = insist(
        caller,
        coordinator(),
        (&request, COORDINATOR_VERSION),
        |it| it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code,
    );
    added.await;
}

async fn append(caller: &mut Caller, producer: Option<Producer>) -> i64 {
    let rng = &mut caller.rng;
    let key =
        (caller.state.shape.compaction != Compaction::Off).then(|| rng.pick(b"aabbcdefghijk"));
    let value = rng.next_u64();
    let value = (key.is_none() || rng.percent(75)).then_some(value);
    put(caller, producer, &[Content { key, value }]).await
}

/// Writes one batch, and returns its base offset.
pub(super) async fn put(
    caller: &mut Caller,
    producer: Option<Producer>,
    records: &[Content],
) -> i64 {
    let count = caller.rng.pick(&[4, 100, 300, 900]);
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some(producer) = producer {
        builder = builder.with_producer(producer).transactional();
    }
    for content in records {
        let value = content.value.map(|it| it.to_be_bytes().repeat(count));
        let record = NewRecord {
            timestamp: runtime::wall_clock(),
            key: content.key.as_ref().map(std::slice::from_ref),
            value: value.as_deref(),
            headers: &[],
        };
        builder.push(&record).expect("the record is small");
    }
    let mut request = produce_request(&[]);
    request.acks = caller.state.acks.get();
    request.transactional_id = producer.map(|_| ID.to_owned());
    request.topic_data[0].partition_data[0].records = builder.build().ok();
    let response = insist(caller, LEADER, (&request, PRODUCE_VERSION), |it| {
        it.responses[0].partition_responses[0].error_code
    });
    let offset = response.await.responses[0].partition_responses[0].base_offset;
    for (offset, &content) in (offset..).zip(records) {
        let entry = Entry {
            content,
            ..Entry::default()
        };
        trace(caller, &format!("{offset} is {:?}", entry.content));
        caller.state.entries.borrow_mut().insert(offset, entry);
    }
    caller.back_off().await;
    offset
}

/// Ends the transaction that has these offsets, and waits until its marker is committed.
async fn end(caller: &mut Caller, producer: Producer, offsets: &[i64]) {
    let committed = caller.rng.percent(55);
    let request = end_txn::Request {
        transactional_id: ID.to_owned(),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        committed,
    };
    insist(
        caller,
        coordinator(),
        (&request, COORDINATOR_VERSION),
        |it| it.error_code,
    )
    .await;
    let request = fetch_request(caller.state.end());
    let marker = loop {
        caller.back_off().await;
        let response = insist(caller, LEADER, (&request, NAMES_VERSION_MAX), |it| {
            it.responses[0].partitions[0].error_code
        });
        let records = response.await.responses[0].partitions[0].records.clone();
        let records = records.unwrap_or_default();
        let mut batches = Batches::new(&records).map_while(Result::ok);
        if let Some(batch) = batches.find(|it| it.header().attributes().is_control()) {
            break batch.header().base_offset().get();
        }
    };
    trace(
        caller,
        &format!("{marker} ends {offsets:?}, committed: {committed}"),
    );
    let mut entries = caller.state.entries.borrow_mut();
    entries.insert(marker, Entry::default());
    for &offset in offsets {
        let entry = entries.entry(offset).or_default();
        entry.marker = Some(marker);
        entry.is_aborted = !committed;
    }
}

fn coordinator() -> Route {
    Route::Transactions(ID.to_owned())
}

async fn insist<C: Call>(
    caller: &mut Caller,
    route: Route,
    request: (&C, i16),
    code_of: impl Fn(&C::Response) -> i16,
) -> C::Response {
    loop {
        let mut code = None;
        let call = caller.call_route(route.clone(), request, |it| *code.insert(code_of(it)) == 0);
        if let Some(response) = Box::pin(call).await {
            return response;
        }
        trace(caller, &format!("{:?} fails with {code:?}", C::KEY));
        caller.back_off().await;
    }
}

fn trace(caller: &Caller, what: &str) {
    caller.state.context.trace(runtime::now(), what);
}
