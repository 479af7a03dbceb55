//! What one core owns: its partitions, its copy of the metadata, its end of the mesh.
//!
//! Invariants:
//! 1. The partitions are those that the image gives to this shard: after every change of the image
//!    they are made to agree with it, and nothing else adds or removes one.
//! 2. A shard serves only when the whole node can (`ready`): every log of every shard is open, the
//!    broker is registered, and the controller runs.

mod table;
#[cfg(test)]
#[cfg(feature = "sim")]
mod tests;

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use controller::image::{self, Topic};
use controller::{Image, Record};
use coordinator::TopicDeleted;
use runtime::{LongWork, Mesh, Queue, Semaphore, TaskGroup, Watch};
use storage::LogId;
use types::{Incarnation, NodeId, PartitionIndex, ShardId, TopicId, TopicPartition};

use crate::causes::with_causes;
use crate::cluster::{Broker, Dialer};
use crate::config::{NodeConfig, OFFSETS_TOPIC, Pool, TopicConfig};
use crate::drivers::controller::ControllerDriver;
use crate::drivers::coordinator::Coordinators;
use crate::drivers::metadata::MetadataChange;
use crate::drivers::producer_ids::ProducerIds;
use crate::drivers::replication::Replicas;
use crate::handlers::fetch::Sessions;
use crate::metrics::ShardReport;
use crate::partition::{Partition, Role};
use crate::quotas::Usage;
use crate::shard::faults::FaultLog;
use crate::shard::touched::{TopicConfigs, Touched};
use crate::shard::{Opening, Router, ShardRequest, ShardResponse, Stores, Waits};
use table::PartitionTable;

/// How long a node that is about to stop waits for records to be committed.
const COMMIT_WAIT: Duration = Duration::from_millis(200);

/// How many logs a shard deletes at a time.
const REMOVALS_MAX: u64 = 16;

/// One core's share of the node.
pub struct Shard {
    /// This shard's end of the mesh.
    pub mesh: Mesh<ShardRequest, ShardResponse>,
    /// Which shard owns a partition.
    pub router: Router,
    /// The node's configuration.
    pub config: Arc<NodeConfig>,
    /// The controller, on the first shard, once its log is open.
    pub controller: OnceCell<Rc<ControllerDriver>>,
    /// The node whose controller decides, as far as it is known.
    pub controller_node: Cell<Option<NodeId>>,
    /// This node's broker among others, on the first shard of a node of a cluster.
    pub broker: OnceCell<Rc<Broker>>,
    /// The partitions here that have replicas on other nodes.
    pub replicas: Rc<Replicas>,
    /// The coordinators of the groups whose partitions this shard owns.
    pub coordinators: Rc<Coordinators>,
    /// The fetch sessions of this shard's connections.
    pub fetch_sessions: RefCell<Sessions>,
    /// Producer ids to give out.
    pub producer_ids: ProducerIds,
    /// What the holders of quotas that this shard counts for have used.
    pub usage: Usage,
    /// What other shards wait for here.
    pub waits: Waits,
    /// How often partitions here that have replicas elsewhere got another leader.
    pub leader_changes: Rc<Cell<u64>>,
    /// The faults of the whole node, on the first shard.
    pub faults: FaultLog,
    /// Tasks that serve other shards.
    pub tasks: TaskGroup,
    long_work: LongWork,
    /// Limits how many logs are deleted at a time.
    removals: Semaphore,
    image: Rc<RefCell<Image>>,
    cluster_id: OnceCell<String>,
    /// How other nodes are reached, if there are any.
    dialer: OnceCell<Rc<Dialer>>,
    topic_configs: RefCell<BTreeMap<TopicId, Rc<TopicConfig>>>,
    partitions: PartitionTable,
    /// Partitions of the whole node, as their shards have told.
    out_of_service: RefCell<BTreeSet<TopicPartition>>,
    stores: OnceCell<Stores>,
    ready: Watch<bool>,
    /// Whether other nodes are about to take over the partitions.
    hands_over: Cell<bool>,
    /// Set after every change of the metadata.
    metadata_changed: Watch<()>,
}

impl Shard {
    /// Makes a shard without partitions.
    pub fn new(mesh: Mesh<ShardRequest, ShardResponse>, config: Arc<NodeConfig>) -> Self {
        let router = Router::new(mesh.shards());
        let sessions = config.fetch_sessions_max / usize::from(mesh.shards());
        let pool = |pool| config.pool_size(pool, mesh.shards());
        let image = Rc::new(RefCell::new(Image::empty()));
        let coordinators = Rc::new(Coordinators::default());
        let leader_changes = Rc::new(Cell::new(0));
        let replicas = Replicas::new(
            config.node_id,
            mesh.clone(),
            Rc::clone(&image),
            config.replica_lag_max,
            pool(Pool::Replication),
            {
                let (image, config) = (Rc::clone(&image), Arc::clone(&config));
                let coordinators = Rc::clone(&coordinators);
                let leader_changes = Rc::clone(&leader_changes);
                Box::new(move |partition| {
                    leader_changes.update(|count| count + 1);
                    coordinators.follow(partition, &image, &config);
                })
            },
        );
        Self {
            router,
            fetch_sessions: RefCell::new(Sessions::new(sessions, pool(Pool::FetchSessions))),
            producer_ids: ProducerIds::new(),
            usage: Usage::default(),
            waits: Waits::default(),
            leader_changes,
            faults: FaultLog::default(),
            tasks: TaskGroup::new(),
            long_work: LongWork::new(),
            removals: Semaphore::new(REMOVALS_MAX),
            controller: OnceCell::new(),
            controller_node: Cell::new(None),
            broker: OnceCell::new(),
            replicas,
            coordinators,
            image,
            cluster_id: OnceCell::new(),
            dialer: OnceCell::new(),
            topic_configs: RefCell::new(BTreeMap::new()),
            partitions: PartitionTable::default(),
            out_of_service: RefCell::default(),
            stores: OnceCell::new(),
            ready: Watch::new(false),
            hands_over: Cell::new(false),
            metadata_changed: Watch::new(()),
            mesh,
            config,
        }
    }

    pub fn id(&self) -> ShardId {
        self.mesh.id()
    }

    pub fn node(&self) -> NodeId {
        self.config.node_id
    }

    /// Returns the metadata as this shard knows it. Do not hold it across an `await`.
    pub fn image(&self) -> Ref<'_, Image> {
        self.image.borrow()
    }

    /// Returns the metadata for one who needs it later, as it is then.
    pub fn shared_image(&self) -> Rc<RefCell<Image>> {
        Rc::clone(&self.image)
    }

    /// Returns the stores, once they are open.
    pub fn stores(&self) -> Option<&Stores> {
        self.stores.get()
    }

    /// Returns the cluster's id as text.
    pub fn cluster_id(&self) -> &str {
        self.cluster_id.get().map_or("", String::as_str)
    }

    /// Finds a partition that this shard owns.
    pub fn partition(&self, partition: TopicPartition) -> Option<Rc<Partition>> {
        self.partitions.get(partition)
    }

    /// Returns whether a partition that is not here is on other nodes; if not, its topic was deleted.
    pub fn is_elsewhere(&self, partition: TopicPartition) -> bool {
        self.is_clustered() && self.image().partition(partition).is_some()
    }

    /// Returns the rules of a topic, once this shard is ready.
    pub fn topic_config(&self, topic: TopicId) -> Option<Rc<TopicConfig>> {
        self.topic_configs.borrow().get(&topic).map(Rc::clone)
    }

    /// Returns the name of a topic; nothing of one that is gone.
    pub fn topic_name(&self, topic: TopicId) -> String {
        let image = self.image();
        let entry = image.topic(topic);
        entry.map_or_else(String::new, |entry| entry.name.as_str().to_owned())
    }

    /// Returns every partition that this shard owns.
    pub fn partitions(&self) -> Vec<Rc<Partition>> {
        self.partitions.all()
    }

    /// Returns whether a partition of the node is out of service, wherever it is.
    pub fn is_out_of_service(&self, partition: TopicPartition) -> bool {
        self.out_of_service.borrow().contains(&partition)
    }

    /// Notes that partitions of the node are out of service, for ever.
    pub fn note_out_of_service(&self, partitions: &[TopicPartition]) {
        self.out_of_service.borrow_mut().extend(partitions);
    }

    /// Tells all shards which partitions of this one are out of service, if there are any.
    pub fn announce_out_of_service(&self) -> impl Future<Output = ()> + 'static {
        let lost = self
            .partitions()
            .into_iter()
            .filter(|it| !it.is_in_service());
        let lost: Arc<[TopicPartition]> = lost.map(|it| it.id()).collect();
        let (mesh, router) = (self.mesh.clone(), self.router);
        async move {
            if lost.is_empty() {
                return;
            }
            for peer in router.all() {
                let told = mesh
                    .call(peer, ShardRequest::OutOfService(Arc::clone(&lost)))
                    .await;
                // A shard that is gone tells no clients.
                let _gone = told.await;
            }
        }
    }

    /// Waits until partitions can be served.
    pub async fn ready(&self) {
        if !self.ready.get() {
            self.ready.wait_until(|&ready| ready).await;
        }
    }

    /// Returns whether partitions can be served.
    pub fn is_ready(&self) -> bool {
        self.ready.get()
    }

    /// Asks every shard of the node what it counted; one that is gone is left out.
    pub async fn reports(&self) -> Vec<ShardReport> {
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

    /// Opens this shard's logs; [`Self::serve`] serves them.
    pub async fn open(&self, opening: Opening) -> Result<(), storage::Error> {
        let Opening {
            directories,
            image,
            cluster_id,
            cluster,
        } = opening;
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
        let options = self.config.store_options();
        let work = &self.long_work;
        let stores = Stores::open(self.id(), options, &directories, logs, work).await?;
        let opened = self.stores.set(stores);
        assert!(opened.is_ok(), "a shard opens once");
        let known = self.cluster_id.set(cluster_id);
        assert!(known.is_ok(), "a shard opens once");
        self.restore(image);
        Ok(())
    }

    /// Begins to serve (invariant 2).
    ///
    /// *Panics*: before the logs are open.
    pub fn serve(&self) {
        assert!(self.stores.get().is_some(), "logs are opened, then served");
        if let Some(dialer) = self.dialer.get() {
            self.replicas.start(Rc::clone(dialer));
            let (replicas, mesh) = (Rc::clone(&self.replicas), self.mesh.clone());
            self.tasks.spawn(Queue::Latency, async move {
                loop {
                    let propose = ShardRequest::Propose(replicas.proposals().await);
                    // They are proposed again until something comes of it.
                    let _gone = mesh.call(ShardId(0), propose).await.await;
                }
            });
            let (replicas, mesh) = (Rc::clone(&self.replicas), self.mesh.clone());
            self.tasks.spawn(Queue::Background, async move {
                loop {
                    let tell = ShardRequest::TellLogEnds(replicas.log_ends().await);
                    // They are told again until there is a leader.
                    let _gone = mesh.call(ShardId(0), tell).await.await;
                }
            });
        }
        self.ready.set(true);
    }

    /// Returns whether this is one node of several.
    pub fn is_clustered(&self) -> bool {
        self.dialer.get().is_some()
    }

    /// Returns how other nodes are reached, if this is one of several.
    pub fn dialer(&self) -> Option<&Rc<Dialer>> {
        self.dialer.get()
    }

    /// Takes over a change of the metadata: the image first, then what follows from it.
    pub fn follow(&self, change: &MetadataChange) {
        if let Some(image) = &change.image {
            self.restore(image.clone());
        }
        self.apply(&change.records);
        self.controller_node.set(change.leader);
        self.metadata_changed.set(());
    }

    /// Waits for the next change of the metadata after this call.
    pub fn metadata_changed(&self) -> impl Future<Output = ()> {
        self.metadata_changed.changed()
    }

    /// Returns whether other nodes are about to take over the partitions here.
    pub fn hands_over(&self) -> bool {
        self.hands_over.get()
    }

    /// Begins to hand the partitions over: whoever asks [`Self::hands_over`] takes no more batches for them.
    ///
    /// Returns when those that were taken are committed: what only this node has would be lost with its
    /// leaderships, and its producers would have to send it again.
    pub async fn hand_over(&self) {
        self.hands_over.set(true);
        let committed = async {
            for partition in self.partitions() {
                if partition.has_others() && partition.role() != Role::Follower {
                    let log = partition.log();
                    // One that is out of service has nothing to hand over.
                    let _offline = log.committed_to(log.positions().end).await;
                }
            }
        };
        if runtime::timeout(COMMIT_WAIT, committed).await.is_err() {
            tracing::warn!(
                "some records are not replicated yet, and their producers send them again"
            );
        }
    }

    /// Goes on with the image of a snapshot.
    fn restore(&self, image: Image) {
        let before = self.image.replace(image);
        let mut deleted = Vec::new();
        let mut touched = Touched {
            defaults: true,
            brokers: true,
            ..Touched::default()
        };
        for topic in before.topics() {
            if self.image().topic(topic.id).is_none() {
                touched.topics.insert(topic.id);
                deleted.push(TopicDeleted {
                    topic: topic.name.clone(),
                    topic_id: topic.id,
                    is_replaced: false,
                });
            }
        }
        self.agree(touched, deleted);
    }

    fn apply(&self, records: &[Record]) {
        let mut touched = Touched::default();
        let mut deleted = Vec::new();
        for record in records {
            touched.note(record, self.node());
            if let Record::TopicDeleted { topic } = record {
                deleted.extend(self.image().topic(*topic).map(|entry| TopicDeleted {
                    topic: entry.name.clone(),
                    topic_id: *topic,
                    is_replaced: false,
                }));
            }
            let applied = self.image.borrow_mut().apply(record);
            applied.expect("the controller applied the same record to the same image");
        }
        self.agree(touched, deleted);
    }

    /// Lets everything here follow the image (invariant 1).
    ///
    /// *Cost*: linear in what was touched. Only a change of brokers or of their configs visits all partitions.
    fn agree(&self, mut touched: Touched, deleted: Vec<TopicDeleted>) {
        if !deleted.is_empty() {
            let gone: BTreeSet<TopicId> = deleted.iter().map(|it| it.topic_id).collect();
            let mut out_of_service = self.out_of_service.borrow_mut();
            out_of_service.retain(|it| !gone.contains(&it.topic));
            drop(out_of_service);
            self.forget_offsets_of(deleted);
        }
        let Some(stores) = self.stores.get() else {
            return;
        };
        let image = self.image();
        if touched.defaults {
            touched.topics.extend(image.topics().map(|topic| topic.id));
        }
        let mut configs = TopicConfigs::new(&self.config, &image);
        let mut is_lost = false;
        for &topic in &touched.topics {
            let config = image.topic(topic).map(|entry| configs.of(entry));
            is_lost |= self.agree_on_topic(stores, topic, config);
        }
        for &id in &touched.partitions {
            if self.router.owner(id) == self.id() && !touched.topics.contains(&id.topic) {
                is_lost |= self.agree_on_partition(stores, id);
            }
        }
        drop(image);
        // What is lost from the start is told once the shard serves.
        if is_lost && self.ready.get() {
            let announcement = self.announce_out_of_service();
            self.tasks.spawn(Queue::Background, announcement);
        }
        if touched.brokers {
            // The others have just seen the new image.
            self.replicas.brokers_changed(|id| !touched.contains(id));
        }
    }

    /// Lets the groups here forget topics.
    fn forget_offsets_of(&self, deleted: Vec<TopicDeleted>) {
        if deleted.iter().any(|it| it.topic.as_str() == OFFSETS_TOPIC) {
            self.coordinators.resign();
        } else {
            self.coordinators
                .forget_topics(&deleted.into_iter().collect());
        }
    }

    /// Returns the partitions of a topic that this shard owns, with the incarnations of their logs.
    fn owned(&self, topic: &Topic) -> impl Iterator<Item = (TopicPartition, Incarnation)> {
        let (router, own, id, node) = (self.router, self.id(), topic.id, self.node());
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

    /// Makes a topic's configuration and partitions what the image says; a deleted topic has no configuration.
    /// Returns whether a new partition is out of service.
    fn agree_on_topic(
        &self,
        stores: &Stores,
        topic: TopicId,
        config: Option<Rc<TopicConfig>>,
    ) -> bool {
        match config {
            Some(config) => self.topic_configs.borrow_mut().insert(topic, config),
            None => self.topic_configs.borrow_mut().remove(&topic),
        };
        let mut ids = BTreeSet::from_iter(self.partitions.of_topic(topic));
        if let Some(entry) = self.image().topic(topic) {
            ids.extend(self.owned(entry).map(|(id, _)| id));
        }
        let mut is_lost = false;
        for id in ids {
            is_lost |= self.agree_on_partition(stores, id);
        }
        is_lost
    }

    /// Makes one partition of this shard what the image says. Returns whether it is new and out of service.
    fn agree_on_partition(&self, stores: &Stores, id: TopicPartition) -> bool {
        let image = self.image();
        let placed = image.partition(id).and_then(|state| {
            let incarnation = state.replica(self.node())?.incarnation;
            Some((state, incarnation, self.topic_config(id.topic)?))
        });
        let Some((state, incarnation, config)) = placed else {
            self.drop_partition(stores, id);
            return false;
        };
        if let Some(known) = self.partition(id)
            && known.log().id().incarnation == incarnation
        {
            known.set_config(&config);
            self.give_role(&known, state);
            return false;
        }
        self.drop_partition(stores, id);
        let log_id = LogId {
            partition: id,
            incarnation,
        };
        let log = stores
            .log(incarnation)
            .unwrap_or_else(|| stores.create_log(log_id, config.log()));
        let made = Rc::new(Partition::new(log, config, self.long_work.clone()));
        self.give_role(&made, state);
        let is_lost = !made.is_in_service();
        self.partitions.insert(made);
        is_lost
    }

    /// Has a partition take the part that the metadata gives to this node. One that has other replicas takes
    /// it when it can.
    fn give_role(&self, partition: &Rc<Partition>, state: &image::Partition) {
        if state.replicas.len() > 1 || self.replicas.is_busy(partition) {
            self.replicas.follow(partition);
        } else {
            self.replicas.forget(partition.id());
            partition.follow(state, self.node());
        }
        self.coordinators
            .follow(partition, &self.image, &self.config);
    }

    /// Removes a partition from this shard, if it is here, and deletes its log in the background.
    fn drop_partition(&self, stores: &Stores, id: TopicPartition) {
        let Some(partition) = self.partitions.remove(id) else {
            return;
        };
        partition.log().mark_removed();
        self.replicas.forget(id);
        self.coordinators.forget(&partition);
        let (stores, id) = (stores.clone(), partition.log().id());
        let turn = self.removals.acquire(1);
        self.tasks.spawn(Queue::Background, async move {
            let _turn = turn.await;
            if let Err(error) = stores.remove_log(id.incarnation).await {
                let reason = with_causes(&error);
                tracing::warn!(log = %id, reason, "the files of a deleted log could not be deleted");
            }
        });
    }
}
