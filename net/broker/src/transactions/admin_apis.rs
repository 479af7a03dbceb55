//! DescribeTransactions (65), ListTransactions (66) and WriteTxnMarkers (27).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordinator::Pattern;
use runtime::Queue;
use server::Request;
use transaction::{
    Description, Listed, PartitionName, Producer, Request as Coordinated, Response,
    TransactionError, TransactionState, TransactionalId,
};
use types::{ErrorCode, Monotonic, PartitionIndex, TimestampMs, TopicPartition};
use wire::messages::{describe_transactions, list_transactions, write_txn_markers};

use super::error::coordinator_code;
use super::leader::resolve;
use super::producer_apis::allowed_id;
use super::routing::submit;
use super::service::Transactions;
use super::waits;
use crate::api::{
    Access, HandlerResult, RequestContext, decode, find_partition, limit_repeats, on, op, outcome,
    respond,
};
use crate::partition::{AppendRejection, Role};
use crate::shard::Shard;

/// Kafka's states that are valid in a filter, although no transaction here is ever in them.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// The longest that ListTransactions matches its pattern.
const MATCHING_TIME_MAX: Duration = Duration::from_secs(10);

/// The length of the IDs that a helper thread matches at a time, unless one ID is longer.
const MATCHING_LENGTH_MAX: usize = 4_096;

/// Handles DescribeTransactions.
pub(crate) async fn describe_transactions(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    request: &Request,
) -> HandlerResult {
    let body: describe_transactions::Request = decode(request)?;
    let mut response = describe_transactions::Response::default();
    for transactional_id in limit_repeats(body.transactional_ids, String::clone) {
        let described = match describe(context, transactions, &transactional_id).await {
            Ok(description) => described(context, &description),
            Err(code) => describe_transactions::Transaction {
                error_code: code.code(),
                ..Default::default()
            },
        };
        response
            .transaction_states
            .push(describe_transactions::Transaction {
                transactional_id,
                ..described
            });
    }
    let codes = outcome(response.transaction_states.iter().map(|it| it.error_code));
    respond(&response, request.version, codes)
}

async fn describe(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    id: &str,
) -> Result<Description, ErrorCode> {
    let allowed = allowed_id(context, op::Describe, id)?;
    let id = TransactionalId::clone(&allowed);
    match submit(transactions, &allowed, Coordinated::Describe { id }).await {
        Ok(Response::Described(description)) => Ok(description),
        Ok(other) => unreachable!("{other:?} is not a description"),
        Err(error) => Err(coordinator_code(error)),
    }
}

fn described(access: &Access, description: &Description) -> describe_transactions::Transaction {
    let partitions: Vec<&PartitionName> = description.partitions.iter().collect();
    let topics = partitions
        .chunk_by(|one, other| one.topic == other.topic)
        .filter(|it| access.permits(op::Describe, on::Topic(it[0].topic.as_str())))
        .map(|it| describe_transactions::Topic {
            topic: it[0].topic.as_str().to_owned(),
            partitions: it.iter().map(|name| name.index.get()).collect(),
        });
    describe_transactions::Transaction {
        transaction_state: description.state.name().to_owned(),
        transaction_timeout_ms: i32::try_from(description.timeout.as_millis()).unwrap_or(i32::MAX),
        transaction_start_time_ms: description.started.unwrap_or(TimestampMs::NONE).0,
        producer_id: description.producer.id.0,
        producer_epoch: description.producer.epoch.0,
        topics: topics.collect(),
        ..Default::default()
    }
}

/// The filters of a ListTransactions request. An empty set matches everything.
struct Filter {
    states: BTreeSet<String>,
    producers: BTreeSet<i64>,
    started_before: Option<TimestampMs>,
}

impl Filter {
    fn matches(&self, it: &Listed) -> bool {
        (self.states.is_empty() || self.states.contains(it.state.name()))
            && (self.producers.is_empty() || self.producers.contains(&it.producer.0))
            && self
                .started_before
                .is_none_or(|limit| it.started < Some(limit))
    }
}

/// Handles ListTransactions.
pub(crate) async fn list_transactions(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    request: &Request,
) -> HandlerResult {
    let body: list_transactions::Request = decode(request)?;
    let states: BTreeSet<String> = body.state_filters.into_iter().collect();
    let is_known = |name: &str| {
        UNUSED_STATES.contains(&name) || TransactionState::ALL.iter().any(|it| it.name() == name)
    };
    let mut response = list_transactions::Response {
        unknown_state_filters: states.iter().filter(|it| !is_known(it)).cloned().collect(),
        ..Default::default()
    };
    let pattern = body.transactional_id_pattern.filter(|it| !it.is_empty());
    let compile = move || pattern.map(|it| Pattern::new(&it)).transpose();
    let listed = match runtime::offload(compile).await {
        Ok(pattern) => {
            let limit =
                || TimestampMs(runtime::wall_clock().0.saturating_sub(body.duration_filter));
            let filter = Filter {
                states,
                producers: body.producer_id_filters.into_iter().collect(),
                started_before: (body.duration_filter >= 0).then(limit),
            };
            list_visible(context, transactions, filter, pattern).await
        }
        Err(_) => Err(ErrorCode::InvalidRegularExpression),
    };
    match listed {
        Ok(listed) => {
            let entry = |it: Listed| list_transactions::Transaction {
                transactional_id: it.id.as_str().to_owned(),
                producer_id: it.producer.0,
                transaction_state: it.state.name().to_owned(),
            };
            response.transaction_states = listed.into_iter().map(entry).collect();
        }
        Err(code) => response.error_code = code.code(),
    }
    respond(&response, request.version, outcome([response.error_code]))
}

async fn list_visible(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    filter: Filter,
    pattern: Option<Pattern>,
) -> Result<Vec<Listed>, ErrorCode> {
    let listed = list(transactions, Arc::new(filter)).await;
    let mut listed = listed.map_err(coordinator_code)?;
    listed.retain(|it| context.permits(op::Describe, on::TransactionalId(it.id.as_str())));
    let Some(pattern) = pattern else {
        return Ok(listed);
    };
    let deadline = runtime::now().after(MATCHING_TIME_MAX);
    let matching = keep_matching(listed, |it| it.id.as_str(), pattern, deadline);
    matching.await.ok_or(ErrorCode::RequestTimedOut)
}

/// Matches names on a helper thread, because a pattern can take too long for a shard. Other work
/// runs between the batches. Returns `None` if some are left at `deadline`.
async fn keep_matching<T: Send + 'static>(
    all: Vec<T>,
    name_of: fn(&T) -> &str,
    pattern: Pattern,
    deadline: Monotonic,
) -> Option<Vec<T>> {
    let (pattern, mut rest, mut kept) = (Arc::new(pattern), all.into_iter(), Vec::new());
    while rest.len() > 0 {
        if runtime::now() >= deadline {
            return None;
        }
        let (pattern, mut batch, mut length) = (Arc::clone(&pattern), Vec::new(), 0);
        while length < MATCHING_LENGTH_MAX
            && let Some(next) = rest.next()
        {
            length += name_of(&next).len();
            batch.push(next);
        }
        let work = move || {
            batch.retain(|it| pattern.matches(name_of(it)));
            batch
        };
        kept.extend(runtime::offload(work).await);
    }
    Some(kept)
}

async fn list(
    transactions: &Transactions,
    filter: Arc<Filter>,
) -> Result<Vec<Listed>, TransactionError> {
    let replies = transactions
        .sharded
        .run_on_all(Queue::Latency, |_, it| async move {
            let mut listed = Vec::new();
            for driver in it.drivers.all() {
                match driver.list(|it| filter.matches(it), &mut listed).await {
                    Ok(()) | Err(TransactionError::NotCoordinator) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(listed)
        });
    let mut all = Vec::new();
    for reply in replies.await {
        all.extend(reply.await.map_err(|_| TransactionError::NotAvailable)??);
    }
    Ok(all)
}

/// Handles WriteTxnMarkers, which can only abort, and never aborts just a part of a transaction
/// that a coordinator knows.
pub(crate) async fn write_txn_markers(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    request: &Request,
) -> HandlerResult {
    let body: write_txn_markers::Request = decode(request)?;
    let allowed = if context.permits(op::ClusterAction, on::Cluster) {
        Ok(())
    } else {
        context.authorize(op::Alter, on::Cluster).map(drop)
    };
    let (mut response, mut codes) = (write_txn_markers::Response::default(), Vec::new());
    for marker in body.markers {
        let producer = Producer::new(marker.producer_id, marker.producer_epoch);
        let mut topics = Vec::new();
        for topic in marker.topics {
            let mut partitions = Vec::new();
            for partition_index in topic.partition_indexes {
                let result = match allowed {
                    Ok(()) if marker.transaction_result => Err(ErrorCode::InvalidRequest),
                    Ok(()) => {
                        abort(
                            context,
                            transactions,
                            producer,
                            &topic.name,
                            partition_index,
                        )
                        .await
                    }
                    Err(code) => Err(code),
                };
                let error_code = result.err().unwrap_or(ErrorCode::None).code();
                codes.push(error_code);
                partitions.push(write_txn_markers::PartitionResult {
                    partition_index,
                    error_code,
                });
            }
            let name = topic.name;
            topics.push(write_txn_markers::TopicResult { name, partitions });
        }
        response.markers.push(write_txn_markers::MarkerResult {
            producer_id: marker.producer_id,
            topics,
        });
    }
    respond(&response, request.version, outcome(codes))
}

async fn abort(
    context: &RequestContext<'_>,
    transactions: &Transactions,
    producer: Producer,
    topic: &str,
    index: i32,
) -> Result<(), ErrorCode> {
    let shard = context.shard;
    let find = || {
        Some(
            find_partition(shard.image().topic_named(topic)?, index)
                .ok()?
                .0,
        )
    };
    let id = find().ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let describe = || {
        format!(
            "aborted the transaction of producer {} in {topic}-{index}",
            producer.id
        )
    };
    // One request may name many partitions, so none of them waits for the audit log.
    let change = context.begin_change(runtime::now(), describe).await;
    let change = change.or(Err(ErrorCode::RequestTimedOut))?;
    let work = move |shard, it| abort_here(shard, it, id, producer);
    let owner = shard.router.owner(id);
    let pending = transactions
        .sharded
        .run_on(owner, Queue::Latency, work)
        .await;
    let result = pending.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower));
    change.finish(result.err().unwrap_or(ErrorCode::None).code());
    result?;
    context.audit_change(op::Alter, on::Cluster, format_args!("{}", describe()));
    Ok(())
}

async fn abort_here(
    shard: Rc<Shard>,
    transactions: Rc<Transactions>,
    id: TopicPartition,
    by: Producer,
) -> Result<(), ErrorCode> {
    let partition = shard.partition(id).filter(|it| it.role() != Role::Follower);
    let partition = partition.ok_or(ErrorCode::NotLeaderOrFollower)?;
    if partition.is_mirror() {
        return Err(ErrorCode::PolicyViolation);
    }
    let log = partition.log();
    let loaded = waits::load(&shard, &partition, waits::deadline()).await;
    loaded.map_err(|rejection| match rejection {
        AppendRejection::NotLeader => ErrorCode::NotLeaderOrFollower,
        _ => ErrorCode::KafkaStorageError,
    })?;
    let mut open = log.open_transactions().into_iter();
    let Some(open) = open.find(|it| it.producer == by.id) else {
        return Ok(());
    };
    // In a chain of mirrors, a copied ID can show the epoch of an earlier producer.
    if open.epoch != by.epoch && !by.id.is_copied() {
        return Err(ErrorCode::InvalidProducerEpoch);
    }
    let mut hint = PartitionIndex::ZERO;
    let resolved = resolve(&transactions, &partition, open, true, &mut hint).await;
    resolved.map_err(|rejection| match rejection {
        AppendRejection::Transaction(_) => ErrorCode::CoordinatorNotAvailable,
        _ => ErrorCode::NotLeaderOrFollower,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_matched_in_batches_until_the_deadline() {
        runtime::testing::on_uring("matching", |_| async {
            let matching = |time_max| {
                let names = (0..3_000).map(|number| format!("id-{number}")).collect();
                let pattern = Pattern::new("id-.?777").unwrap();
                keep_matching(
                    names,
                    String::as_str,
                    pattern,
                    runtime::now().after(time_max),
                )
            };
            let kept = matching(Duration::from_mins(10)).await;
            assert_eq!(kept.unwrap(), ["id-777", "id-1777", "id-2777"]);
            assert_eq!(matching(Duration::ZERO).await, None);
        });
    }
}
