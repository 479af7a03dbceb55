//! Drives the controller on shard 0. It makes one decision at a time, and each takes effect only
//! once it is committed.
//!
//! ```text
//! request ─► decide ─► propose ─► committed ─► apply here ─► apply on every shard ─► reply
//! ```
//!
//! Invariants:
//! 1. Only committed records are applied, and a reply is sent only after every shard has applied
//!    them.
//! 2. Every shard applies the same records in the same order.

use std::cell::{Cell, Ref};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use controller::{Image, Record, Reply, Request};
use quorum::{Change, ProposeError, Status};
use runtime::{Queue, Semaphore, TaskGroup, Watch};
use storage::join_records;
use types::{NodeId, ShardId, TopicId};

use super::error::ControlError;
use super::quorum::{ExitReason, QuorumDriver};
use super::state::Metadata;
use crate::mutants::{Mutant, is_on};
use crate::shard::{MetadataChange, Placement, ShardMesh, ShardRequest};

/// The controller timeout for requests that have no deadline of their own.
pub(crate) const CONTROLLER_WAIT: Duration = Duration::from_secs(10);

/// The controller of this node.
pub struct ControllerDriver {
    quorum: Rc<QuorumDriver<Metadata>>,
    mesh: ShardMesh,
    /// Serializes decisions.
    decision_lock: Semaphore,
    /// The index of the last entry that every shard has applied, or `None` once a shard has
    /// stopped.
    applied: Watch<Option<u64>>,
    /// The number of records that every shard has applied.
    applied_revision: Watch<u64>,
    /// The latest term in which this node has committed a skip of producer IDs.
    ids_skipped_in: Cell<Option<u64>>,
    /// Whether the metadata was read from copied files, and the broker has not registered yet.
    is_copy: Cell<bool>,
}

impl ControllerDriver {
    pub(crate) fn new(quorum: Rc<QuorumDriver<Metadata>>, mesh: ShardMesh) -> Self {
        Self {
            quorum,
            mesh,
            decision_lock: Semaphore::new(1),
            applied: Watch::new(Some(0)),
            applied_revision: Watch::new(0),
            ids_skipped_in: Cell::new(None),
            is_copy: Cell::new(false),
        }
    }

    pub(crate) fn set_copy(&self, is_copy: bool) {
        self.is_copy.set(is_copy);
    }

    pub(crate) fn quorum(&self) -> &Rc<QuorumDriver<Metadata>> {
        &self.quorum
    }

    /// Returns a copy of the image, from which all shards open their logs.
    pub(crate) fn opening_image(&self) -> Image {
        let image = self.quorum.state().opening_image();
        self.applied_revision.set(image.revision());
        image
    }

    /// Returns the committed metadata, which shards may not have applied yet. Do not hold it across
    /// an `await`.
    pub fn image(&self) -> Ref<'_, Image> {
        self.quorum.state().image()
    }

    /// Returns the number of records that every shard has applied.
    pub(crate) fn applied_revision(&self) -> u64 {
        self.applied_revision.get()
    }

    /// Waits until every shard has applied `revision` records.
    pub(super) async fn wait_for_revision(&self, revision: u64) {
        let is_applied = |&applied: &u64| applied >= revision;
        self.applied_revision.wait_until(is_applied).await;
    }

    /// Returns the active controller's node, if known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.quorum.leader()
    }

    /// Waits until a node other than `former` is known to be the active controller.
    pub(super) async fn replaced(&self, former: NodeId) {
        let is_another = |leader: &Option<NodeId>| leader.is_some_and(|it| it != former);
        self.quorum.state().leader().wait_until(is_another).await;
    }

    /// Returns whether this node is the active controller.
    pub fn leads(&self) -> bool {
        self.quorum.leads().get()
    }

    /// Waits until the local metadata contains everything that was committed before this node
    /// started.
    pub(crate) async fn catch_up(&self) -> Result<(), ControlError> {
        Ok(self.quorum.catch_up().await?)
    }

    pub(super) async fn wait_to_lead(&self) {
        self.quorum.leads().wait_until(|&leads| leads).await;
    }

    /// Waits until this node has lost contact with the quorum's leader.
    pub(crate) async fn contact_lost(&self) {
        self.quorum.contact_lost().await;
    }

    pub(super) fn change_members(&self, changes: &[Change]) -> Result<(), ProposeError> {
        self.quorum.change(changes)
    }

    pub fn status(&self) -> Status {
        self.quorum.status()
    }

    /// Starts sending every shard the changes committed after [`ControllerDriver::opening_image`].
    /// `placement` must have followed that image.
    pub(crate) fn start(self: &Rc<Self>, tasks: &TaskGroup, mut placement: Placement) {
        let driver = Rc::clone(self);
        tasks.spawn(Queue::Latency, async move {
            loop {
                let mut changes = driver.quorum.state().take_changes().await;
                changes.placed = match &changes.image {
                    Some(image) => placement.restore(image),
                    None => placement.apply(&driver.image(), &changes.records),
                };
                let (index, revision) = (changes.index, changes.revision);
                let is_applied = driver.apply_on_all_shards(Arc::new(changes)).await;
                driver.applied.set(is_applied.then_some(index));
                driver.applied_revision.set(revision);
                if !is_applied {
                    return;
                }
            }
        });
    }

    /// Applies a change on every shard. Returns `false` if a shard has stopped.
    async fn apply_on_all_shards(&self, changes: Arc<MetadataChange>) -> bool {
        let mut replies = Vec::with_capacity(usize::from(self.mesh.shards()));
        for shard in 0..self.mesh.shards() {
            let request = ShardRequest::Apply(Arc::clone(&changes));
            replies.push(self.mesh.call(ShardId(shard), request).await);
        }
        let mut is_applied = true;
        for reply in replies {
            is_applied &= reply.await.is_ok();
        }
        is_applied
    }

    pub(crate) async fn execute(&self, request: &Request) -> Result<Reply, ControlError> {
        Ok(self.commit(request).await?.0)
    }

    /// Like [`Self::execute`], and also returns whether the request has changed the metadata.
    pub(super) async fn commit(&self, request: &Request) -> Result<(Reply, bool), ControlError> {
        let _permit = self.decision_lock.acquire(1).await;
        let (data, reply) = loop {
            self.quorum.await_last_proposal().await?;
            let revision = self.quorum.state().revision();
            let (term, skips_counters) = (self.quorum.term(), self.must_skip_counters());
            let skip = self.skip_before(request);
            let decision = (self.quorum.state()).decide(skip.as_ref().unwrap_or(request))?;
            if decision.records.is_empty() && skip.is_none() {
                return Ok((decision.reply, false));
            }
            let data = join_records(decision.records.iter().map(Record::encode));
            self.quorum.preallocate(&data).await?;
            // Another leader may have committed changes in the meantime.
            if self.quorum.state().revision() != revision
                || (self.quorum.term(), self.must_skip_counters()) != (term, skips_counters)
            {
                continue;
            }
            if skip.is_none() {
                break (data, decision.reply);
            }
            self.quorum.propose(data).await?;
            if skips_counters {
                tracing::info!(
                    "this controller cannot rule out a restore of the metadata, so it has skipped the epochs and IDs that may have been issued since"
                );
            } else {
                self.ids_skipped_in.set(Some(term));
            }
        };
        let index = self.quorum.propose(data).await?;
        let is_applied = |applied: &Option<u64>| applied.is_none_or(|applied| applied >= index);
        let applied = self.applied.wait_until(is_applied).await;
        applied.map(|_| (reply, true)).ok_or(ControlError::Stopping) // invariant 1
    }

    /// Returns the skip that must be committed before a request, in case the metadata has been
    /// rolled back.
    fn skip_before(&self, request: &Request) -> Option<Request> {
        if self.must_skip_counters() {
            return Some(if self.is_copy.get() {
                Request::SkipAfterRestore
            } else {
                Request::SkipCounters
            });
        }
        let &Request::AllocateProducerIds(node) = request else {
            return None;
        };
        let is_due = self.ids_skipped_in.get() != Some(self.quorum.term());
        (is_due && !is_on(Mutant::ProducerIdsNotSkipped)).then(|| Request::SkipProducerIds {
            node,
            random: u64::from_le_bytes(runtime::random_bytes()),
        })
    }

    fn must_skip_counters(&self) -> bool {
        self.quorum.is_unverified() && self.image().level() > 0
    }

    /// Handles a node of another cluster that has this cluster's secret and connects to this node.
    /// If no other broker has joined this cluster, it was bootstrapped by voters that have lost their
    /// data. A node with topics may also be a cluster of its own that the other node dials by
    /// mistake, so it stops only if the other's metadata has a member with its ID and address.
    pub(super) fn on_foreign_node(&self, own: NodeId, other: NodeId, expects_member: bool) {
        let is_accidental = {
            let image = self.image();
            let mut others = image.brokers().filter(|&(node, _)| node != own);
            self.leads()
                && (expects_member || image.topic_count() == 0)
                && others.all(|(_, it)| it.is_dedicated_controller())
        };
        if is_accidental && self.status().voters.iter().any(|it| it.id.node() == own) {
            self.quorum.exit(ExitReason::ClusterExists { other });
        }
    }
}

/// Generates a random topic ID.
pub(crate) fn fresh_topic_id() -> TopicId {
    loop {
        if let Some(id) = TopicId::from_random(runtime::random_bytes()) {
            return id;
        }
    }
}
