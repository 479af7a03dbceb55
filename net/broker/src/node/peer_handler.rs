//! The RPCs from other nodes that need partitions or request handlers.

use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use runtime::Queue;
use server::{DeferredReply, Reply, Request, Response, ResponseBudget, Session};
use types::{ByteCount, ClientId, LeaderEpoch, Offset, TopicPartition};
use wire::api::ApiKey;
use wire::cluster::calls::{self, Forward, Forwarded};

use super::dispatch::Origin;
use super::worker::Worker;
use crate::api::{Caller, partition_id};
use crate::controller::{BackendFuture, PeerBackend, offset_from_wire, offset_to_wire};
use crate::partition::{PartitionOp, PartitionOpResult};
use crate::repair::check_old_logs;
use crate::shard::{execute_on, timestamps_of_all};

/// The memory budget for the response to a forwarded request.
const RESPONSE_MEMORY: ByteCount = ByteCount::mib(64);

/// There is no connection to mute, so a throttled fetch is delayed for up to this time. Its sender
/// would otherwise ask again at once.
const FETCH_DELAY_MAX: Duration = Duration::from_millis(250);

/// Serves RPCs with the worker of shard 0. The reference is weak because the worker indirectly owns
/// this handler.
pub(super) struct PeerHandler {
    worker: Weak<Worker>,
    /// The address that forwarded requests appear to have arrived at.
    local: SocketAddr,
    origin: Origin,
}

impl PeerHandler {
    pub(super) fn of(worker: &Rc<Worker>) -> Self {
        Self::new(worker, None, Origin::Node)
    }

    /// Returns a handler for this node's console, whose responses advertise the listener at `local`.
    pub(super) fn for_console(worker: &Rc<Worker>, local: Option<SocketAddr>) -> Self {
        Self::new(worker, local, Origin::Console)
    }

    fn new(worker: &Rc<Worker>, local: Option<SocketAddr>, origin: Origin) -> Self {
        Self {
            worker: Rc::downgrade(worker),
            local: local.unwrap_or_else(|| ([0, 0, 0, 0], 0).into()),
            origin,
        }
    }
}

impl PeerBackend for PeerHandler {
    fn execute(&self, request: Forward) -> BackendFuture<Forwarded> {
        let (worker, local, origin) = (self.worker.upgrade(), self.local, self.origin);
        Box::pin(async move { execute_forwarded(&worker?, request, local, origin).await })
    }

    fn written(&self) -> ByteCount {
        (self.worker.upgrade()).map_or_default(|it| it.shard.health().written())
    }

    fn read_batches(
        &self,
        request: calls::ReadBatches,
    ) -> BackendFuture<Result<calls::FoundBatches, String>> {
        let worker = self.worker.upgrade();
        Box::pin(async move {
            let worker = worker?;
            let found = read_local_batches(&worker, &request).await?;
            // A recovery would drop these offsets.
            if request.reads_again && found.outcome == calls::FoundBatches::ABSENT {
                let id = partition_id(request.topic_id, request.partition)?;
                return Some(check_old_logs(&worker.shard, id).await.map(|()| found));
            }
            Some(Ok(found))
        })
    }

    fn read_metrics(&self, request: calls::ReadMetrics) -> BackendFuture<calls::FoundMetrics> {
        let worker = self.worker.upgrade();
        let pages = worker.and_then(|it| it.pages.get()?.upgrade());
        let read = async move { Some(pages?.read_metrics(request).await) };
        // Calls between nodes run in the queue of heartbeats and clients.
        Box::pin(runtime::spawn(Queue::Background, read))
    }

    fn leader_epoch(&self, partition: TopicPartition) -> Option<LeaderEpoch> {
        let worker = self.worker.upgrade()?;
        let controller = worker.services.local_controller.driver()?;
        let known = controller.image();
        Some(known.partition(partition)?.leader_epoch)
    }

    fn read_timestamps(
        &self,
        request: calls::ReadTimestamps,
    ) -> BackendFuture<calls::FoundTimestamps> {
        let worker = self.worker.upgrade();
        Box::pin(async move {
            let offsets: Vec<_> = request
                .offsets
                .iter()
                .filter_map(offset_from_wire)
                .collect();
            let found = timestamps_of_all(&worker?.shard, &offsets).await;
            let found = found
                .into_iter()
                .map(|(offset, time)| calls::OffsetTimestamp {
                    record: offset_to_wire(offset),
                    timestamp: time.0,
                });
            Some(calls::FoundTimestamps {
                found: found.collect(),
            })
        })
    }
}

/// Reads batches on the shard that has them.
async fn read_local_batches(
    worker: &Worker,
    request: &calls::ReadBatches,
) -> Option<calls::FoundBatches> {
    let shard = &worker.shard;
    let partition = partition_id(request.topic_id, request.partition)?;
    let from = Offset::new(request.from)?;
    let until = Offset::new(request.until)?;
    let op = if request.accepts_part {
        PartitionOp::Offer {
            from,
            until,
            reads_again: request.reads_again,
            whole_blocks: request.whole_blocks,
        }
    } else {
        PartitionOp::Batches { from, until }
    };
    let owner = shard.router.owner(partition);
    let pending = execute_on(shard, owner, vec![(partition, op)]).await;
    let mut op_results = pending.await.ok()?;
    let Some(Ok(PartitionOpResult::Offer(offer, reached))) = op_results.pop() else {
        return None;
    };
    Some(crate::repair::offer_to_wire(offer, reached))
}

/// Executes a client request that another node or the console has forwarded.
async fn execute_forwarded(
    worker: &Rc<Worker>,
    request: Forward,
    local: SocketAddr,
    origin: Origin,
) -> Option<Forwarded> {
    let shard = &worker.shard;
    let key = ApiKey::from_wire(request.api_key)?;
    if !key.api().served.contains(request.api_version) {
        return None;
    }
    let now = runtime::now();
    let caller = Caller::of_forwarded(&shard.config, &request);
    if request.is_trusted && !caller.is_trusted() && worker.mismatch_warnings.is_due() {
        tracing::warn!(
            principal = ?caller.principal.name(),
            "another node has forwarded a request of a client that it trusts, but this node does \
             not: use the same authorizer.class.name and super.users on all nodes"
        );
    }
    let session = Session::new((caller.address, 0).into(), local, now);
    let session = Rc::new(session.forwarded(caller.principal.clone(), &request.client_id));
    let request = Request {
        key,
        version: request.api_version,
        client_id: ClientId::sanitised(&request.client_id),
        body: request.body,
        received: now,
        is_only_in_flight: true,
        budget: ResponseBudget::of(RESPONSE_MEMORY),
        admitted: None,
    };
    let response = match worker
        .handlers
        .execute_forwarded(&session, caller, request, origin)
        .await
    {
        Reply::Now(response) => response,
        Reply::Later(deferred) => match deferred.await {
            DeferredReply::Response(response) => response,
            DeferredReply::None | DeferredReply::Close(_) => return None,
        },
        Reply::None | Reply::Close(_) => return None,
    };
    if key == ApiKey::Fetch && session.muted_until() > now {
        let latest = runtime::now().after(FETCH_DELAY_MAX);
        runtime::sleep_until(session.muted_until().min(latest)).await;
    }
    let controller = worker.services.local_controller.driver()?;
    let revision = controller.applied_revision();
    Some(Forwarded {
        revision: i64::try_from(revision).unwrap_or(i64::MAX),
        body: in_memory(&response).await?,
    })
}

/// Copies the body of a response into one buffer. Returns `None` if a file cannot be read.
async fn in_memory(response: &Response) -> Option<Bytes> {
    let mut body = Vec::new();
    for chunk in response.chunks() {
        body.extend_from_slice(&chunk.clone().read().await.ok()?);
    }
    Some(body.into())
}
