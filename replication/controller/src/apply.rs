//! Applies records to an image. Each record is applied completely or not at all.
//!
//! Records come from this node's own log or from the latest decision, so an error means that the
//! log is corrupt, that a newer release wrote it, or that `decide` has a bug. The caller must stop.

mod cluster;
mod error;
mod security;
mod tiers;

use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use types::limits::{BROKERS_MAX, TOPIC_PARTITIONS_MAX};
use types::{CollectMap, Incarnation, LeaderEpoch, NodeId, TopicId};

use crate::image::{
    COUNTER_MAX, Configs, FIRST_LEADER_EPOCH_MAX, Image, LEVEL_NEWEST, Partition, Topic,
    collision_key,
};
use crate::record::{
    ConfigScope, ConfigsChanged, GroupConfigsChanged, PartitionsAdded, ProducerIdsAllocated,
    QuotasChanged, Record, TopicCreated,
};

pub use error::ApplyError;

impl Image {
    /// Applies a record. If [`Image::check`] rejects it, the image is left unchanged.
    pub fn apply(&mut self, record: &Record) -> Result<(), ApplyError> {
        self.check(record)?;
        let before = self.counters();
        match record {
            Record::LevelRaised { level } => self.level = *level,
            Record::BrokerRegistered { node, broker } => self.register(*node, broker),
            Record::TopicCreated(record) => self.create_topic(record),
            Record::TopicDeleted { topic } => self.delete_topic(*topic),
            Record::PartitionsAdded(record) => self.add_partitions(record),
            Record::ConfigsChanged(record) => self.change_configs(record),
            Record::ProducerIdsAllocated(record) => {
                self.next_producer_id += i64::from(record.count);
            }
            Record::QuotasChanged(record) => self.change_quotas(record),
            Record::IncarnationsSkipped { next } => self.skip_incarnations(*next),
            Record::PartitionsChanged(partitions) => self.change_partitions(partitions),
            Record::BrokerChanged(record) => self.change_broker(record),
            Record::BrokerUnregistered { node, .. } => self.unregister(*node),
            Record::LeaderEpochsSkipped { next } => self.first_leader_epoch = *next,
            Record::AclsCreated(acls) => self.create_acls(acls),
            Record::AclsDeleted(acls) => self.delete_acls(acls),
            Record::CredentialChanged(change) => self.change_credential(change),
            Record::GroupConfigsChanged(record) => self.change_group_configs(record),
            Record::TierChanged { topic, tier } => self.change_tier(*topic, *tier),
            Record::TiersAdvanced(tiers) => self.advance_tiers(tiers),
            Record::ClaimChanged { name } => self.change_claim(*name),
        }
        self.revision += 1;
        // A counter that went back would hand out a number twice (invariant 3 of the crate).
        assert!(
            before
                .iter()
                .zip(self.counters())
                .all(|(&old, new)| old <= new)
        );
        assert_eq!(self.names.len(), self.topics.len());
        assert_eq!(self.loads.leader_count(), self.partition_count);
        Ok(())
    }

    fn counters(&self) -> [i128; 5] {
        [
            self.level.into(),
            self.next_incarnation.into(),
            self.next_broker_epoch.into(),
            self.next_producer_id.into(),
            self.first_leader_epoch.get().into(),
        ]
    }

    /// Checks that the record can be applied to this image, in time proportional to the size of the
    /// record.
    pub fn check(&self, record: &Record) -> Result<(), ApplyError> {
        if self.level == 0 && !matches!(record, Record::LevelRaised { .. }) {
            return Err(ApplyError::LevelMissing);
        }
        let (have, want) = (self.level, record.level());
        if want > have && have != 0 {
            return Err(ApplyError::LevelTooLow { have, want });
        }
        match record {
            Record::LevelRaised { level } => self.check_level(*level),
            Record::BrokerRegistered { broker, .. } => self.check_registration(broker),
            Record::TopicCreated(record) => self.check_creation(record),
            Record::TopicDeleted { topic } => self.check_topic(*topic).map(|_| ()),
            Record::PartitionsAdded(record) => self.check_addition(record),
            Record::ConfigsChanged(record) => self.check_configs(record),
            Record::ProducerIdsAllocated(record) => self.check_producer_ids(*record),
            Record::QuotasChanged(record) => self.check_quotas(record),
            Record::IncarnationsSkipped { next } => self.check_skip(*next),
            Record::PartitionsChanged(partitions) => self.check_partitions(partitions),
            Record::BrokerChanged(record) => self.check_broker(record.node, record.epoch),
            Record::BrokerUnregistered { node, epoch } => self.check_broker(*node, *epoch),
            Record::LeaderEpochsSkipped { next } => self.check_epoch_skip(*next),
            Record::AclsCreated(acls) => self.check_acls(acls, false),
            Record::AclsDeleted(acls) => self.check_acls(acls, true),
            Record::CredentialChanged(change) => self.check_credential(change),
            Record::GroupConfigsChanged(record) => check_order(&record.changes),
            Record::TierChanged { topic, tier } => self.check_tier(*topic, *tier),
            Record::TiersAdvanced(tiers) => self.check_advances(tiers),
            Record::ClaimChanged { name } => self.check_claim(name.number),
        }
    }

    fn check_epoch_skip(&self, next: LeaderEpoch) -> Result<(), ApplyError> {
        let have = self.first_leader_epoch;
        if next <= have || next > FIRST_LEADER_EPOCH_MAX {
            return Err(ApplyError::LeaderEpochSkip { have, next });
        }
        Ok(())
    }

    fn check_skip(&self, next: Incarnation) -> Result<(), ApplyError> {
        let have = self.next_incarnation();
        if next <= have || next.0 >= COUNTER_MAX {
            return Err(ApplyError::IncarnationSkip { have, next });
        }
        Ok(())
    }

    fn check_level(&self, level: u16) -> Result<(), ApplyError> {
        if level > LEVEL_NEWEST {
            let newest = LEVEL_NEWEST;
            return Err(ApplyError::LevelTooNew { level, newest });
        }
        if level <= self.level {
            let have = self.level;
            return Err(ApplyError::LevelNotRaised { have, level });
        }
        Ok(())
    }

    fn check_topic(&self, id: TopicId) -> Result<&Topic, ApplyError> {
        self.topic(id).ok_or(ApplyError::UnknownTopic { id })
    }

    fn check_creation(&self, record: &TopicCreated) -> Result<(), ApplyError> {
        let id = record.topic;
        if id.is_zero() || self.topics.contains_key(&id) {
            return Err(ApplyError::TopicIdTaken { id });
        }
        let name = &record.name;
        if self.names.contains_key(name) || self.collision(name).is_some() {
            let name = name.clone();
            return Err(ApplyError::TopicNameTaken { name });
        }
        self.check_assignments(0, record.first_incarnation, &record.assignments)?;
        check_order(&record.configs)
    }

    fn check_addition(&self, record: &PartitionsAdded) -> Result<(), ApplyError> {
        let want = self.check_topic(record.topic)?.partitions.len();
        let got = record.first_partition;
        if usize::try_from(got) != Ok(want) {
            return Err(ApplyError::PartitionOrder { want, got });
        }
        self.check_assignments(want, record.first_incarnation, &record.assignments)
    }

    fn check_assignments(
        &self,
        have: usize,
        got: Incarnation,
        assignments: &[Vec<NodeId>],
    ) -> Result<(), ApplyError> {
        let want = self.next_incarnation();
        if want != got {
            return Err(ApplyError::IncarnationOrder { want, got });
        }
        let count = have.saturating_add(assignments.len());
        let fits = i32::try_from(count).is_ok_and(|count| count <= TOPIC_PARTITIONS_MAX);
        if !fits
            || assignments.is_empty()
            || !assignments.iter().all(|nodes| is_valid_assignment(nodes))
        {
            return Err(ApplyError::Assignments { count });
        }
        let added = assignments.iter().map(|nodes| replicas(nodes)).sum();
        let next = self.next_incarnation.checked_add(added);
        next.map(|_| ()).ok_or(ApplyError::Exhausted)
    }

    fn check_configs(&self, record: &ConfigsChanged) -> Result<(), ApplyError> {
        match record.scope {
            ConfigScope::Topic(id) => self.check_topic(id).map(|_| ())?,
            ConfigScope::Broker(node) => {
                let broker = self.broker(node).map(|_| ());
                broker.ok_or(ApplyError::UnknownBroker { node })?;
            }
            ConfigScope::AllBrokers => {}
        }
        check_order(&record.changes)
    }

    fn check_producer_ids(&self, record: ProducerIdsAllocated) -> Result<(), ApplyError> {
        let (want, got) = (self.next_producer_id(), record.first);
        if want != got || record.count == 0 {
            return Err(ApplyError::ProducerIdOrder { want, got });
        }
        let next = self.next_producer_id.checked_add(i64::from(record.count));
        next.map(|_| ()).ok_or(ApplyError::Exhausted)
    }

    fn check_quotas(&self, record: &QuotasChanged) -> Result<(), ApplyError> {
        let changes = &record.changes;
        if changes.is_empty() || !changes.is_sorted_by(|(left, _), (right, _)| left < right) {
            return Err(ApplyError::QuotaOrder);
        }
        let current = self.quotas_of(&record.entity);
        let is_set = |kind| current.is_some_and(|quotas| quotas.contains_key(kind));
        let follows = changes
            .iter()
            .all(|(kind, value)| value.is_some() || is_set(kind));
        follows.then_some(()).ok_or(ApplyError::QuotaMissing)
    }

    /// Joins adjacent ranges, so that the image does not grow with the number of restarts.
    fn skip_incarnations(&mut self, next: Incarnation) {
        let first = std::mem::replace(&mut self.next_incarnation, next.0);
        match self.skipped_incarnations.last_mut() {
            Some(last) if last.end == first => last.end = next.0,
            _ => self.skipped_incarnations.push(first..next.0),
        }
    }

    fn create_topic(&mut self, record: &TopicCreated) {
        let id = record.topic;
        let topic = Topic {
            id,
            name: record.name.clone(),
            created_at: record.created_at,
            partitions: self.new_partitions(&record.assignments),
            configs: record.configs.iter().cloned().collect_map(),
        };
        self.names.insert(topic.name.clone(), id);
        if let Some(key) = collision_key(&topic.name) {
            assert_eq!(self.collision_keys.insert(key, id), None);
        }
        self.topics.insert(id, Arc::new(topic));
    }

    fn delete_topic(&mut self, id: TopicId) {
        let topic = self.topics.remove(&id).expect("checked to be there");
        assert_eq!(self.names.remove(&topic.name), Some(id));
        if let Some(key) = collision_key(&topic.name) {
            assert_eq!(self.collision_keys.remove(&key), Some(id));
        }
        self.remove_tier(id);
        self.partition_count -= topic.partitions.len();
        for partition in &topic.partitions {
            self.loads.remove(partition);
        }
    }

    fn add_partitions(&mut self, record: &PartitionsAdded) {
        let added = self.new_partitions(&record.assignments);
        self.topic_mut(record.topic).partitions.extend(added);
    }

    /// Creates partitions, allocating one incarnation per replica.
    fn new_partitions(&mut self, assignments: &[Vec<NodeId>]) -> Vec<Partition> {
        let mut partitions = Vec::with_capacity(assignments.len());
        for nodes in assignments {
            let first = Incarnation(self.next_incarnation);
            let partition = Partition::created(first, self.first_leader_epoch, nodes);
            let partition = partition.expect("checked to have replicas");
            self.next_incarnation += replicas(nodes);
            self.loads.add(&partition);
            partitions.push(partition);
        }
        self.partition_count += partitions.len();
        partitions
    }

    fn topic_mut(&mut self, id: TopicId) -> &mut Topic {
        Arc::make_mut(self.topics.get_mut(&id).expect("checked to be there"))
    }

    fn change_configs(&mut self, record: &ConfigsChanged) {
        let configs = match record.scope {
            ConfigScope::Topic(id) => &mut self.topic_mut(id).configs,
            ConfigScope::Broker(node) => self.broker_configs.entry(node).or_default(),
            ConfigScope::AllBrokers => &mut self.all_brokers_configs,
        };
        change(configs, &record.changes);
        if let ConfigScope::Broker(node) = record.scope
            && let Entry::Occupied(entry) = self.broker_configs.entry(node)
            && entry.get().is_empty()
        {
            entry.remove();
        }
        if matches!(record.scope, ConfigScope::Broker(_)) {
            self.note_reports();
        }
    }

    fn change_group_configs(&mut self, record: &GroupConfigsChanged) {
        let mut configs = self.group_configs.remove(&record.group).unwrap_or_default();
        change(&mut configs, &record.changes);
        if !configs.is_empty() {
            self.group_configs.insert(record.group.clone(), configs);
        }
    }

    fn change_quotas(&mut self, record: &QuotasChanged) {
        let entities = Arc::make_mut(&mut self.quotas);
        let quotas = entities.entry(record.entity.clone()).or_default();
        for &(kind, value) in &record.changes {
            match value {
                Some(value) => quotas.insert(kind, value),
                None => quotas.remove(&kind),
            };
        }
        if quotas.is_empty() {
            entities.remove(&record.entity);
        }
    }
}

fn replicas(nodes: &[NodeId]) -> u64 {
    u64::try_from(nodes.len()).expect("a length fits 64 bits")
}

/// Returns whether an assignment has between 1 and `BROKERS_MAX` brokers, all distinct.
fn is_valid_assignment(nodes: &[NodeId]) -> bool {
    let distinct: BTreeSet<NodeId> = nodes.iter().copied().collect();
    (1..=BROKERS_MAX).contains(&nodes.len()) && distinct.len() == nodes.len()
}

pub(crate) fn change(configs: &mut Configs, changes: &[(String, Option<String>)]) {
    for (name, value) in changes {
        match value {
            Some(value) => configs.insert(name.clone(), value.clone()),
            None => configs.remove(name),
        };
    }
}

/// Requires strictly ascending names, so that equal changes have the same encoding.
fn check_order<T>(configs: &[(String, T)]) -> Result<(), ApplyError> {
    if configs.is_sorted_by(|(left, _), (right, _)| left < right) {
        Ok(())
    } else {
        Err(ApplyError::ConfigOrder)
    }
}
