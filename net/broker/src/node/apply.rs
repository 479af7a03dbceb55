//! Applies committed metadata to a shard. It visits only the topics and partitions that the records
//! change.
//!
//! The image changes in one step, together with everything that a request can observe. Creating and
//! disposing of partitions takes longer, so that follows over several turns. The controller sends the
//! next change only afterwards.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use config::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, TopicConfig, is_internal};
use controller::image::STORED;
use controller::record::ConfigScope;
use controller::{Image, Record};
use coordinator::{CatalogChange, TopicDeleted};
use runtime::Queue;
use storage::LogId;
use types::{NodeId, TopicId, TopicPartition};

use super::services::Services;
use super::{config_warnings, settings};
use crate::partition::Partition;
use crate::replication::{IsrChanges, announce_offline};
use crate::security::may_end_sessions;
use crate::shard::{MetadataChange, OpenParams, Shard, Stores, TopicConfigs};
use crate::transactions::start_sweeping;

/// The partitions that are created or closed between two chances to yield. Clients can use up every
/// turn of a busy shard, and the change must advance all the same.
const PARTITIONS_PER_STEP: usize = 32;

/// Applies a metadata change. Returns the work that remains, which must end before the next change.
pub(super) fn apply_change(
    shard: &Rc<Shard>,
    services: &Rc<Services>,
    change: &MetadataChange,
) -> Option<impl Future<Output = ()> + use<>> {
    let applier = Applier::new(shard, services);
    shard.router.update(&change.placed);
    if let Some(image) = &change.image {
        applier.restore(image.clone());
    }
    applier.apply(&change.records, change.leader);
    if (change.image.is_some() || change.records.iter().any(may_end_sessions))
        && let Some(review) = services.review_sessions.get()
    {
        review();
    }
    config_warnings::log(shard, &change.records);
    shard.on_metadata_applied(change.leader);
    let remainder = applier.remainder.take();
    if remainder.incomplete.is_empty() && remainder.removed.is_empty() {
        return None;
    }
    let weak = (Rc::downgrade(shard), Rc::downgrade(services));
    let create = move |id| {
        if let Some((shard, services)) = weak.0.upgrade().zip(weak.1.upgrade()) {
            Applier::new(&shard, &services).create(id);
        }
    };
    let earlier = shard.create_early.replace(Some(Box::new(create)));
    assert!(earlier.is_none(), "changes are applied one at a time");
    let (shard, services) = (Rc::clone(shard), Rc::clone(services));
    Some(async move {
        Applier::new(&shard, &services).finish(remainder).await;
        shard.create_early.take();
    })
}

/// The part of a change that no request can observe. A shard that is not ready leaves none.
#[derive(Default)]
struct Remainder {
    /// Topics with partitions that the table still lacks.
    incomplete: Vec<TopicId>,
    /// Partitions of deleted topics, which have left the table.
    removed: Vec<Rc<Partition>>,
}

/// Applies metadata to one shard: first to its image, then to its partitions, replicas and
/// coordinators.
pub(super) struct Applier<'a> {
    shard: &'a Shard,
    services: &'a Services,
    remainder: RefCell<Remainder>,
}

impl<'a> Applier<'a> {
    pub(super) fn new(shard: &'a Shard, services: &'a Services) -> Self {
        Self {
            shard,
            services,
            remainder: RefCell::default(),
        }
    }

    /// Opens the logs of the shard and creates its partitions.
    pub(super) async fn open(&self, params: OpenParams) -> Result<(), storage::Error> {
        let dropped = params.dropped.clone();
        self.restore(self.shard.open(params).await?);
        for id in dropped {
            self.services.tiering.resume_removal(id);
        }
        Ok(())
    }

    /// Leader changes wait for this, so it does not wait in line behind clients.
    async fn finish(&self, remainder: Remainder) {
        let stores = self.shard.stores().expect("a ready shard has open stores");
        let mut done = 0_usize;
        let mut ends_step = || {
            done += 1;
            done.is_multiple_of(PARTITIONS_PER_STEP)
        };
        for partition in remainder.removed {
            self.dispose_of(stores, &partition);
            if ends_step() {
                runtime::yield_briefly_if_due().await;
            }
        }
        let image = Image::clone(&self.shard.image());
        let mut is_offline = false;
        for topic in remainder
            .incomplete
            .iter()
            .filter_map(|&id| image.topic(id))
        {
            for (id, _) in self.shard.owned(topic) {
                // The lookup creates the partition, unless a request has done so.
                is_offline |= self.shard.partition(id).is_some_and(|it| !it.is_online());
                if ends_step() {
                    runtime::yield_briefly_if_due().await;
                }
            }
        }
        if is_offline {
            self.announce_offline();
        }
    }

    /// Creates a partition that the table lacks, if the image assigns it to this shard.
    fn create(&self, id: TopicPartition) {
        if self.shard.router.owner(id) == self.shard.id()
            && let Some(stores) = self.shard.stores()
        {
            self.reconcile_partition(stores, id);
        }
    }

    fn announce_offline(&self) {
        let announcement = announce_offline(self.shard, &self.services.controller);
        self.shard.tasks.spawn(Queue::Background, announcement);
    }

    /// Replaces the image with that of a snapshot.
    fn restore(&self, image: Image) {
        let before = self.shard.shared_image().replace(image);
        let mut deleted = Vec::new();
        let mut touched = Touched {
            defaults: true,
            brokers: true,
            ..Touched::default()
        };
        for topic in before.topics() {
            if self.shard.image().topic(topic.id).is_none() {
                touched.topics.insert(topic.id);
                deleted.push(TopicDeleted {
                    topic: topic.name.clone(),
                    topic_id: topic.id,
                    is_replaced: false,
                });
            }
        }
        self.reconcile(touched, deleted);
        start_sweeping(&self.services.transactions);
        let coordinators = &self.services.coordinators;
        coordinators.catalog_changed(&CatalogChange::Everything);
    }

    fn apply(&self, records: &[Record], controller: Option<NodeId>) {
        let mut isr_changes = IsrChanges::default();
        let mut reshaped = BTreeSet::new();
        let mut touched = Touched::default();
        let mut deleted = Vec::new();
        for record in records {
            touched.add(record, self.shard.node());
            if let Record::TopicDeleted { topic } = record {
                deleted.extend(self.shard.image().topic(*topic).map(|entry| TopicDeleted {
                    topic: entry.name.clone(),
                    topic_id: *topic,
                    is_replaced: false,
                }));
            }
            reshaped.extend(reshaped_topic(&self.shard.image(), record));
            isr_changes.add(self.shard, record, controller);
            let applied = self.shard.shared_image().borrow_mut().apply(record);
            applied.expect("the controller applied the same record to the same image");
        }
        isr_changes.report(self.shard, &self.services.replicas);
        self.reconcile(touched, deleted);
        start_sweeping(&self.services.transactions);
        // ACLs decide which topics a group's pattern matches.
        let is_acl = |it: &Record| matches!(it, Record::AclsCreated(_) | Record::AclsDeleted(_));
        let coordinators = &self.services.coordinators;
        if records.iter().any(is_acl) {
            coordinators.catalog_changed(&CatalogChange::Everything);
        } else if !reshaped.is_empty() {
            coordinators.catalog_changed(&CatalogChange::Topics(Arc::new(reshaped)));
        }
    }

    /// Reconciles the shard with the image (invariant 1 of `shard/state.rs`).
    ///
    /// The cost is linear in the size of `touched`. Only a change to brokers or their configs
    /// visits all partitions.
    fn reconcile(&self, mut touched: Touched, deleted: Vec<TopicDeleted>) {
        if !deleted.is_empty() {
            let gone: BTreeSet<TopicId> = deleted.iter().map(|it| it.topic_id).collect();
            self.shard.forget_offline(&gone);
            self.take_partitions_of(&deleted);
            (self.services.deleted_topics).add(deleted.iter().map(|it| &it.topic));
            self.delete_offsets_of(deleted);
        }
        if touched.brokers {
            self.services.fenced_brokers.update(self.shard);
        }
        if touched.defaults {
            settings::apply(self.shard, self.services);
        }
        let Some(stores) = self.shard.stores() else {
            return;
        };
        let image = self.shard.image();
        if touched.defaults {
            touched.topics.extend(image.topics().map(|topic| topic.id));
        }
        let mut configs = TopicConfigs::new(&self.shard.config, &image);
        let mut is_offline = false;
        for &topic in &touched.topics {
            let config = image.topic(topic).map(|entry| configs.of(entry));
            is_offline |= self.reconcile_topic(stores, topic, config);
        }
        // Every shard counts as the owner of a replica that has left the node.
        for &id in &touched.partitions {
            if self.shard.router.owner(id) == self.shard.id() && !touched.topics.contains(&id.topic)
            {
                is_offline |= self.reconcile_partition(stores, id);
            }
        }
        drop(image);
        // Partitions that are offline at startup are announced once the shard is ready.
        if is_offline && self.shard.is_ready() {
            self.announce_offline();
        }
        if touched.brokers {
            // Touched partitions have already seen the new image.
            self.services
                .replicas
                .brokers_changed(|id| !touched.contains(id));
        }
    }

    /// Moves the partitions of deleted topics from the table to the remainder. Coordinators and tiers
    /// act without a lookup, so their partitions stay for the reconciliation.
    fn take_partitions_of(&self, deleted: &[TopicDeleted]) {
        let (shard, removed) = (self.shard, &mut self.remainder.borrow_mut().removed);
        let may_wait = |it: &&TopicDeleted| {
            let is_gone = shard.image().topic(it.topic_id).is_none();
            shard.is_ready() && is_gone && !is_internal(it.topic.as_str())
        };
        for topic in deleted.iter().filter(may_wait) {
            for id in shard.table.of_topic(topic.topic_id) {
                if shard.table.get(id).is_some_and(|it| it.tiered().is_none()) {
                    removed.extend(shard.table.remove(id));
                }
            }
        }
    }

    /// Deletes the committed offsets of deleted topics from this shard's groups.
    fn delete_offsets_of(&self, deleted: Vec<TopicDeleted>) {
        let coordinators = &self.services.coordinators;
        if deleted.iter().any(|it| it.topic.as_str() == OFFSETS_TOPIC) {
            coordinators.drivers.resign_all();
        } else {
            coordinators.forget_topics(&deleted.into_iter().collect());
        }
    }

    /// Reconciles a topic's configuration and partitions with the image. `config` is `None` for a
    /// deleted topic. Returns whether a new partition is offline.
    fn reconcile_topic(
        &self,
        stores: &Stores,
        topic: TopicId,
        config: Option<Rc<TopicConfig>>,
    ) -> bool {
        self.shard.set_topic_config(topic, config);
        let mut ids = BTreeSet::from_iter(self.shard.table.of_topic(topic));
        if let Some(entry) = self.shard.image().topic(topic) {
            let mut owned = self.shard.owned(entry).map(|(id, _)| id);
            // Requests reach a coordinator without a lookup of its partition.
            if !self.shard.is_ready() || is_internal(entry.name.as_str()) {
                ids.extend(owned);
            } else if owned.any(|id| !ids.contains(&id)) {
                self.remainder.borrow_mut().incomplete.push(topic);
            }
        }
        let mut is_offline = false;
        for id in ids {
            is_offline |= self.reconcile_partition(stores, id);
        }
        is_offline
    }

    /// Reconciles one partition of this shard with the image. Returns whether it is new and
    /// offline.
    fn reconcile_partition(&self, stores: &Stores, id: TopicPartition) -> bool {
        let image = self.shard.image();
        let assigned = image.partition(id).and_then(|state| {
            let incarnation = state.replica(self.shard.node())?.incarnation;
            Some((state, incarnation, self.shard.topic_config(id.topic)?))
        });
        let Some((state, incarnation, config)) = assigned else {
            self.drop_partition(stores, id);
            return false;
        };
        if let Some(existing) = self.shard.table.get(id)
            && existing.log().id().incarnation == incarnation
        {
            existing.set_config(&config);
            (self.services).assign_role(self.shard, &existing, state);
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
        if image
            .topic_named(TRANSACTIONS_TOPIC)
            .is_some_and(|it| it.id == id.topic)
        {
            log.mark_as_transaction_log();
        }
        let created = Rc::new(Partition::new(
            log,
            config,
            self.shard.blocking_work.clone(),
        ));
        (self.services).assign_role(self.shard, &created, state);
        let is_offline = !created.is_online();
        self.shard.table.insert(created);
        is_offline
    }

    /// Removes a partition from this shard, if it is here, and deletes its log in the background.
    fn drop_partition(&self, stores: &Stores, id: TopicPartition) {
        if let Some(partition) = self.shard.table.remove(id) {
            self.dispose_of(stores, &partition);
        }
    }

    fn dispose_of(&self, stores: &Stores, partition: &Rc<Partition>) {
        let is_deferred = self.services.tiering.defer_removal(partition);
        if !is_deferred {
            partition.log().mark_removed();
            partition.set_tiered(None);
        }
        self.services.replicas.forget(partition.id());
        self.services.coordinators.drivers.forget(partition);
        self.services.transactions.drivers.forget(partition);
        if !is_deferred {
            self.shard.delete_log(stores, partition.log().id());
        }
    }
}

/// The parts of a shard that must be reconciled with the image after a batch of records.
#[derive(Debug, Default, PartialEq, Eq)]
struct Touched {
    /// Topics that were created, deleted, reconfigured or given more partitions.
    topics: BTreeSet<TopicId>,
    /// Partitions whose leader, replicas or tier have changed.
    partitions: BTreeSet<TopicPartition>,
    /// Whether this node's broker configs have changed, which include the defaults of topics.
    defaults: bool,
    /// Whether a broker was registered, unregistered, fenced or unfenced, or has reported its defaults.
    brokers: bool,
}

impl Touched {
    pub(super) fn contains(&self, id: TopicPartition) -> bool {
        self.partitions.contains(&id) || self.topics.contains(&id.topic)
    }

    /// Adds the effects of a record on a shard of `node`.
    pub(super) fn add(&mut self, record: &Record, node: NodeId) {
        match record {
            Record::TopicCreated(created) => self.topics.extend([created.topic]),
            Record::TopicDeleted { topic } | Record::TierChanged { topic, .. } => {
                self.topics.extend([topic]);
            }
            Record::TiersAdvanced(tiers) => self.partitions.extend(tiers.iter().map(|it| it.0)),
            Record::PartitionsAdded(added) => self.topics.extend([added.topic]),
            Record::PartitionsChanged(changes) => {
                self.partitions.extend(changes.iter().map(|it| it.id));
            }
            Record::ConfigsChanged(changed) => match changed.scope {
                ConfigScope::Topic(topic) => self.topics.extend([topic]),
                // A node's report has no effect on topics, except on their default minimum ISR.
                ConfigScope::Broker(_)
                    if changed.changes.iter().all(|it| it.0.starts_with(STORED)) =>
                {
                    self.brokers = true;
                }
                ConfigScope::Broker(broker) => self.defaults |= broker == node,
                ConfigScope::AllBrokers => self.defaults = true,
            },
            Record::BrokerRegistered { .. } | Record::BrokerChanged(_) => self.brokers = true,
            Record::BrokerUnregistered { node: broker, .. } => {
                self.brokers = true;
                // Unregistering a broker also deletes its configs.
                self.defaults |= *broker == node;
            }
            Record::LevelRaised { .. }
            | Record::ProducerIdsAllocated(_)
            | Record::QuotasChanged(_)
            | Record::IncarnationsSkipped { .. }
            | Record::AclsCreated(_)
            | Record::AclsDeleted(_)
            | Record::CredentialChanged(_)
            | Record::GroupConfigsChanged(_)
            | Record::ClaimChanged { .. }
            | Record::LeaderEpochsSkipped { .. } => {}
        }
    }
}

/// Returns the topic that a record will create, delete or give more partitions.
fn reshaped_topic(image: &Image, record: &Record) -> Option<types::TopicName> {
    let id = match record {
        Record::TopicCreated(created) => return Some(created.name.clone()),
        Record::TopicDeleted { topic } => *topic,
        Record::PartitionsAdded(added) => added.topic,
        _ => return None,
    };
    Some(image.topic(id)?.name.clone())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use config::{NodeConfig, Schema};
    use controller::image::Run;
    use controller::request::{BrokerStep, Mode, NewTopic, Registration, TopicReference};
    use controller::{Controller, Request, Settings};
    use runtime::sim::Simulation;
    use types::{PartitionIndex, TimestampMs};

    use super::*;
    use crate::shard::{Directories, Directory, ShardMesh};

    /// The only shard of node 1, and the controller of a cluster of three.
    struct Fixture {
        shard: Rc<Shard>,
        services: Rc<Services>,
        controller: Controller,
    }

    impl Fixture {
        async fn new(mesh: ShardMesh) -> Self {
            let config = Arc::new(NodeConfig::default());
            let schema = Box::new(Schema::new(Arc::clone(&config)));
            let shard = Rc::new(Shard::new(mesh, config));
            let mut fixture = Self {
                services: Services::new(&shard, Rc::default()),
                shard,
                controller: Controller::new(Settings::default(), schema, Image::empty()),
            };
            // Logs in an offline directory need no disk.
            let directory = Directory {
                path: "/missing".into(),
                has_lost_power: false,
                found: Err("there is no disk".to_owned()),
                scrubs: Arc::default(),
            };
            let params = OpenParams {
                dropped: Vec::new(),
                directories: Directories {
                    list: vec![directory],
                    is_complete: true,
                    cache_shares: Arc::default(),
                    append_times: Arc::default(),
                },
                image: Image::empty(),
                placed: Vec::new(),
                cluster_id: String::new(),
                directory_id: [0; 16],
                cluster: None,
            };
            let applier = Applier::new(&fixture.shard, &fixture.services);
            applier.open(params).await.unwrap();
            for node in 1..=3 {
                let registration = Registration::new(NodeId(node), Run::default());
                fixture.visits_of(&Request::RegisterBroker(registration));
            }
            fixture
        }

        /// Executes a request, and returns how many partitions the shard visited for it.
        fn visits_of(&mut self, request: &Request) -> usize {
            assert!(self.execute(request).is_none());
            self.shard.table.visits.take()
        }

        fn execute(&mut self, request: &Request) -> Option<impl Future<Output = ()> + use<>> {
            let decision = self.controller.decide(TimestampMs(0), request).unwrap();
            for record in &decision.records {
                self.controller.apply(record).unwrap();
            }
            let change = MetadataChange {
                records: decision.records,
                ..MetadataChange::default()
            };
            apply_change(&self.shard, &self.services, &change)
        }
    }

    fn topic_id(number: u128) -> TopicId {
        TopicId(number.to_be_bytes())
    }

    fn creation(numbers: std::ops::Range<u128>) -> Request {
        let topic = |number| NewTopic {
            id: topic_id(number),
            name: format!("t{number}").parse().unwrap(),
            partition_count: 1,
            replication_factor: 3,
            assignments: Vec::new(),
            configs: Vec::new(),
        };
        Request::CreateTopics {
            topics: numbers.map(topic).collect(),
            mode: Mode::Commit,
        }
    }

    #[test]
    fn a_shard_visits_only_the_partitions_that_change() {
        let simulation = Simulation::new(1);
        let node = simulation.spawn_node("node", 1, |mesh| async {
            let mut fixture = Box::pin(Fixture::new(mesh)).await;
            assert_eq!(fixture.visits_of(&creation(1..501)), 500);
            assert_eq!(fixture.visits_of(&creation(501..502)), 1);
            let node = NodeId(2);
            let epoch = fixture.controller.image().broker(node).unwrap().epoch;
            let step = BrokerStep::Fence;
            assert_eq!(
                fixture.visits_of(&Request::ChangeBroker { node, epoch, step }),
                501
            );
            let deleted = (1..=10).map(|number| TopicReference::Id(topic_id(number)));
            assert_eq!(
                fixture.visits_of(&Request::DeleteTopics(deleted.collect())),
                10
            );
            assert_eq!(fixture.shard.partitions().len(), 491);
        });
        simulation.join(&node);
    }

    /// Checks that no poll of `work` does half of it, and that each but the last does a whole step.
    async fn check_steps(work: impl Future<Output = ()>, count: impl Fn() -> usize) {
        let mut work = std::pin::pin!(work);
        let mut steps = Vec::new();
        std::future::poll_fn(|context| {
            let before = count();
            let polled = work.as_mut().poll(context);
            steps.push(count().abs_diff(before));
            polled
        })
        .await;
        assert!(steps.iter().all(|&it| it < 500), "{steps:?}");
        steps.pop();
        let is_whole = |&step: &usize| step + 1 >= PARTITIONS_PER_STEP;
        assert!(steps.iter().all(is_whole), "{steps:?}");
    }

    #[test]
    fn a_large_change_takes_many_turns_but_lookups_match_the_image() {
        let simulation = Simulation::new(1);
        let node = simulation.spawn_node("node", 1, |mesh| async {
            let mut fixture = Box::pin(Fixture::new(mesh)).await;
            let shard = Rc::clone(&fixture.shard);
            shard.set_ready();
            let id = |number| TopicPartition {
                topic: topic_id(number),
                partition: PartitionIndex::ZERO,
            };
            let remainder = fixture.execute(&creation(1..1_001)).unwrap();
            assert_eq!(shard.table.count(), 0);
            let early = shard.partition(id(1_000)).unwrap();
            assert!(shard.partition(id(1_001)).is_none());
            assert_eq!(shard.table.count(), 1);
            check_steps(remainder, || shard.table.count()).await;
            assert_eq!(shard.table.count(), 1_000);
            assert!(Rc::ptr_eq(&early, &shard.partition(id(1_000)).unwrap()));
            drop(early);

            let all: Vec<_> = shard.partitions().iter().map(Rc::downgrade).collect();
            let deleted = (1..=1_000).map(|number| TopicReference::Id(topic_id(number)));
            let remainder = fixture.execute(&Request::DeleteTopics(deleted.collect()));
            assert!((1..=1_000).all(|number| shard.partition(id(number)).is_none()));
            let alive = || all.iter().filter(|it| it.strong_count() > 0).count();
            assert_eq!(alive(), 1_000);
            check_steps(remainder.unwrap(), alive).await;
            assert_eq!(alive(), 0);
        });
        simulation.join(&node);
    }
}
