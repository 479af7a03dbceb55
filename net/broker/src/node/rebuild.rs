//! Lets a node start without a damaged journal or metadata log, once the other nodes have shown
//! that they have its content. The node then catches up like one with an empty disk.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use controller::image::ReplicaState;
use peer::Identity;
use runtime::Queue;
use storage::{DataDir, DataDirs, Durability, Layout, LogId, MetadataLog};
use types::quorum::LogContent;
use types::{Incarnation, NodeId, VoterId};
use wire::cluster::calls::QueryHoldings;

use super::evidence::{Evidence, MissingEvidence, node_of};
use super::plan::StartError;
use super::worker::Worker;
use crate::controller::{ControllerDriver, DamagedLogs};
use crate::rpc::{ClusterSettings, Dialer, RpcClient};
use crate::shard::Shard;

/// The time that the other nodes get to start, elect a controller and replay their journals.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(15);

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const QUERY_INTERVAL: Duration = Duration::from_millis(100);

/// Opens the metadata log of a member, and replaces a damaged one with an empty one. The node must
/// not be listening yet, or the others would take it for a new node.
pub(super) async fn open_metadata_log(
    shard: &Shard,
    settings: &Arc<ClusterSettings>,
    data: &DataDir,
    id: VoterId,
) -> Result<(MetadataLog, LogContent), StartError> {
    let damage = match MetadataLog::open_to_join(data.layout(), id).await {
        Ok(opened) => return Ok(opened),
        Err(error) => error,
    };
    let storage::Error::Damaged { path, .. } = &damage else {
        return Err(damage.into());
    };
    tracing::error!(%damage, "asking the other voters whether they have all metadata");
    let identity = Identity {
        node: shard.node(),
        cluster: Some(data.cluster_id().0),
        shards: shard.mesh.shards(),
        known_peer: None,
    };
    let dialer = Dialer::new(Arc::clone(settings), identity, shard.shared_image());
    if let Err(missing) = confirm_metadata(&RpcClient::new(Rc::new(dialer)), id).await {
        return Err(StartError::not_rebuilt(damage, missing));
    }
    data.set_metadata_aside(path).await?;
    Ok(MetadataLog::open_to_join(data.layout(), id).await?)
}

async fn confirm_metadata(calls: &RpcClient, id: VoterId) -> Result<(), MissingEvidence> {
    let deadline = runtime::now().after(EVIDENCE_TIMEOUT);
    let mut nodes = BTreeSet::from_iter(calls.dialer().settings().voter_ids());
    loop {
        nodes.remove(&id.node());
        let evidence = query(calls, &nodes).await;
        let verdict = evidence.check_metadata(id);
        if verdict.is_ok() || nodes.is_empty() || runtime::now() >= deadline {
            return verdict;
        }
        // An operator may have given votes to nodes that the configuration does not list.
        for voter in evidence.responses.into_values().flat_map(|it| it.voters) {
            if let Some(node) = node_of(voter.member).filter(|_| !voter.host.is_empty()) {
                calls.dialer().introduce(node, voter.host, voter.port);
                nodes.insert(node);
            }
        }
        runtime::sleep(QUERY_INTERVAL).await;
    }
}

/// The other nodes of a cluster whose metadata this node has caught up with.
pub(super) struct Peers {
    pub(super) calls: Rc<RpcClient>,
    pub(super) controller: Rc<ControllerDriver>,
}

impl Peers {
    /// Waits until other nodes vouch for each log that `is_lost` selects, and returns those logs.
    pub(super) async fn confirm_logs(
        &self,
        is_lost: impl Fn(Incarnation) -> bool,
    ) -> Result<BTreeSet<Incarnation>, MissingEvidence> {
        let own = self.calls.dialer().identity().node;
        let deadline = runtime::now().after(EVIDENCE_TIMEOUT);
        loop {
            let mut nodes: BTreeSet<NodeId> =
                self.controller.image().brokers().map(|it| it.0).collect();
            nodes.remove(&own);
            let evidence = query(&self.calls, &nodes).await;
            let verdict = evidence.replaceable_logs(&self.controller.image(), own, &is_lost);
            let may_change = matches!(verdict, Err(MissingEvidence::Unconfirmed { .. }));
            if !may_change || runtime::now() >= deadline {
                return verdict;
            }
            runtime::sleep(QUERY_INTERVAL).await;
        }
    }
}

async fn query(calls: &RpcClient, nodes: &BTreeSet<NodeId>) -> Evidence {
    let request = QueryHoldings {
        cluster_id: calls.dialer().identity().cluster.unwrap_or_default(),
    };
    let ask = async |node| (node, calls.call(node, &request, QUERY_TIMEOUT).await);
    let mut evidence = Evidence::default();
    for (node, response) in runtime::join_all(nodes.iter().copied().map(&ask).collect()).await {
        match response {
            Ok(holdings) => evidence.responses.extend([(node, holdings)]),
            Err(error) => tracing::debug!(%node, %error, "a node does not say what it has"),
        }
    }
    evidence
}

/// Returns the source of the logs that another node must not rely on. `reported` lists those that
/// this start is about to report as unsynced.
pub(super) fn damaged_logs(
    node: &Rc<Worker>,
    controller: &Rc<ControllerDriver>,
    data: &DataDirs,
    reported: &[i64],
) -> DamagedLogs {
    // An earlier start may have reported a power failure, and the metadata does not tell that from a
    // killed process.
    let may_lack_records = !reported.is_empty() || has_unverified(controller, node.shard.node());
    let controller = Rc::downgrade(controller);
    let node = Rc::downgrade(node);
    let online = data.all().flat_map(|it| it.1);
    let layouts: Rc<[Layout]> = online.map(|it| it.layout().clone()).collect();
    Box::new(move || {
        let node = node.upgrade();
        let controller = controller.upgrade();
        let layouts = Rc::clone(&layouts);
        Box::pin(
            async move { list_damaged(&*node?, &*controller?, &layouts, may_lack_records).await },
        )
    })
}

fn has_unverified(controller: &ControllerDriver, own: NodeId) -> bool {
    let image = controller.image();
    let partitions = image.topics().flat_map(|it| &it.partitions);
    let mut replicas = partitions.filter_map(|it| it.replica(own));
    replicas.any(|it| it.state == ReplicaState::LastKnownEligible)
}

async fn list_damaged(
    node: &Worker,
    controller: &ControllerDriver,
    layouts: &[Layout],
    may_lack_records: bool,
) -> Option<Vec<i64>> {
    let mut logs = Vec::new();
    // A node that has just started has not checked these again yet.
    for layout in layouts {
        logs.extend(storage::logs_with_findings(layout).await.ok()?);
    }
    let faulty = |shard: Rc<Shard>, _| async move {
        let mut faulty: Vec<Incarnation> = Vec::new();
        let mut unsynced: Vec<LogId> = Vec::new();
        for partition in shard.partitions() {
            let log = partition.log();
            // Asking for the size loads the log, which finds its missing segments.
            if Box::pin(log.size()).await.is_err() || log.fault().is_some() {
                faulty.push(log.id().incarnation);
            } else if log.was_unsynced() || log.config().durability != Durability::Group {
                unsynced.push(log.id());
            }
            runtime::yield_if_due().await;
        }
        (faulty, unsynced)
    };
    let mut unsynced = Vec::new();
    for reply in node
        .services
        .sharded
        .run_on_all(Queue::Background, faulty)
        .await
    {
        let found = reply.await.ok()?;
        logs.extend(found.0);
        unsynced.extend(found.1);
    }
    let image = controller.image();
    for id in unsynced {
        let replica = image
            .partition(id.partition)
            .and_then(|it| it.replica(node.shard.node()));
        if may_lack_records && replica.is_none_or(|it| it.state < ReplicaState::Eligible) {
            logs.push(id.incarnation);
        }
    }
    Some(logs.iter().map(|it| it.0.cast_signed()).collect())
}
