//! The producer, the consumer and the operator of a repair run.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, Election};
use record::Batches;
use types::{ErrorCode, NodeId};
use wire::messages::{create_topics, delete_records, produce, verify_replica};

use crate::checkers::{Checked, fail};
use crate::harness::caller::{self, Client, NAMES_VERSION_MAX, Route};
use crate::harness::context::ClientContext;
use crate::scenarios::restores::{TOPIC, fetch_request, produce_request};

pub(super) const LEADER: Route = Route::Leader(TOPIC, 0);

/// The longest time for which a consumer may get no records.
const PAUSE_MAX: Duration = Duration::from_secs(2);

pub(super) type Caller = caller::Caller<Rc<Ledger>>;

pub(super) struct Ledger {
    pub(super) context: Rc<ClientContext>,
    /// The beginning of each acknowledged value, by offset.
    pub(super) values: RefCell<BTreeMap<i64, [u8; 8]>>,
}

impl Ledger {
    pub(super) fn offsets(&self) -> BTreeSet<i64> {
        self.values.borrow().keys().copied().collect()
    }
}

impl Client for Ledger {
    fn context(&self) -> &ClientContext {
        &self.context
    }
}

/// With an index entry for each batch, damage affects only the batches that it touches.
pub(super) async fn create(mut caller: Caller, replicas: &[NodeId]) {
    let segment_ms = caller.rng.pick(&["300", "3600000"]);
    let configs = [("index.interval.bytes", "1"), ("segment.ms", segment_ms)];
    let configs = configs.map(|(name, value)| create_topics::Config {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    });
    let request = create_topics::Request {
        topics: vec![create_topics::Topic {
            name: TOPIC.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![create_topics::Assignment {
                partition_index: 0,
                broker_ids: replicas.iter().map(|it| it.0).collect(),
            }],
            configs: configs.into(),
        }],
        timeout_ms: 1_000,
        validate_only: false,
    };
    while caller.describe_topic(TOPIC).await.is_none() {
        caller.call_any(&request).await;
        caller.back_off().await;
    }
}

/// Writes several batches of one record each.
pub(super) async fn write(mut caller: Caller) {
    let mut missing = caller.rng.between(4, 14);
    while missing > 0 {
        let value = caller.rng.next_u64().to_be_bytes();
        let request = produce_request(&value.repeat(caller.rng.pick(&[4, 100, 300, 900])));
        let succeeds =
            |it: &produce::Response| it.responses[0].partition_responses[0].error_code == 0;
        let call = caller.call_route(LEADER, (&request, NAMES_VERSION_MAX), succeeds);
        if let Some(response) = call.await {
            let offset = response.responses[0].partition_responses[0].base_offset;
            caller.state.values.borrow_mut().insert(offset, value);
            missing -= 1;
        }
        caller.back_off().await;
    }
}

/// Reads the log like a consumer that must not notice any damage. Returns the acknowledged offsets
/// that have no record.
pub(super) async fn consume(mut caller: Caller, route: Route) -> Checked<Vec<i64>> {
    let mut unread = caller.state.values.borrow().clone();
    let end = unread.keys().next_back().map_or(0, |it| it + 1);
    let mut next = 0;
    let mut progressed = runtime::now();
    while next < end {
        let request = fetch_request(next);
        let call = caller.call_route(route.clone(), (&request, NAMES_VERSION_MAX), |_| true);
        let topics = call.await.into_iter().flat_map(|it| it.responses);
        let data = topics
            .flat_map(|it| it.partitions)
            .next()
            .unwrap_or_default();
        let code = data.error_code;
        let waited = runtime::now().since(progressed);
        if code == ErrorCode::CorruptMessage.code() || waited > PAUSE_MAX {
            let what =
                format!("a consumer of {route:?} has error {code} at {next} after {waited:?}");
            return fail("unnoticed damage", what);
        }
        let records = data.records.unwrap_or_default();
        for batch in Batches::new(&records).map_while(Result::ok) {
            let header = batch.header();
            let offset = header.base_offset().get();
            let is_stored = |value: [u8; 8]| batch.body().windows(8).any(|it| it == value);
            if header.record_count() > 0 && !unread.remove(&offset).is_none_or(is_stored) {
                return fail(
                    "acknowledged",
                    format!("{route:?} has another record at {offset}"),
                );
            }
            next = offset + i64::from(header.last_offset_delta()) + 1;
            progressed = runtime::now();
        }
        if records.is_empty() {
            caller.forget(route.clone());
            caller.back_off().await;
        }
    }
    Ok(unread.into_keys().collect())
}

fn verify_request(offset: i64, lists_lost: bool) -> verify_replica::Request {
    verify_replica::Request {
        topic: TOPIC.to_owned(),
        partition_index: 0,
        offset,
        lists_lost,
    }
}

/// Makes some replicas read all their records, and returns whether they are intact.
pub(super) async fn verify(mut caller: Caller, nodes: &[NodeId]) -> bool {
    let mut is_intact = true;
    for &node in nodes {
        let mut offset = 0;
        loop {
            let response = caller.call(node, &verify_request(offset, false), 0).await;
            let Some(piece) = response.filter(|it| it.error_code == 0) else {
                caller.back_off().await;
                continue;
            };
            is_intact &= piece.intact_end_offset == piece.next_offset;
            offset = piece.next_offset;
            if offset == piece.first_offset {
                break;
            }
        }
    }
    is_intact
}

/// Runs unclean elections until one of these nodes leads.
pub(super) async fn elect(mut caller: Caller, nodes: &[NodeId]) {
    let keys = [(TOPIC.to_owned(), 0)];
    let request = admin::elect_leaders(Election::Unclean, Some(&keys), Duration::from_secs(1));
    while !(caller.describe((TOPIC, 0)).await)
        .is_some_and(|it| nodes.contains(&NodeId(it.leader_id)))
    {
        caller.call_any(&request).await;
        caller.back_off().await;
    }
}

/// Lists the lost offsets of each replica, and then accepts their loss. Returns those offsets.
pub(super) async fn recover(mut caller: Caller, nodes: &[NodeId]) -> BTreeSet<i64> {
    let mut listed = BTreeSet::new();
    for &node in nodes {
        let mut offset = 0;
        while offset >= 0 {
            let response = caller.call(node, &verify_request(offset, true), 0).await;
            let what = format!("node {node} lists {response:?}");
            caller.state.context.trace(runtime::now(), &what);
            if let Some(part) = response.filter(|it| it.error_code == 0) {
                listed.extend(
                    part.lost
                        .iter()
                        .flat_map(|it| it.first_offset..it.end_offset),
                );
                offset = part.next_offset;
            } else {
                offset = 0;
                caller.back_off().await;
            }
        }
    }
    let request = admin::accept_loss(&(TOPIC.to_owned(), 0), delete_records::ONLY_LISTED_RECORDS);
    for &node in nodes {
        while (caller.call(node, &request, i16::MAX).await)
            .is_none_or(|it| admin::loss_accepted(&it).is_err())
        {
            caller.back_off().await;
        }
    }
    listed
}
