//! The state that one core owns: its partitions, its copy of the metadata and its end of the mesh.
//!
//! Invariants:
//! 1. A shard has exactly the partitions that its router assigns to it. They are reconciled after
//!    every change of the image, and nothing else adds or removes one. New partitions are created
//!    over several turns, but a lookup creates its partition at once.
//! 2. A shard serves only once the whole node is ready: every log of every shard is open, the
//!    broker is registered, and the controller is running.

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::{NodeConfig, TopicConfig, is_internal};
use controller::Image;
use controller::image::Topic;
use object_store::Store;
use peer::Identity;
use runtime::{BlockingWork, Queue, Semaphore, TaskGroup, Walk, Watch};
use storage::LogId;
use types::{ByteCount, Incarnation, NodeId, PartitionIndex, ShardId, TopicId, TopicPartition};
use wire::cluster::calls::NodeFault;

use super::audit_limits::AuditLimits;
use super::event_log::{EventLog, log_event};
use super::faults::FaultLog;
use super::health::{Cause, NodeHealth, hung_shard_reason};
use super::loggers::Loggers;
use super::messages::{ShardMesh, ShardRequest, ShardResponse};
use super::parked::ParkedFetches;
use super::placement::PlacedTopics;
use super::rejection_counts::RejectionCounts;
use super::router::{Router, shard_for};
use super::stores::{Directories, Stores};
use crate::causes::with_causes;
use crate::metrics::ShardReport;
use crate::partition::{Partition, Refusals, Role};
use crate::remote::{ClaimStatus, Remote};
use crate::rpc::{ClusterSettings, Dialer};

/// The time that a stopping node waits for appended records to be committed.
const COMMIT_WAIT: Duration = Duration::from_millis(200);

/// The parameters with which a shard opens its logs.
#[derive(Clone, Debug)]
pub(crate) struct OpenParams {
    /// The node's tiered logs that a move has dropped, and whose objects are not checked yet.
    pub(crate) dropped: Vec<LogId>,
    pub(crate) directories: Directories,
    pub(crate) image: Image,
    pub(crate) placed: PlacedTopics,
    pub(crate) cluster_id: String,
    /// The ID of the first data directory.
    pub(crate) directory_id: [u8; 16],
    /// The settings and identity for connecting to other nodes, or `None` on a standalone node.
    pub(crate) cluster: Option<(Arc<ClusterSettings>, Identity)>,
}

type CreateEarly = Box<dyn Fn(TopicPartition)>;

/// One core's share of the node.
pub struct Shard {
    pub(crate) mesh: ShardMesh,
    pub router: Router,
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) audit: Rc<AuditLimits>,
    /// Set when the shard starts.
    pub(crate) loggers: OnceCell<Arc<Loggers>>,
    pub(crate) events: Rc<EventLog>,
    pub(crate) rejections: RejectionCounts,
    /// The active controller's node, if known.
    pub(crate) controller_node: Cell<Option<NodeId>>,
    /// The faults of the whole node. Used only on shard 0.
    pub(crate) faults: FaultLog,
    /// Tasks that serve other shards.
    pub(crate) tasks: TaskGroup,
    pub(crate) blocking_work: BlockingWork,
    /// Limits the memory of large Metadata responses that are being built to that of one.
    pub(crate) metadata_slot: Semaphore,
    /// Lets the deletions of logs begin one after another.
    deletion_slot: Semaphore,
    /// The logs with a read that its request has abandoned and that has not completed yet, and
    /// whether that read counts as hung.
    pub(super) abandoned_reads: Rc<RefCell<BTreeMap<Incarnation, bool>>>,
    pub(crate) refusals: Refusals,
    pub parked: ParkedFetches,
    pub(crate) remote: Rc<Remote>,
    image: Rc<RefCell<Image>>,
    cluster_id: OnceCell<String>,
    directory_id: Cell<Option<[u8; 16]>>,
    /// Unset on a standalone node.
    dialer: OnceCell<Rc<Dialer>>,
    topic_configs: RefCell<BTreeMap<TopicId, Rc<TopicConfig>>>,
    pub(crate) table: PartitionTable,
    /// Creates a partition that the table still lacks. It is set only while there may be some.
    pub(crate) create_early: RefCell<Option<CreateEarly>>,
    /// The offline partitions of the whole node, as announced by their shards.
    offline_partitions: RefCell<BTreeSet<TopicPartition>>,
    stores: OnceCell<Stores>,
    /// Every shard has that of shard 0 once it is ready.
    health: RefCell<Arc<NodeHealth>>,
    ready: Watch<bool>,
    /// Whether other nodes are about to take over the partitions.
    is_handing_over: Cell<bool>,
    is_stopping: Watch<bool>,
    /// Set after every change of the metadata.
    metadata_changed: Watch<()>,
}

impl Shard {
    /// Creates a shard without partitions.
    pub fn new(mesh: ShardMesh, config: Arc<NodeConfig>) -> Self {
        let router = Router::new(mesh.id(), mesh.shards());
        let image = Rc::new(RefCell::new(Image::empty()));
        Self {
            router,
            audit: Rc::default(),
            loggers: OnceCell::new(),
            events: Rc::new(EventLog::new()),
            rejections: RejectionCounts::default(),
            faults: FaultLog::default(),
            tasks: TaskGroup::new(),
            blocking_work: BlockingWork::new(),
            metadata_slot: Semaphore::new(1),
            deletion_slot: Semaphore::new(1),
            abandoned_reads: Rc::default(),
            refusals: Refusals::default(),
            parked: ParkedFetches::default(),
            controller_node: Cell::new(None),
            remote: Rc::new(Remote::new(&config, &image, mesh.shards())),
            image,
            cluster_id: OnceCell::new(),
            directory_id: Cell::new(None),
            dialer: OnceCell::new(),
            topic_configs: RefCell::new(BTreeMap::new()),
            table: PartitionTable::default(),
            create_early: RefCell::default(),
            offline_partitions: RefCell::default(),
            stores: OnceCell::new(),
            health: RefCell::new(Arc::new(NodeHealth::new(
                mesh.shards(),
                config.data_dirs.len(),
            ))),
            ready: Watch::new(false),
            is_handing_over: Cell::new(false),
            is_stopping: Watch::new(false),
            metadata_changed: Watch::new(()),
            mesh,
            config,
        }
    }

    /// Replaces the configured object store, for the simulator. Call it before the shard runs.
    pub fn use_object_store(&self, store: Store) {
        self.remote.set_store(store);
    }

    /// Returns the memory that uploads and downloads hold.
    pub fn remote_memory(&self) -> ByteCount {
        self.remote.memory()
    }

    pub(crate) fn id(&self) -> ShardId {
        self.mesh.id()
    }

    pub(crate) fn node(&self) -> NodeId {
        self.config.node_id
    }

    /// Returns this shard's copy of the metadata. Do not hold it across an `await`.
    pub fn image(&self) -> Ref<'_, Image> {
        self.image.borrow()
    }

    /// Returns a handle to the metadata that reflects later changes.
    pub(crate) fn shared_image(&self) -> Rc<RefCell<Image>> {
        Rc::clone(&self.image)
    }

    /// Returns the stores, once they are open.
    pub(crate) fn stores(&self) -> Option<&Stores> {
        self.stores.get()
    }

    pub(crate) fn cluster_id(&self) -> &str {
        self.cluster_id.get().map_or("", String::as_str)
    }

    /// Returns the random ID of the first data directory, once the shard has begun to open.
    pub(crate) fn directory_id(&self) -> Option<[u8; 16]> {
        self.directory_id.get()
    }

    /// Finds a partition that this shard owns.
    pub fn partition(&self, partition: TopicPartition) -> Option<Rc<Partition>> {
        self.table.get(partition).or_else(|| {
            self.create_early.borrow().as_ref()?(partition);
            self.table.get(partition)
        })
    }

    /// For a partition that this shard does not have, returns whether it exists on other nodes. If
    /// not, its topic was deleted.
    pub(crate) fn is_on_other_nodes(&self, partition: TopicPartition) -> bool {
        self.is_clustered() && self.image().partition(partition).is_some()
    }

    /// Returns the effective configuration of a topic, once this shard is ready.
    pub(crate) fn topic_config(&self, topic: TopicId) -> Option<Rc<TopicConfig>> {
        self.topic_configs.borrow().get(&topic).map(Rc::clone)
    }

    /// Returns the name of a topic, or an empty string if it was deleted.
    pub fn topic_name(&self, topic: TopicId) -> String {
        let image = self.image();
        let entry = image.topic(topic);
        entry.map_or_else(String::new, |entry| entry.name.as_str().to_owned())
    }

    /// Returns every partition that this shard has created. A task that repeats this uses
    /// `walk` instead.
    pub fn partitions(&self) -> Vec<Rc<Partition>> {
        self.table.all()
    }

    /// Like [`Self::partitions`], but yields in between.
    pub(crate) fn walk(&self) -> Walk<'_, TopicPartition, Rc<Partition>> {
        Walk::new(&self.table.partitions)
    }

    /// Returns whether a partition on any shard of this node is offline.
    pub(crate) fn is_partition_offline(&self, partition: TopicPartition) -> bool {
        self.offline_partitions.borrow().contains(&partition)
    }

    /// Returns whether this node refuses to lead a partition although the metadata says so.
    pub(crate) fn refuses(&self, partition: TopicPartition) -> bool {
        self.health()
            .refuses(self.router.owner(partition), partition)
    }

    /// Marks partitions of this node as offline until the next restart.
    pub(crate) fn mark_offline(&self, partitions: &[TopicPartition]) {
        self.offline_partitions.borrow_mut().extend(partitions);
    }

    /// Returns the health of the node. Do not hold it across an `await`.
    pub(crate) fn health(&self) -> Ref<'_, Arc<NodeHealth>> {
        self.health.borrow()
    }

    pub(crate) fn share_health(&self, health: Arc<NodeHealth>) {
        self.health.replace(health);
    }

    /// Returns the most serious fault of each node that has one, as far as this node knows.
    pub fn node_faults(&self) -> Vec<NodeFault> {
        let mut faults = self.health().faults();
        if let Some(shard) = self.health().hung_shard() {
            faults.retain(|it| it.node_id != self.node().0);
            faults.push(Cause::HungShard.of(self.node(), hung_shard_reason(shard)));
        }
        let has_fault = faults.iter().any(|it| it.node_id == self.node().0);
        if !has_fault && let Some(reason) = self.claim_fault() {
            faults.push(Cause::MissingClaim.of(self.node(), reason));
        }
        for (node, broker) in self.image().brokers() {
            let is_known = node == self.node() || faults.iter().any(|it| it.node_id == node.0);
            if broker.is_fenced && !is_known {
                let reason = "it is stopped, paused or cut off from the controller";
                faults.push(Cause::NoHeartbeat.of(node, reason));
            }
        }
        faults.sort_by_key(|it| it.node_id);
        faults
    }

    /// Describes why this node lacks the claim. As the controller, it would then not renew it.
    fn claim_fault(&self) -> Option<&'static str> {
        const DISABLED: &str = "the cluster has tiered topics, but tiered storage is disabled on this node: \
            set remote.log.storage.system.enable and remote.storage.url as on the other nodes";
        const MISSING: &str = "the object store lacks this cluster's claim, so this node tiers nothing: \
            check remote.storage.url, or run `riverrun recover-quorum` if the cluster was started from backups";
        const STALE: &str = "the controller has not renewed the claim since this node started, so this node \
            uploads nothing: run `riverrun doctor` on the active controller and on this node";
        const UNREACHABLE: &str = "the requests to the object store have failed since this node started, so \
            this node tiers nothing: run `riverrun doctor` on it";
        if self.config.remote.is_enabled {
            match self.remote.claim.get() {
                ClaimStatus::Missing => Some(MISSING),
                ClaimStatus::Stale => Some(STALE),
                ClaimStatus::Unreachable => self.image().has_tiers().then_some(UNREACHABLE),
                ClaimStatus::Unknown | ClaimStatus::Inherited | ClaimStatus::Found => None,
            }
        } else {
            self.image().has_tiers().then_some(DISABLED)
        }
    }

    /// Waits until partitions can be served.
    pub(crate) async fn ready(&self) {
        if !self.ready.get() {
            self.ready.wait_until(|&ready| ready).await;
        }
    }

    /// Returns whether partitions can be served.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.get()
    }

    /// Collects the metrics of every shard. Shards that have stopped are omitted.
    pub(crate) async fn reports(&self) -> Vec<ShardReport> {
        let mut replies = Vec::new();
        for peer in self.router.all() {
            replies.push(self.mesh.call(peer, ShardRequest::Report).await);
        }
        let mut reports = Vec::with_capacity(replies.len());
        for reply in replies {
            if let Ok(ShardResponse::Report(report)) = reply.await {
                reports.push(*report);
            }
        }
        reports
    }

    /// Opens this shard's logs, and returns the image that the caller must apply next.
    pub(crate) async fn open(&self, params: OpenParams) -> Result<Image, storage::Error> {
        let OpenParams {
            dropped,
            directories,
            image,
            placed,
            cluster_id,
            directory_id,
            cluster,
        } = params;
        self.router.update(&placed);
        self.directory_id.set(Some(directory_id));
        self.remote.open(&cluster_id);
        if let Some((settings, identity)) = cluster {
            let dialer = Dialer::new(settings, identity, Rc::clone(&self.image));
            assert!(
                self.dialer.set(Rc::new(dialer)).is_ok(),
                "a shard opens once"
            );
        }
        let mut logs = Vec::new();
        let mut configs = TopicConfigs::new(&self.config, &image);
        for topic in image.topics() {
            let config = configs.of(topic);
            for (partition, incarnation) in self.owned(topic) {
                let id = LogId {
                    partition,
                    incarnation,
                };
                logs.push((id, config.log()));
            }
        }
        for id in dropped {
            if shard_for(id.incarnation.0, self.router.shards()) == self.id()
                && let Some(topic) = image.topic(id.partition.topic)
            {
                logs.push((id, configs.of(topic).log()));
            }
        }
        let mut options = self.config.store_options();
        options.shards = self.mesh.shards();
        let work = &self.blocking_work;
        let stores = Stores::open(self.id(), options, &directories, logs, work).await?;
        let opened = self.stores.set(stores);
        assert!(opened.is_ok(), "a shard opens once");
        let known = self.cluster_id.set(cluster_id);
        assert!(known.is_ok(), "a shard opens once");
        Ok(image)
    }

    /// Starts serving (invariant 2). Panics if the logs are not open yet.
    pub(crate) fn set_ready(&self) {
        assert!(self.stores.get().is_some(), "logs are opened, then served");
        self.ready.set(true);
    }

    /// Returns whether this node is part of a multi-node cluster.
    pub(crate) fn is_clustered(&self) -> bool {
        self.dialer.get().is_some()
    }

    /// Returns the dialer for other nodes, or `None` on a standalone node.
    pub(crate) fn dialer(&self) -> Option<&Rc<Dialer>> {
        self.dialer.get()
    }

    /// Waits for the next change of the metadata after this call.
    pub(crate) fn metadata_changed(&self) -> impl Future<Output = ()> {
        self.metadata_changed.changed()
    }

    /// Returns whether other nodes are about to take over this shard's partitions.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.is_handing_over.get()
    }

    /// Starts the handover of partitions. From now on, code that checks [`Self::is_handing_over`]
    /// accepts no more batches.
    ///
    /// Waits up to [`COMMIT_WAIT`] for accepted batches to be committed. Records that only this
    /// node has would be lost when leadership moves, and producers would have to resend them.
    pub(crate) async fn hand_over(&self) {
        self.is_handing_over.set(true);
        let committed = async {
            for partition in self.partitions() {
                if partition.is_replicated() && partition.role() != Role::Follower {
                    let log = partition.log();
                    // An offline partition has nothing to hand over.
                    let _offline = log.committed_to(log.positions().end).await;
                }
            }
        };
        if runtime::timeout(COMMIT_WAIT, committed).await.is_err() {
            tracing::warn!(
                "some records are not replicated yet: their producers will have to resend them"
            );
        }
    }

    /// Returns the partitions of a topic that this shard owns, with the incarnations of their logs.
    pub(crate) fn owned(
        &self,
        topic: &Topic,
    ) -> impl Iterator<Item = (TopicPartition, Incarnation)> {
        let (router, own, id, node) = (&self.router, self.id(), topic.id, self.node());
        topic
            .partitions
            .iter()
            .zip(0..)
            .filter_map(move |(entry, index)| {
                let partition = PartitionIndex::new(index).expect("counted from zero");
                let partition = TopicPartition {
                    topic: id,
                    partition,
                };
                let incarnation = entry.replica(node)?.incarnation;
                (router.owner(partition) == own).then_some((partition, incarnation))
            })
    }

    /// Signals that the node is stopping, so that requests on this shard respond without further
    /// waiting.
    pub(crate) fn stop(&self) {
        self.is_stopping.set(true);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    /// Waits until [`Self::stop`] has been called.
    pub(crate) async fn stopping(&self) {
        self.is_stopping
            .wait_until(|&is_stopping| is_stopping)
            .await;
    }

    /// Records the active controller after a metadata change, and wakes the callers of
    /// [`Self::metadata_changed`].
    pub(crate) fn on_metadata_applied(&self, controller: Option<NodeId>) {
        self.controller_node.set(controller);
        self.metadata_changed.set(());
    }

    /// Sets the configuration of a topic, or removes that of a deleted topic.
    pub(crate) fn set_topic_config(&self, topic: TopicId, config: Option<Rc<TopicConfig>>) {
        let mut configs = self.topic_configs.borrow_mut();
        match config {
            Some(config) => configs.insert(topic, config),
            None => configs.remove(&topic),
        };
    }

    /// Forgets the offline partitions of deleted topics.
    pub(crate) fn forget_offline(&self, deleted: &BTreeSet<TopicId>) {
        let mut offline = self.offline_partitions.borrow_mut();
        offline.retain(|it| !deleted.contains(&it.topic));
    }

    /// Deletes the files of a log in the background.
    pub(crate) fn delete_log(&self, stores: &Stores, id: LogId) {
        let topic = self.topic_name(id.partition.topic);
        log_event!(info, self.events.deletions, None, id.partition, "deleted a replica", {
            topic = (!topic.is_empty()).then_some(topic.as_str()),
            topic_id = %id.partition.topic,
            partition = %id.partition.partition,
            reason = if topic.is_empty() { "its topic was deleted" } else { "it was reassigned" }
        });
        let stores = stores.clone();
        let slot = self.deletion_slot.acquire(1);
        self.tasks.spawn(Queue::Background, async move {
            // All logs of a deleted topic get here in the same turn. Only one yields at a time, or
            // a connection that yields would wait in line behind all of them.
            let permit = slot.await;
            runtime::yield_if_due().await;
            drop(permit);
            if let Err(error) = stores.remove_log(id.incarnation).await {
                let reason = with_causes(&error);
                tracing::warn!(log = %id, reason, "the files of a deleted log could not be deleted");
            }
        });
    }
}

/// Computes the effective configurations of the topics in one image. Topics without overrides share
/// one value.
pub(crate) struct TopicConfigs<'a> {
    node: &'a NodeConfig,
    image: &'a Image,
    default_config: Option<Rc<TopicConfig>>,
}

impl<'a> TopicConfigs<'a> {
    pub(crate) fn new(node: &'a NodeConfig, image: &'a Image) -> Self {
        let default_config = None;
        Self {
            node,
            image,
            default_config,
        }
    }

    pub(crate) fn of(&mut self, topic: &Topic) -> Rc<TopicConfig> {
        let effective = || Rc::new(TopicConfig::effective(self.node, self.image, topic));
        if topic.configs.is_empty() && !is_internal(topic.name.as_str()) {
            Rc::clone(self.default_config.get_or_insert_with(effective))
        } else {
            effective()
        }
    }
}

/// Partitions by ID. Tests count the visits to detect work that scales with the number of
/// partitions.
#[derive(Default)]
pub(crate) struct PartitionTable {
    partitions: RefCell<BTreeMap<TopicPartition, Rc<Partition>>>,
    /// The same, for the lookups of each batch. It is never iterated, so its order does not matter.
    index: RefCell<hashbrown::HashMap<TopicPartition, Rc<Partition>>>,
    #[cfg(test)]
    pub(crate) visits: Cell<usize>,
}

impl PartitionTable {
    pub(crate) fn get(&self, id: TopicPartition) -> Option<Rc<Partition>> {
        #[cfg(test)]
        self.visits.update(|visits| visits + 1);
        self.index.borrow().get(&id).map(Rc::clone)
    }

    pub(crate) fn all(&self) -> Vec<Rc<Partition>> {
        let partitions = self.partitions.borrow();
        #[cfg(test)]
        self.visits.update(|visits| visits + partitions.len());
        partitions.values().map(Rc::clone).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.partitions.borrow().len()
    }

    pub(crate) fn of_topic(&self, topic: TopicId) -> Vec<TopicPartition> {
        let partition = PartitionIndex::ZERO;
        let partitions = self.partitions.borrow();
        let from = partitions.range(TopicPartition { topic, partition }..);
        let ids = from
            .map(|(_, it)| it.id())
            .take_while(|id| id.topic == topic);
        let ids: Vec<TopicPartition> = ids.collect();
        #[cfg(test)]
        self.visits.update(|visits| visits + ids.len());
        ids
    }

    pub(crate) fn insert(&self, partition: Rc<Partition>) {
        let id = partition.id();
        self.index.borrow_mut().insert(id, Rc::clone(&partition));
        self.partitions.borrow_mut().insert(id, partition);
    }

    pub(crate) fn remove(&self, id: TopicPartition) -> Option<Rc<Partition>> {
        self.index.borrow_mut().remove(&id);
        self.partitions.borrow_mut().remove(&id)
    }
}
