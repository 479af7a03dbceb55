//! The client of a restore run, which writes one record at a time and reads each replica.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use record::{BatchBuilder, Batches, Compression, NewRecord};
use types::NodeId;
use wire::messages::{create_topics, fetch, produce};

use crate::checkers::{Checked, fail};
use crate::harness::caller::{self, Client, NAMES_VERSION_MAX, Route};
use crate::harness::context::ClientContext;

pub(crate) const TOPIC: &str = "restored";

/// The number of fetches without records after which a log counts as too short.
const EMPTY_FETCHES_MAX: u32 = 100;

pub(super) type Caller = caller::Caller<Rc<Ledger>>;

pub(super) struct Ledger {
    pub(super) context: Rc<ClientContext>,
    /// The acknowledged values by offset.
    pub(super) values: RefCell<BTreeMap<i64, [u8; 8]>>,
}

impl Client for Ledger {
    fn context(&self) -> &ClientContext {
        &self.context
    }
}

pub(super) async fn create(mut caller: Caller) {
    let request = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: TOPIC.to_owned(),
            num_partitions: 1,
            replication_factor: 3,
            assignments: Vec::new(),
            configs: Vec::new(),
        }],
        timeout_ms: 1_000,
        validate_only: false,
    };
    while caller.describe_topic(TOPIC).await.is_none() {
        caller.call_any(&request).await;
        caller.back_off().await;
    }
}

/// Writes until several batches have been acknowledged. A stored high watermark lags by fewer.
pub(super) async fn write(mut caller: Caller) {
    let mut missing = caller.rng.between(5, 12);
    while missing > 0 {
        let value = caller.rng.next_u64().to_be_bytes();
        let request = produce_request(&value);
        let succeeds =
            |it: &produce::Response| it.responses[0].partition_responses[0].error_code == 0;
        let route = Route::Leader(TOPIC, 0);
        let call = caller.call_route(route, (&request, NAMES_VERSION_MAX), succeeds);
        let response = call.await;
        if let Some(response) = response {
            let offset = response.responses[0].partition_responses[0].base_offset;
            // If an offset is acknowledged twice, the audit must look for its first value.
            caller
                .state
                .values
                .borrow_mut()
                .entry(offset)
                .or_insert(value);
            missing -= 1;
        }
        caller.back_off().await;
    }
}

pub(crate) fn produce_request(value: &[u8]) -> produce::Request {
    let mut builder = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        timestamp: runtime::wall_clock(),
        key: None,
        value: Some(value),
        headers: &[],
    };
    builder.push(&record).expect("the record is small");
    produce::Request {
        transactional_id: None,
        acks: -1,
        timeout_ms: 1_000,
        topic_data: vec![produce::TopicData {
            name: TOPIC.to_owned(),
            partition_data: vec![produce::PartitionData {
                index: 0,
                records: Some(builder.build().expect("the batch has a record")),
            }],
            ..produce::TopicData::default()
        }],
    }
}

/// Checks that a node serves every acknowledged record.
pub(super) async fn audit(mut caller: Caller, node: NodeId) -> Checked {
    let mut unread = caller.state.values.borrow().clone();
    let mut empty_fetches = 0;
    while let Some(next) = unread.keys().next().copied() {
        let response = caller
            .call(node, &fetch_request(next), NAMES_VERSION_MAX)
            .await;
        let topics = response.into_iter().flat_map(|it| it.responses);
        let records = topics
            .flat_map(|it| it.partitions)
            .find_map(|it| it.records);
        let records = records.unwrap_or_default();
        for batch in Batches::new(&records).map_while(Result::ok) {
            let offset = batch.header().base_offset().get();
            let is_stored = |value: [u8; 8]| batch.body().windows(8).any(|it| it == value);
            if !unread.remove(&offset).is_none_or(is_stored) {
                let what = format!("node {node} is in sync with another record at {offset}");
                return fail("identical replicas", what);
            }
        }
        if unread.contains_key(&next) {
            empty_fetches += 1;
            if empty_fetches == EMPTY_FETCHES_MAX {
                let what = format!("node {node} is in sync without the record at {next}");
                return fail("acknowledged", what);
            }
            caller.back_off().await;
        }
    }
    Ok(())
}

pub(crate) fn fetch_request(fetch_offset: i64) -> fetch::Request {
    fetch::Request {
        max_wait_ms: 0,
        max_bytes: 100_000,
        topics: vec![fetch::Topic {
            topic: TOPIC.to_owned(),
            partitions: vec![fetch::Partition {
                current_leader_epoch: -1,
                fetch_offset,
                partition_max_bytes: 100_000,
                ..fetch::Partition::default()
            }],
            ..fetch::Topic::default()
        }],
        ..fetch::Request::default()
    }
}
