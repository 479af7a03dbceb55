//! Dispatches RPCs from other nodes, and from this node when it is the controller.

use std::cell::{Cell, OnceCell};
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use controller::Image;
use peer::Identity;
use runtime::Chunk;
use types::name::host_and_port;
use types::{BrokerEpoch, ByteCount, LeaderEpoch, NodeId, TopicPartition, VoterId};
use wire::Malformed;
use wire::cluster::calls::{
    self, CallRejection, Forward, Forwarded, NodeCall, encode_response, kind_of,
};
use wire::cluster::{VERSION_MAX, decode};

use super::active::ActiveController;
use super::ineffective::safeguards_mismatch;
use crate::rpc::{Dialer, PeerWarnings, registered_address};

/// The future of a [`PeerBackend`] call.
pub(crate) type BackendFuture<T> = Pin<Box<dyn Future<Output = Option<T>>>>;

/// Lists the incarnations of the logs with known damage.
pub(crate) type DamagedLogs = Box<dyn Fn() -> BackendFuture<Vec<i64>>>;

/// Serves the RPCs that need this node's partitions or request handlers.
pub(crate) trait PeerBackend {
    /// Executes a client request that another node has forwarded. Returns `None` if there is no
    /// response.
    fn execute(&self, request: Forward) -> BackendFuture<Forwarded>;

    /// Reads committed batches for a node whose copy is corrupt. Returns `None` if this node does
    /// not have them, and an error if the operator must look for them.
    fn read_batches(
        &self,
        request: calls::ReadBatches,
    ) -> BackendFuture<Result<calls::FoundBatches, String>>;

    /// Returns the bytes that this node has written to its disks since its start.
    fn written(&self) -> ByteCount;

    /// Returns the latest leader epoch of a partition that this node knows of.
    fn leader_epoch(&self, partition: TopicPartition) -> Option<LeaderEpoch>;

    /// Reads the timestamps of the records at the given offsets.
    fn read_timestamps(
        &self,
        request: calls::ReadTimestamps,
    ) -> BackendFuture<calls::FoundTimestamps>;

    /// Reads this node's metrics for a user of the console. Returns `None` if the node has no
    /// admin port.
    fn read_metrics(&self, request: calls::ReadMetrics) -> BackendFuture<calls::FoundMetrics>;
}

/// The RPC service of a node. Runs on shard 0.
pub(crate) struct NodeService {
    dialer: Rc<Dialer>,
    /// Set once the node is a member of the quorum.
    active: OnceCell<Rc<ActiveController>>,
    backend: OnceCell<Box<dyn PeerBackend>>,
    /// Whether the node has bootstrapped a cluster and is about to become its first member.
    is_bootstrapping: Cell<bool>,
    /// The registration whose replicas this process is known to have.
    held_epoch: Cell<Option<BrokerEpoch>>,
    damaged_logs: OnceCell<DamagedLogs>,
    rejections: PeerWarnings,
    mismatches: PeerWarnings,
}

impl NodeService {
    pub(crate) fn new(dialer: Rc<Dialer>) -> Self {
        Self {
            dialer,
            active: OnceCell::new(),
            backend: OnceCell::new(),
            is_bootstrapping: Cell::new(false),
            held_epoch: Cell::new(None),
            damaged_logs: OnceCell::new(),
            rejections: PeerWarnings::new("refused another node"),
            mismatches: PeerWarnings::new("this node's configuration does not match another's"),
        }
    }

    /// Records that this node is bootstrapping a cluster, so that no other node does.
    pub(crate) fn mark_bootstrapping(&self) {
        self.is_bootstrapping.set(true);
    }

    /// Lets damaged nodes rely on the replicas that the metadata lists for this registration.
    pub(crate) fn vouch_for(&self, epoch: BrokerEpoch) {
        self.held_epoch.set(Some(epoch));
    }

    /// Sets the source of the exceptions to [`Self::vouch_for`].
    pub(crate) fn set_damaged_logs(&self, list: DamagedLogs) {
        self.damaged_logs.get_or_init(|| list);
    }

    /// Starts responding as a member of the quorum. Panics if called twice.
    pub(crate) fn open(&self, active: Rc<ActiveController>) {
        assert!(self.active.set(active).is_ok(), "a node starts once");
    }

    /// Starts serving the RPCs that need partitions or request handlers. Panics if called twice.
    pub(crate) fn set_backend(&self, backend: Box<dyn PeerBackend>) {
        assert!(self.backend.set(backend).is_ok(), "a node starts once");
    }

    pub(super) fn dialer(&self) -> &Rc<Dialer> {
        &self.dialer
    }

    pub(crate) fn active(&self) -> Result<&Rc<ActiveController>, CallRejection> {
        self.active.get().ok_or(CallRejection::NotController)
    }

    pub(crate) fn backend(&self) -> Result<&dyn PeerBackend, CallRejection> {
        let backend = self.backend.get().ok_or(CallRejection::NotController)?;
        Ok(backend.as_ref())
    }

    /// Handles a node that knows the secret but belongs to another cluster.
    pub(super) fn on_foreign_node(&self, other: NodeId, expects_member: bool) {
        if let Some(active) = self.active.get() {
            let own = self.dialer.identity().node;
            active
                .controller()
                .on_foreign_node(own, other, expects_member);
        }
    }

    /// Records a new RPC connection from a node.
    pub(crate) fn connected(&self, node: NodeId) {
        if let Some(active) = self.active.get() {
            active.connected(node);
        }
    }

    /// Records that an RPC connection from a node has closed.
    pub(super) async fn disconnected(&self, node: NodeId) {
        if let Some(active) = self.active.get() {
            active.disconnected(node).await;
        }
    }

    async fn dispatch(
        &self,
        node: NodeId,
        version: i16,
        request: &Bytes,
    ) -> Result<Bytes, Malformed> {
        let (kind, body) = kind_of(request)?;
        macro_rules! serve {
            ($($call:ident),+) => {
                match kind {
                    $(calls::$call::KIND => {
                        let (call, _) = decode::<calls::$call>(&body, version)?;
                        encode(&call.serve(self, node).await, version)
                    })+
                    _ => refuse("this node's release does not support the request", version),
                }
            };
        }
        Ok(serve!(
            Introduction,
            RegisterBroker,
            Heartbeat,
            AlterPartitions,
            TakeOffline,
            AllocateProducerIds,
            Forward,
            ReadBatches,
            ReadTimestamps,
            ReadMetrics,
            QueryLeader,
            QueryHoldings,
            ReportLogEnds,
            Resign,
            AdvanceTiers,
            ForwardToLeader,
            NodeStatus,
            Probe
        ))
    }
}

fn refuse(reason: &str, version: i16) -> Bytes {
    encode::<calls::Applied>(&Err(CallRejection::Refused(reason.to_owned())), version)
}

fn encode<M: wire::schema::Structure>(response: &Result<M, CallRejection>, version: i16) -> Bytes {
    encode_response(response, version).unwrap_or_else(|error| {
        let refused: Result<calls::Applied, _> = Err(CallRejection::Refused(error.to_string()));
        encode_response(&refused, VERSION_MAX).expect("a short error message can always be encoded")
    })
}

impl peer::Service for NodeService {
    async fn call(&self, from: &Identity, version: i16, request: Bytes) -> Vec<Chunk> {
        // The handshake could not compare the clusters if this node had none yet.
        let clusters = from.cluster.zip(self.dialer.identity().cluster);
        if clusters.is_some_and(|(theirs, own)| theirs != own) {
            let own = self.dialer.identity().node;
            self.on_foreign_node(from.node, from.known_peer == Some(own));
            let refused: Result<calls::Applied, _> = Err(CallRejection::NotController);
            return vec![Chunk::Memory(encode(&refused, version))];
        }
        let result = self.dispatch(from.node, version, &request).await;
        let response = result.unwrap_or_else(|malformed| refuse(&malformed.to_string(), version));
        vec![Chunk::Memory(response)]
    }
}

pub(super) type Served<C> = Result<<C as NodeCall>::Response, CallRejection>;

/// An RPC request that this node can serve.
pub(super) trait RpcHandler: NodeCall {
    fn serve(self, service: &NodeService, from: NodeId) -> impl Future<Output = Served<Self>>;
}

impl RpcHandler for calls::Introduction {
    async fn serve(self, service: &NodeService, from: NodeId) -> Served<Self> {
        let member = VoterId::from_number(self.member.cast_unsigned());
        let member =
            member.ok_or_else(|| CallRejection::Refused("invalid quorum member ID".to_owned()))?;
        // This differs from the sender if a voter has relayed the introduction.
        let node = member.node();
        let voters = service.dialer.settings().voter_ids();
        let difference =
            voters_mismatch(&voters, service.dialer.identity().node, &self.voters, node);
        if let Some(difference) = &difference {
            service.rejections.warn(&node, difference.clone());
        }
        let settings = service.dialer.settings();
        if let Some(mismatch) = safeguards_mismatch(settings, self.safeguards, node) {
            service.mismatches.warn(&node, mismatch);
        }
        let voters = voters.into_iter().map(|node| node.0).collect();
        let Some(active) = service.active.get() else {
            if let Some(difference) = difference {
                // Nodes that disagree on the voters could bootstrap two separate clusters.
                return Err(CallRejection::Refused(difference));
            }
            service.dialer.introduce(node, self.host, self.port);
            if service.is_bootstrapping.get() {
                // The sender retries, and then finds a cluster to join.
                return Err(CallRejection::NotController);
            }
            return Ok(calls::Welcome {
                is_blank: true,
                voters,
                ..calls::Welcome::default()
            });
        };
        if let Some(duplicate) = duplicate_node_id(&active.controller().image(), member) {
            service.rejections.warn(&node, duplicate.clone());
            return Err(CallRejection::Refused(duplicate));
        }
        service.dialer.introduce(node, self.host.clone(), self.port);
        active.relay(from, member, self);
        Ok(calls::Welcome {
            is_blank: false,
            is_known: active.admit_member(member),
            cluster_id: service.dialer.identity().cluster.unwrap_or_default(),
            voters,
            safeguards: settings.safeguards,
        })
    }
}

impl RpcHandler for calls::QueryHoldings {
    async fn serve(self, service: &NodeService, _from: NodeId) -> Served<Self> {
        let controller = service.active()?.controller();
        if service.dialer.identity().cluster != Some(self.cluster_id) {
            return Err(CallRejection::Refused(
                "this node belongs to another cluster".to_owned(),
            ));
        }
        let damaged_logs = match service.damaged_logs.get() {
            Some(list) => list().await,
            None => None,
        };
        let held_epoch = service.held_epoch.get().filter(|_| damaged_logs.is_some());
        let status = controller.status();
        let own = controller.quorum().id();
        let mut members = status.voters.iter().chain(&status.observers);
        let synced = members.find(|it| it.id == own).and_then(|it| it.log_end);
        let address = |voter: &quorum::Replica| {
            let address = registered_address(&controller.image(), voter.id.node());
            let (host, port) = address.unwrap_or_default();
            calls::VoterAddress {
                member: voter.id.get().cast_signed(),
                host,
                port,
            }
        };
        let leader_end = controller.quorum().leader_end();
        Ok(calls::Holdings {
            broker_epoch: held_epoch.map_or(-1, |it| it.0),
            damaged_logs: damaged_logs.unwrap_or_default(),
            member: own.get().cast_signed(),
            term: status.term.cast_signed(),
            committed: synced.unwrap_or(0).min(status.high_watermark).cast_signed(),
            leader_end: leader_end.map_or(-1, u64::cast_signed),
            voters: status.voters.iter().map(address).collect(),
        })
    }
}

/// Describes the difference between the `quorum.voters` of two nodes, if there is one.
pub(super) fn voters_mismatch(
    own: &[NodeId],
    node: NodeId,
    theirs: &[i32],
    other: NodeId,
) -> Option<String> {
    let theirs: Vec<NodeId> = theirs.iter().copied().map(NodeId).collect();
    let text = |ids: &[NodeId]| {
        let ids: Vec<String> = ids.iter().map(NodeId::to_string).collect();
        ids.join(", ")
    };
    (own != theirs).then(|| {
        format!(
            "quorum.voters differs: {} on node {node}, {} on node {other}",
            text(own),
            text(&theirs)
        )
    })
}

/// Returns an error message if a broker with the member's node ID is running on another disk. The
/// new disk can replace it once that broker is fenced.
fn duplicate_node_id(image: &Image, member: VoterId) -> Option<String> {
    let node = member.node();
    let existing = image.broker(node).filter(|broker| !broker.is_fenced)?;
    let mut directories = existing.directories.iter();
    if directories.len() == 0 || directories.any(|it| VoterId::new(node, it.0) == member) {
        return None;
    }
    let address = existing.endpoints.first();
    let address = address.map_or_else(String::new, |it| {
        format!(" at {}", host_and_port(&it.host, it.port))
    });
    Some(format!(
        "node.id {node} is taken: a broker with other data runs{address}"
    ))
}
