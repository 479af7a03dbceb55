//! Routes a request from any shard to the coordinator of its group, or to all coordinators.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use config::OFFSETS_TOPIC;
use controller::Image;
use coordinator::{GroupError, GroupId, List, Listed, Request, Response};
use runtime::{Payer, Queue, Receiver, Responder};
use types::{ErrorCode, LeaderEpoch, PartitionIndex, ShardId, TopicPartition};

use super::coordinators::Coordinators;
use super::metrics::GroupReport;
use super::retention::Retention;
use super::selection::Selection;
use crate::api::{Access, Allowed, Op, on};
use crate::metrics::page_size_max;
use crate::replication::still_leads_eventually;
use crate::shard::{Shard, ShardRequest, ShardResponse};

/// The longest that a change of offsets waits for the log, as with Kafka's default for
/// `offsets.commit.timeout.ms`.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The pending response to a request that was submitted to a coordinator.
pub(crate) enum PendingResponse {
    /// The coordinator is on this shard.
    Local(Receiver<Response>),
    /// The coordinator is on another shard.
    Remote(ShardId, runtime::Reply<ShardResponse>),
    /// The request could not be submitted.
    Rejected(GroupError),
}

impl PendingResponse {
    pub(super) async fn response(self) -> Result<Response, GroupError> {
        match self {
            Self::Local(response) => response.await.map_err(|_| GroupError::NotCoordinator),
            Self::Remote(_, reply) => match reply.await {
                Ok(ShardResponse::Coordinated(response)) => response,
                Ok(_) | Err(_) => Err(GroupError::NotCoordinator),
            },
            Self::Rejected(error) => Err(error),
        }
    }

    /// Like [`Self::response`], for a change of offsets. After a timeout, it may still take effect.
    /// The coordinator's own timeout can take twice as long, and heartbeats wait behind a commit.
    pub(crate) async fn committed(self) -> Result<Response, GroupError> {
        let response = runtime::timeout(COMMIT_TIMEOUT, self.response()).await;
        response.unwrap_or(Err(GroupError::NotAvailable))
    }

    /// Returns the shard that serves the request, unless it was refused.
    pub(super) fn owner(&self, shard: &Shard) -> Option<ShardId> {
        match self {
            Self::Local(_) => Some(shard.id()),
            Self::Remote(owner, _) => Some(*owner),
            Self::Rejected(_) => None,
        }
    }
}

/// Checks an operation on a group, and then parses its ID.
pub(crate) fn allowed_group<O: Op>(
    access: &Access,
    operation: O,
    group: &str,
) -> Result<Allowed<O, GroupId>, ErrorCode> {
    let allowed = access.authorize(operation, on::Group(group))?;
    allowed.parse().map_err(|_| ErrorCode::InvalidRequest)
}

/// Submits a request to a group's coordinator on any shard. On return, the request is ordered after
/// those submitted earlier.
pub(crate) async fn submit(
    shard: &Shard,
    coordinators: &Coordinators,
    group: &Allowed<impl Op, GroupId>,
    request: Request,
) -> PendingResponse {
    submit_unchecked(shard, coordinators, group, request).await
}

/// Like [`submit`], for a request of a node, which needs no permission.
pub(crate) async fn submit_unchecked(
    shard: &Shard,
    coordinators: &Coordinators,
    group: &GroupId,
    request: Request,
) -> PendingResponse {
    let Some(partition) = partition_of(&shard.image(), group) else {
        return PendingResponse::Rejected(GroupError::NotCoordinator);
    };
    let index = partition.partition;
    let owner = shard.router.owner(partition);
    if owner == shard.id() {
        return match coordinators.submit(index, request) {
            Ok(response) => PendingResponse::Local(response),
            Err(error) => PendingResponse::Rejected(error),
        };
    }
    let message = ShardRequest::Coordinate {
        partition: index,
        request: Box::new(request),
        payer: Payer::current(),
    };
    PendingResponse::Remote(owner, shard.mesh.call(owner, message).await)
}

/// Serves a request that [`submit`] has sent from another shard.
///
/// It reaches the coordinator before this returns, so the requests of one shard keep their order.
pub(crate) fn serve_request(
    shard: &Shard,
    coordinators: &Coordinators,
    partition: PartitionIndex,
    request: Request,
    responder: Responder<ShardResponse>,
) {
    match coordinators.submit(partition, request) {
        Ok(response) => shard.tasks.spawn(Queue::Latency, async move {
            let response = response.await.map_err(|_| GroupError::NotCoordinator);
            responder.respond(ShardResponse::Coordinated(response));
        }),
        Err(error) => responder.respond(ShardResponse::Coordinated(Err(error))),
    }
}

/// Returns the `__consumer_offsets` partition of a group, with its current leader epoch.
pub(super) fn coordinator_epoch(
    shard: &Shard,
    group: &GroupId,
) -> Option<(TopicPartition, LeaderEpoch)> {
    let image = shard.image();
    let id = partition_of(&image, group)?;
    Some((id, image.partition(id)?.leader_epoch))
}

/// Confirms that this node still leads in the `epochs` from before it read the offsets. An isolated
/// node may have been replaced, and would then return stale offsets, even if it leads again by now.
///
/// Call this after reading the offsets and before responding. It waits out a follower's failure,
/// because librdkafka does not repeat an OffsetFetch after `NOT_COORDINATOR`.
pub(super) async fn still_coordinates(
    shard: &Shard,
    coordinators: &Coordinators,
    epochs: BTreeSet<(TopicPartition, LeaderEpoch)>,
) -> bool {
    let partitions: BTreeSet<TopicPartition> = {
        let image = shard.image();
        let is_replicated = |id: &TopicPartition| {
            let partition = image.partition(*id);
            partition.is_none_or(|it| it.replicas.len() > 1)
        };
        epochs.iter().map(|it| it.0).filter(is_replicated).collect()
    };
    let mut replies = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let owner = shard.router.owner(partition);
        let confirm = move |shard: Rc<Shard>, it: Rc<Coordinators>| async move {
            still_leads_eventually(&shard, &it.shared.replicas, partition).await
        };
        replies.push(
            coordinators
                .sharded
                .run_on(owner, Queue::Latency, confirm)
                .await,
        );
    }
    for reply in replies {
        if !matches!(reply.await, Ok(true)) {
            return false;
        }
    }
    let image = shard.image();
    let current = |id| image.partition(id).map(|it| it.leader_epoch);
    epochs.iter().all(|&(id, epoch)| current(id) == Some(epoch))
}

/// Lists the groups of all shards.
pub(super) async fn list(
    coordinators: &Coordinators,
    list: List,
) -> Result<Vec<Listed>, GroupError> {
    let work = |_, it: Rc<Coordinators>| async move { it.list(&list).await };
    let mut all = Vec::new();
    for reply in coordinators.sharded.run_on_all(Queue::Latency, work).await {
        all.extend(reply.await.map_err(|_| GroupError::NotAvailable)??);
    }
    Ok(all)
}

/// Returns the committed offsets of the groups on this node that fit on a page of metrics. Skips
/// shards that have stopped.
pub(super) async fn committed(coordinators: &Coordinators) -> Selection {
    let size_max = page_size_max(coordinators.shared.catalog.config.memory_max);
    let work = move |_, it: Rc<Coordinators>| async move { it.committed(size_max).await };
    let mut all = Selection::new(size_max);
    for reply in coordinators
        .sharded
        .run_on_all(Queue::Background, work)
        .await
    {
        if let Ok(selection) = reply.await {
            all.merge(selection).await;
        }
    }
    all
}

/// Counts the groups on this node, and adds the retention of its partitions. Skips shards that have
/// stopped.
pub(crate) async fn report(coordinators: &Coordinators) -> GroupReport {
    let work = |shard: Rc<Shard>, it: Rc<Coordinators>| async move {
        let mut report = it.report().await;
        report.retention = Retention::of(&shard).await;
        report
    };
    let mut all = GroupReport::default();
    for reply in coordinators
        .sharded
        .run_on_all(Queue::Background, work)
        .await
    {
        let report = reply.await.unwrap_or_default();
        all.handovers.merge(&report.handovers);
        all.retention.extend(report.retention);
        for (key, count) in report.counts {
            *all.counts.entry(key).or_default() += count;
        }
    }
    all
}

/// Returns a group's `__consumer_offsets` partition, or `None` if the topic does not exist yet.
pub(crate) fn partition_of(image: &Image, group: &GroupId) -> Option<TopicPartition> {
    crate::coordinators::partition_of(image, OFFSETS_TOPIC, |count| group.partition(count))
}
