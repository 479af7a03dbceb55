//! The consumer and the operator of a repair run.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, ConfigChange, ConfigResource, Election};
use client::consumer::aborted_filter;
use record::{Batches, Records};
use types::{ErrorCode, NodeId};
use wire::messages::{create_topics, verify_replica};

use super::ledger::{Compaction, Content, Ledger, Served};
use crate::checkers::{Checked, fail};
use crate::harness::caller::{self, NAMES_VERSION_MAX, Route};
use crate::scenarios::restores::{TOPIC, fetch_request};

pub(super) const LEADER: Route = Route::Leader(TOPIC, 0);

/// The longest time for which a consumer may get no records.
const PAUSE_MAX: Duration = Duration::from_secs(2);

pub(super) type Caller = caller::Caller<Rc<Ledger>>;

/// With an index entry for each batch, damage affects only the batches that it touches.
pub(super) async fn create(mut caller: Caller, replicas: &[NodeId]) {
    let segment_ms = caller.rng.pick(&["300", "3600000"]);
    let (policy, segment_ms, retention_ms) = match caller.state.shape.compaction {
        Compaction::Off => ("delete", segment_ms, "0"),
        Compaction::KeepsTombstones => ("compact", "300", "3600000"),
        Compaction::RemovesTombstones => ("compact", "300", "0"),
    };
    let configs = [
        ("index.interval.bytes", "1"),
        ("segment.ms", segment_ms),
        ("cleanup.policy", policy),
        ("delete.retention.ms", retention_ms),
    ];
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

/// Changes a config of the topic.
pub(super) async fn configure(mut caller: Caller, name: &str, value: &str) {
    let change = ConfigChange {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let request = admin::alter_configs(&ConfigResource::Topic(TOPIC.to_owned()), &[change]);
    loop {
        let response = caller.call_any(&request).await;
        if response.is_some_and(|it| it.responses.iter().all(|it| it.error_code == 0)) {
            return;
        }
        caller.back_off().await;
    }
}

/// Reads the log like a consumer that must not notice any damage. Returns the acknowledged offsets
/// that should have a record but have none.
pub(super) async fn consume(mut caller: Caller, route: Route) -> Checked<Vec<i64>> {
    let ledger = Rc::clone(&caller.state);
    let reader = format!("{route:?}");
    let mut dropped = BTreeSet::new();
    let mut missing = ledger.judge(&reader, &read(&mut caller, &route, &mut dropped).await?)?;
    if ledger.shape.compaction == Compaction::RemovesTombstones {
        // Compaction may have removed a value and its tombstone between two fetches.
        let again = ledger.judge(&reader, &read(&mut caller, &route, &mut dropped).await?)?;
        missing.retain(|it| ledger.has_value(*it) || again.contains(it));
    }
    if let Some(offset) =
        (missing.iter()).find(|&it| ledger.has_value(*it) && !dropped.contains(it))
    {
        let what = format!("{reader} has neither the value nor a loss batch at {offset}");
        return fail("acknowledged", what);
    }
    Ok(missing)
}

/// Returns the records of a log, and adds to `dropped` the offsets at which a recovery may have left
/// a loss batch or the remnant of a batch.
pub(super) async fn read(
    caller: &mut Caller,
    route: &Route,
    dropped: &mut BTreeSet<i64>,
) -> Checked<BTreeMap<i64, Served>> {
    let mut log = BTreeMap::new();
    let mut next = 0;
    let mut progressed = runtime::now();
    while next < caller.state.end() {
        let mut request = fetch_request(next);
        request.isolation_level = caller.state.shape.has_transactions.into();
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
        let aborted = data.aborted_transactions;
        let what = format!(
            "{route:?} has error {code} at {next}, is stable to {}, and aborts {aborted:?}",
            data.last_stable_offset
        );
        caller.state.context.trace(runtime::now(), &what);
        let mut filter = aborted_filter(aborted);
        let records = data.records.unwrap_or_default();
        for batch in Batches::new(&records).map_while(Result::ok) {
            let header = batch.header();
            let offset = header.base_offset().get();
            if batch.check_crc().is_err() {
                return fail(
                    "acknowledged",
                    format!("{route:?} serves damage at {offset}"),
                );
            }
            let is_visible = filter.admits(&batch);
            for record in Records::new(header, batch.body()).map_while(Result::ok) {
                let mut content = Content::default();
                if !header.attributes().is_control() {
                    let value = record.value.and_then(|it| it.first_chunk());
                    content.key = record.key.and_then(|it| it.first().copied());
                    content.value = value.map(|it| u64::from_be_bytes(*it));
                }
                log.insert(
                    record.offset.get(),
                    Served {
                        content,
                        is_visible,
                    },
                );
            }
            next = offset + i64::from(header.last_offset_delta()) + 1;
            let may_show_loss = storage::is_loss_batch(header) || header.record_count() > 0;
            dropped.extend((offset..next).filter(|_| may_show_loss));
            progressed = runtime::now();
        }
        if records.is_empty() {
            caller.forget(route.clone());
            caller.back_off().await;
        }
    }
    let what = format!("{route:?} has {:?}", log.keys());
    caller.state.context.trace(runtime::now(), &what);
    Ok(log)
}

fn verify_request(ledger: &Ledger, offset: i64, lists_lost: bool) -> verify_replica::Request {
    verify_replica::Request {
        topic: ledger.topic.to_owned(),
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
        let mut unreadable = BTreeSet::new();
        loop {
            let request = verify_request(&caller.state, offset, false);
            let response = caller.call(node, &request, 0).await;
            let Some(piece) = response.filter(|it| it.error_code == 0) else {
                caller.back_off().await;
                continue;
            };
            unreadable.extend(piece.intact_end_offset..piece.next_offset);
            offset = piece.next_offset;
            if offset == piece.first_offset {
                break;
            }
        }
        is_intact &= unreadable.is_empty();
        let what = format!("node {node} cannot read {unreadable:?}");
        caller.state.context.trace(runtime::now(), &what);
        caller
            .state
            .unreadable
            .borrow_mut()
            .insert(node, unreadable);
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
    let mut lists = Vec::new();
    for &node in nodes {
        lists.push((node, list(&mut caller, node).await));
    }
    let ledger = Rc::clone(&caller.state);
    let mut listed = BTreeSet::new();
    while !lists.is_empty() {
        let (node, shown) = lists.remove(0);
        if !accept(&mut caller, node, shown.list_id).await {
            let what = format!("node {node} refuses its list");
            ledger.context.trace(runtime::now(), &what);
            lists.push((node, list(&mut caller, node).await));
            continue;
        }
        listed.extend(
            shown
                .lost
                .iter()
                .flat_map(|it| it.first_offset..it.end_offset),
        );
        let unreadable = ledger.unreadable.borrow();
        let may_mix =
            unreadable.len() > 1 && ledger.shape.compaction == Compaction::RemovesTombstones;
        if may_mix && shown.may_revert_keys {
            ledger
                .mixed
                .borrow_mut()
                .extend(unreadable.get(&node).into_iter().flatten());
        }
    }
    ledger.listed.borrow_mut().extend(&listed);
    listed
}

/// Returns a replica's whole list.
pub(super) async fn list(caller: &mut Caller, node: NodeId) -> verify_replica::Response {
    let mut all = verify_replica::Response::default();
    while all.next_offset >= 0 {
        let request = verify_request(&caller.state, all.next_offset, true);
        let response = caller.call(node, &request, 0).await;
        let what = format!("node {node} lists {response:?}");
        caller.state.context.trace(runtime::now(), &what);
        if let Some(mut part) = response.filter(|it| it.error_code == 0) {
            part.lost.append(&mut all.lost);
            all = part;
        } else {
            all = verify_replica::Response::default();
            caller.back_off().await;
        }
    }
    all
}

/// Returns whether a replica takes the acceptance of a list.
pub(super) async fn accept(caller: &mut Caller, node: NodeId, list_id: i64) -> bool {
    let request = admin::accept_loss(&(caller.state.topic.to_owned(), 0), list_id);
    let response = caller.call(node, &request, i16::MAX).await;
    response.is_some_and(|it| admin::loss_accepted(&it).is_ok())
}
