//! Fetch (1): plans the partitions and byte limits, reads from the shards that own the partitions,
//! and waits if there is too little data.
//!
//! ```text
//! request ─► session ─► plan ─► read what changed ──► enough data, error or timeout? ─► response
//!                                  ▲                        │ no
//!                                  └── wait for any owner ◄─┘
//! ```
//!
//! Records are not copied here. Only shared buffers and file ranges cross cores.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use config::Pool;
use runtime::{Chunk, Queue};
use server::{DeferredReply, Outcome, Refusal, Reply, Request, Response, Session};
use types::limits::{CLUSTER_PARTITIONS_MAX, TOPIC_NAME_LENGTH_MAX};
use types::{ByteCount, ErrorCode, Monotonic, Principal, ShardId};
use wire::api::ApiKey;
use wire::frame::Part;
use wire::messages::fetch::{
    AbortedTransaction, PartitionHead, RequestView, ResponseHead, ResponseWriter,
};
use wire::messages::leader::NodeEndpoint;
use wire::messages::topic::TopicRef as WireTopicRef;

use super::gather::{Fetch, TOPIC_ID_VERSION};
use super::read::{ReadPlan, ReadResults, is_unknown};
use super::session::{
    Entry, FetchParams, PartitionRef, Plan, SentMarks, SessionRequest, Sessions, TopicRef,
};
use super::wait::Deadline;
use super::watchlist::{SLOT_SIZE, Watchlists};
use crate::api::{
    HandlerResult, LeaderHints, Rejections, RequestContext, is_stale_leader_error, throttle_ms,
};
use crate::partition::{Isolation, PartitionData};
use crate::shard::{Shard, Sharded};

/// The first version whose response includes the current leader (KIP-951).
const CURRENT_LEADER_VERSION: i16 = 16;

/// The memory reserved per partition for planning, reading, waiting and encoding.
const PARTITION_WORK_SIZE: usize = 400;

/// The fetch state of one shard.
pub(crate) struct FetchManager {
    /// The fetch sessions of this shard's connections.
    pub(crate) sessions: RefCell<Sessions>,
    pub(crate) watchlists: Watchlists,
    sharded: Sharded<Self>,
}

impl FetchManager {
    pub(crate) fn new(shard: &Shard, sharded: Sharded<Self>) -> Self {
        let shards = shard.mesh.shards();
        let count_max = shard.config.fetch_sessions_max / usize::from(shards);
        let size_max = shard.config.pool_size(Pool::FetchSessions, shards);
        Self {
            sessions: RefCell::new(Sessions::new(count_max, size_max)),
            watchlists: Watchlists::new(shard.config.pool_size(Pool::Watchlists, shards)),
            sharded,
        }
    }

    /// Sends a connection's fetch sessions ahead to the shard that it moves to.
    pub(crate) async fn hand_over(&self, peer: SocketAddr, to: ShardId) {
        let sessions = self.sessions.borrow_mut().take_for(peer);
        if sessions.is_empty() {
            return;
        }
        let adopt = |_, it: Rc<Self>| {
            it.sessions.borrow_mut().adopt(sessions, runtime::now());
            async {}
        };
        // A shard that has stopped does not take the connection either.
        let _result = self.sharded.run_on(to, Queue::Latency, adopt).await.await;
    }
}

/// Handles a Fetch request. `connection` is the client's address, unless the request was forwarded.
pub(crate) fn fetch(
    context: &RequestContext<'_>,
    manager: &Rc<FetchManager>,
    connection: Option<SocketAddr>,
    request: Request,
) -> HandlerResult {
    let view = RequestView::parse(request.body, request.version).map_err(Refusal::Malformed)?;
    let Some(entries) = entry_count(&view) else {
        return Err(Refusal::NoResponse(ErrorCode::InvalidRequest));
    };
    let (shard, session) = (Rc::clone(context.shard), Rc::clone(context.session));
    let (meter, manager) = (context.meter.clone(), Rc::clone(manager));
    let access = context.access.clone();
    let deadline = deadline(&view, request.received, &session);
    let budget = request.budget;
    // Planning is deferred until the reply is polled, so a connection holds only one plan at a
    // time.
    Ok(Reply::later(async move {
        let context = RequestContext {
            shard: &shard,
            session: &session,
            meter,
            access,
        };
        let in_session = manager.sessions.borrow().partition_count(view.session_id());
        let (partitions, watchlists) = (entries + in_session, &manager.watchlists);
        let isolation = Isolation::from_wire(view.isolation_level());
        let mut watchlist = watchlists.take(&shard, connection, isolation, partitions);
        // The entries of an incremental fetch are mostly in its session already.
        let new_slots = entries
            .max(in_session)
            .saturating_sub(watchlist.slot_count());
        let work = ByteCount::from(partitions * PARTITION_WORK_SIZE + new_slots * SLOT_SIZE);
        let _work = budget.for_fetch_work(work).await;
        let mut plan = match plan(&manager, &view, &session) {
            Ok(plan) => plan,
            Err(code) => return DeferredReply::Response(session_error(view.version(), code)),
        };
        let mut fetch = Fetch {
            context: &context,
            sessions: &manager.sessions,
            view: &view,
            plan: &mut plan,
            watchlist: &mut watchlist,
        };
        let (read_plan, gathered, _memory) = fetch.gather(&budget, deadline).await;
        if let Some(connection) = connection {
            watchlists.keep(connection, watchlist);
        }
        DeferredReply::Response(
            respond(&context, &manager, &view, (&plan, &read_plan), gathered).await,
        )
    }))
}

/// Counts the requested and forgotten partitions. Returns `None` if either count exceeds the
/// cluster's partition limit.
fn entry_count(view: &RequestView) -> Option<usize> {
    // Topic names are compared once per partition, so an overlong name is weighted by its length.
    let weight = |topic: &WireTopicRef<'_>| match topic {
        WireTopicRef::Name(name) => name.len().div_ceil(TOPIC_NAME_LENGTH_MAX).max(1),
        WireTopicRef::Id(_) => 1,
    };
    let requested_count: usize = view
        .topics()
        .map(|it| it.partitions.len() * weight(&it.topic))
        .sum();
    let forgotten: usize = view
        .forgotten()
        .map(|it| it.partitions.count() * weight(&it.topic))
        .sum();
    (requested_count.max(forgotten) <= CLUSTER_PARTITIONS_MAX)
        .then_some(requested_count + forgotten)
}

fn plan(manager: &FetchManager, view: &RequestView, session: &Session) -> Result<Plan, ErrorCode> {
    let request = session_request(view, session.principal().clone());
    // Random bytes cost a system call.
    let candidate = if request.creates_session() {
        i32::from_be_bytes(runtime::random_bytes()) & i32::MAX
    } else {
        0
    };
    let mut sessions = manager.sessions.borrow_mut();
    let plan = sessions.open(request, candidate, runtime::now())?;
    sessions.set_peer(plan.id, session.peer());
    Ok(plan)
}

fn session_request(view: &RequestView, owner: Principal) -> SessionRequest {
    let mut requested = Vec::with_capacity(2 * view.partition_count() + 1);
    for topic in view.topics() {
        let name = TopicRef::of(&topic.topic);
        for partition in topic.partitions {
            let key = PartitionRef {
                topic: name.clone(),
                partition: partition.partition,
            };
            let params = FetchParams {
                fetch_offset: partition.fetch_offset,
                bytes_max: partition.partition_max_bytes,
                current_leader_epoch: partition.current_leader_epoch,
            };
            requested.push(Entry::new(key, params));
        }
    }
    let mut forgotten = Vec::new();
    for topic in view.forgotten() {
        let name = TopicRef::of(&topic.topic);
        for partition in topic.partitions {
            forgotten.push(PartitionRef {
                topic: name.clone(),
                partition,
            });
        }
    }
    SessionRequest {
        id: view.session_id(),
        owner,
        epoch: view.session_epoch(),
        uses_ids: view.version() >= TOPIC_ID_VERSION,
        requested,
        forgotten,
    }
}

fn deadline(view: &RequestView, received: Monotonic, session: &Session) -> Deadline {
    let wait = Duration::from_millis(u64::try_from(view.max_wait_ms()).unwrap_or(0));
    Deadline::of(received, wait, session)
}

/// Charges the fetched bytes to the client's quota and builds the response. A client that is in debt
/// gets no records.
async fn respond(
    context: &RequestContext<'_>,
    manager: &FetchManager,
    view: &RequestView,
    (plan, read_plan): (&Plan, &ReadPlan),
    mut gathered: ReadResults,
) -> Response {
    let meter = &context.meter;
    if !meter.try_fetch(gathered.size).await {
        gathered.drop_records();
    }
    let wait = meter.throttle_time().await;
    if gathered.outcomes.iter().any(Result::is_err) {
        report_rejections(context, plan, &gathered);
    }
    build_response(context, manager, view, (plan, read_plan), gathered, wait)
}

#[cold]
fn report_rejections(context: &RequestContext<'_>, plan: &Plan, gathered: &ReadResults) {
    let mut rejections = Rejections::new(context.shard, ApiKey::Fetch, None);
    for (
        Entry {
            partition: it,
            params,
            ..
        },
        outcome,
    ) in plan.entries.iter().zip(&gathered.outcomes)
    {
        if let Err(error) = *outcome {
            let reason = || {
                (error == ErrorCode::OffsetOutOfRange)
                    .then(|| format!("offset {} is not in the log", params.fetch_offset))
            };
            rejections.add(&it.topic.on_wire(), it.partition, error.code(), reason);
        }
    }
    rejections.report(context.session);
}

/// Encodes the response. An incremental response omits unchanged partitions.
fn build_response(
    context: &RequestContext<'_>,
    manager: &FetchManager,
    view: &RequestView,
    (plan, read_plan): (&Plan, &ReadPlan),
    gathered: ReadResults,
    wait: Duration,
) -> Response {
    let RequestContext { shard, session, .. } = *context;
    let read_committed = Isolation::from_wire(view.isolation_level()) == Isolation::ReadCommitted;
    let mut result = Outcome::Served;
    let mut entries = Vec::with_capacity(gathered.outcomes.len());
    let mut sessions = manager.sessions.borrow_mut();
    let mut fetch_session = sessions.of(plan);
    let image = shard.image();
    let mut leaders = LeaderHints::new(shard, &image);
    // The last read may have found records that were written after the end of the session.
    let has_expired = session.has_expired();
    let listed = plan.entries.iter().map(|it| &it.partition).enumerate();
    for ((index, partition), outcome) in listed.zip(gathered.outcomes) {
        let preferred_replica = read_plan.preferred_replica(index);
        let (mut head, mut chunks) = partition_head(partition, outcome, read_committed);
        if has_expired {
            chunks.clear();
        }
        if let Some(node) = preferred_replica.filter(|_| head.error_code == 0) {
            head.preferred_read_replica = node.0;
            chunks.clear();
        }
        if is_stale_leader_error(head.error_code) && view.version() >= CURRENT_LEADER_VERSION {
            head.current_leader = leaders.of(&partition.topic.on_wire(), partition.partition);
        }
        if head.error_code != 0 && result == Outcome::Served {
            result = Outcome::Failed(head.error_code);
        }
        let marks = (head.error_code == 0).then_some(SentMarks {
            high_watermark: head.high_watermark,
            last_stable: head.last_stable_offset,
            log_start: head.log_start_offset,
        });
        let has_changed = (fetch_session.as_mut())
            .is_none_or(|it| it.record_sent(partition, marks, !chunks.is_empty()));
        if has_changed || !plan.incremental || preferred_replica.is_some() {
            entries.push((&partition.topic, head, chunks));
        }
    }
    let head = ResponseHead {
        throttle_time_ms: throttle_ms(wait),
        session_id: plan.id,
        ..ResponseHead::default()
    };
    let endpoints = leaders.endpoints(shard, session);
    let chunks = write(view.version(), head, entries, &endpoints)
        .expect("the request's version is supported");
    Response::new(chunks).with_outcome(result)
}

fn partition_head(
    partition: &PartitionRef,
    outcome: Result<PartitionData, ErrorCode>,
    read_committed: bool,
) -> (PartitionHead, Vec<Chunk>) {
    let index = partition.partition;
    match outcome {
        Ok(data) => {
            let aborted = data.aborted.iter().map(|it| AbortedTransaction {
                producer_id: it.producer.0,
                first_offset: it.first.get(),
            });
            let head = PartitionHead {
                index,
                high_watermark: data.high_watermark.get(),
                last_stable_offset: data.last_stable.get(),
                log_start_offset: data.log_start.get(),
                aborted_transactions: read_committed.then(|| aborted.collect()),
                ..PartitionHead::default()
            };
            (head, data.chunks)
        }
        Err(code) => {
            let head = PartitionHead {
                index,
                error_code: code.code(),
                // Kafka returns an empty list if it did not read, and null for a failed read.
                aborted_transactions: (is_unknown(code)
                    || code == ErrorCode::TopicAuthorizationFailed)
                    .then(Vec::new),
                ..PartitionHead::default()
            };
            (head, Vec::new())
        }
    }
}

type Sent<'a> = (&'a TopicRef, PartitionHead, Vec<Chunk>);

/// Encodes the entries, with one topic for each run of adjacent partitions of the same topic.
fn write(
    version: i16,
    head: ResponseHead,
    mut entries: Vec<Sent<'_>>,
    endpoints: &[NodeEndpoint],
) -> Result<Vec<Chunk>, wire::Unencodable> {
    let topic_count = entries.chunk_by(|one, next| one.0 == next.0).count();
    let mut writer = ResponseWriter::new(version, head, topic_count)?;
    writer.reserve(entries.len(), entries.iter().map(|it| it.2.len()).sum());
    for run in entries.chunk_by_mut(|one, next| one.0 == next.0) {
        writer.topic(&run[0].0.on_wire(), run.len())?;
        for (_, head, chunks) in run {
            let payloads = chunks.drain(..).map(|chunk| {
                let size = chunk.size().as_usize();
                (chunk, size)
            });
            writer.partition(head, payloads)?;
        }
    }
    writer.finish(endpoints, |part| match part {
        Part::Bytes(bytes) => Chunk::Memory(bytes),
        Part::Payload(chunk, _) => chunk,
    })
}

fn session_error(version: i16, code: ErrorCode) -> Response {
    let head = ResponseHead {
        error_code: code.code(),
        ..ResponseHead::default()
    };
    let chunks = write(version, head, Vec::new(), &[]).expect("the request's version is supported");
    Response::new(chunks).with_outcome(Outcome::Failed(code.code()))
}
