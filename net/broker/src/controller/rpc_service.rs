//! Dispatches RPCs from other nodes, and from this node when it is the controller.

use std::cell::{Cell, OnceCell};
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use controller::Image;
use peer::Identity;
use runtime::Chunk;
use types::{LeaderEpoch, NodeId, TopicPartition, VoterId};
use wire::Malformed;
use wire::cluster::calls::{
    self, CallRejection, Forward, Forwarded, NodeCall, encode_response, kind_of,
};
use wire::cluster::{VERSION_MAX, decode};

use super::active::ActiveController;
use crate::rpc::{Dialer, Warnings};

/// The future of a [`PeerBackend`] call.
pub(crate) type Done<T> = Pin<Box<dyn Future<Output = Option<T>>>>;

/// Serves the RPCs that need this node's partitions or request handlers.
pub(crate) trait NodeWork {
    /// Executes a client request that another node has forwarded. Returns `None` if there is no
    /// response.
    fn execute(&self, request: Forward) -> Done<Forwarded>;

    /// Reads committed batches for a node whose copy is corrupt. Returns `None` if this node does
    /// not have them.
    fn read_batches(&self, request: calls::ReadBatches) -> Done<calls::FoundBatches>;

    /// Returns the latest leader epoch of a partition that this node knows of.
    fn leader_epoch(&self, partition: TopicPartition) -> Option<LeaderEpoch>;

    /// Reads the timestamps of the records at the given offsets.
    fn read_timestamps(&self, request: calls::ReadTimestamps) -> Done<calls::FoundTimestamps>;
}

/// The RPC service of a node. Runs on shard 0.
pub(crate) struct NodeService {
    dialer: Rc<Dialer>,
    /// Set once the node is a member of the quorum.
    active: OnceCell<Rc<ActiveController>>,
    worker: OnceCell<Box<dyn NodeWork>>,
    /// Whether the node has bootstrapped a cluster and is about to become its first member.
    is_founding: Cell<bool>,
    refusals: Warnings,
}

impl NodeService {
    pub(crate) fn new(dialer: Rc<Dialer>) -> Self {
        Self {
            dialer,
            active: OnceCell::new(),
            worker: OnceCell::new(),
            is_founding: Cell::new(false),
            refusals: Warnings::new("refused another node"),
        }
    }

    /// Records that this node is bootstrapping a cluster, so that no other node does.
    pub(crate) fn found(&self) {
        self.is_founding.set(true);
    }

    /// Starts responding as a member of the quorum. Panics if called twice.
    pub(crate) fn open(&self, active: Rc<ActiveController>) {
        assert!(self.active.set(active).is_ok(), "a node starts once");
    }

    /// Starts serving the RPCs that need partitions or request handlers. Panics if called twice.
    pub(crate) fn work_with(&self, worker: Box<dyn NodeWork>) {
        assert!(self.worker.set(worker).is_ok(), "a node starts once");
    }

    pub(crate) fn active(&self) -> Result<&Rc<ActiveController>, CallRejection> {
        self.active.get().ok_or(CallRejection::NotController)
    }

    pub(crate) fn worker(&self) -> Result<&dyn NodeWork, CallRejection> {
        let worker = self.worker.get().ok_or(CallRejection::NotController)?;
        Ok(worker.as_ref())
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

    async fn answer(
        &self,
        node: NodeId,
        version: i16,
        request: &Bytes,
    ) -> Result<Bytes, Malformed> {
        let (kind, body) = kind_of(request)?;
        match kind {
            calls::Introduction::KIND => {
                self.served::<calls::Introduction>(node, version, &body)
                    .await
            }
            calls::RegisterBroker::KIND => {
                self.served::<calls::RegisterBroker>(node, version, &body)
                    .await
            }
            calls::Heartbeat::KIND => self.served::<calls::Heartbeat>(node, version, &body).await,
            calls::AlterPartitions::KIND => {
                self.served::<calls::AlterPartitions>(node, version, &body)
                    .await
            }
            calls::TakeOffline::KIND => {
                self.served::<calls::TakeOffline>(node, version, &body)
                    .await
            }
            calls::AllocateProducerIds::KIND => {
                self.served::<calls::AllocateProducerIds>(node, version, &body)
                    .await
            }
            Forward::KIND => self.served::<Forward>(node, version, &body).await,
            calls::ReadBatches::KIND => {
                self.served::<calls::ReadBatches>(node, version, &body)
                    .await
            }
            calls::ReadTimestamps::KIND => {
                self.served::<calls::ReadTimestamps>(node, version, &body)
                    .await
            }
            calls::QueryLeader::KIND => {
                self.served::<calls::QueryLeader>(node, version, &body)
                    .await
            }
            calls::ReportLogEnds::KIND => {
                self.served::<calls::ReportLogEnds>(node, version, &body)
                    .await
            }
            calls::Resign::KIND => self.served::<calls::Resign>(node, version, &body).await,
            calls::ForwardToLeader::KIND => {
                self.served::<calls::ForwardToLeader>(node, version, &body)
                    .await
            }
            calls::NodeStatus::KIND => self.served::<calls::NodeStatus>(node, version, &body).await,
            _ => Ok(written::<calls::Applied>(
                &Err(CallRejection::Refused(
                    "this node is too old for that".to_owned(),
                )),
                version,
            )),
        }
    }

    async fn served<C: RpcHandler>(
        &self,
        node: NodeId,
        version: i16,
        body: &Bytes,
    ) -> Result<Bytes, Malformed> {
        let (call, _) = decode::<C>(body, version)?;
        Ok(written(&call.serve(self, node).await, version))
    }
}

fn written<M: wire::schema::Structure>(response: &Result<M, CallRejection>, version: i16) -> Bytes {
    let written = encode_response(response, version);
    written.unwrap_or_else(|error| {
        let refused: Result<calls::Applied, _> = Err(CallRejection::Refused(error.to_string()));
        encode_response(&refused, VERSION_MAX).expect("a short text can always be written")
    })
}

impl peer::Service for NodeService {
    async fn call(&self, from: &Identity, version: i16, request: Bytes) -> Vec<Chunk> {
        let answered = self.answer(from.node, version, &request).await;
        let answer = answered.unwrap_or_else(|malformed| {
            let refused: Result<calls::Applied, _> =
                Err(CallRejection::Refused(malformed.to_string()));
            written(&refused, version)
        });
        vec![Chunk::Memory(answer)]
    }
}

/// An RPC request that this node can serve.
pub(super) trait RpcHandler: NodeCall {
    fn serve(
        self,
        service: &NodeService,
        from: NodeId,
    ) -> impl Future<Output = Result<Self::Response, CallRejection>>;
}

impl RpcHandler for calls::Introduction {
    async fn serve(
        self,
        service: &NodeService,
        from: NodeId,
    ) -> Result<calls::Welcome, CallRejection> {
        let member = VoterId::from_number(self.member.cast_unsigned());
        let member =
            member.ok_or_else(|| CallRejection::Refused("not a member's number".to_owned()))?;
        // This differs from the sender if a voter has relayed the introduction.
        let node = member.node();
        let voters = service.dialer.settings().voter_ids();
        let difference = voters_differ(&voters, service.dialer.identity().node, &self.voters, node);
        if let Some(difference) = &difference {
            service.refusals.tell(&node, difference.clone());
        }
        let voters = voters.into_iter().map(|node| node.0).collect();
        let Some(active) = service.active.get() else {
            if let Some(difference) = difference {
                // Nodes that disagree on the voters could bootstrap two separate clusters.
                return Err(CallRejection::Refused(difference));
            }
            service.dialer.introduce(node, self.host, self.port);
            if service.is_founding.get() {
                // The sender retries, and then finds a cluster to join.
                return Err(CallRejection::NotController);
            }
            return Ok(calls::Welcome {
                is_blank: true,
                voters,
                ..calls::Welcome::default()
            });
        };
        if let Some(present) = another_with_its_id(&active.controller().image(), member) {
            service.refusals.tell(&node, present.clone());
            return Err(CallRejection::Refused(present));
        }
        service.dialer.introduce(node, self.host.clone(), self.port);
        active.relay(from, member, self);
        Ok(calls::Welcome {
            is_blank: false,
            is_known: active.take_in(member),
            cluster_id: service.dialer.identity().cluster.unwrap_or_default(),
            voters,
        })
    }
}

/// Describes the difference between the `quorum.voters` of two nodes, if there is one.
pub(super) fn voters_differ(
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
fn another_with_its_id(image: &Image, member: VoterId) -> Option<String> {
    let node = member.node();
    let present = image.broker(node).filter(|broker| !broker.is_fenced)?;
    let mut directories = present.directories.iter();
    if directories.len() == 0 || directories.any(|it| VoterId::new(node, it.0) == member) {
        return None;
    }
    let place = present.endpoints.first();
    let place = place.map_or_else(String::new, |it| format!(" at {}:{}", it.host, it.port));
    Some(format!(
        "node.id {node} is taken: a broker with other data runs{place}"
    ))
}
