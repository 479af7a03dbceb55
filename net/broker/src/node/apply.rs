//! The topics and partitions that metadata records change, so that a shard visits no others.

use std::collections::BTreeSet;
use std::rc::Rc;

use controller::image::Topic;
use controller::record::ConfigScope;
use controller::{Image, Record};
use types::{NodeId, TopicId, TopicPartition};

use crate::config::{NodeConfig, TopicConfig, is_internal};

/// What a shard must compare with the image after a batch of records.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Touched {
    /// Topics that are new, deleted, or have other configs or more partitions.
    pub(super) topics: BTreeSet<TopicId>,
    /// Partitions that have another leader or other replicas.
    pub(super) partitions: BTreeSet<TopicPartition>,
    /// Whether the defaults of this node's topics have changed.
    pub(super) defaults: bool,
    /// Whether a broker has registered, left, or was fenced or unfenced.
    pub(super) brokers: bool,
}

impl Touched {
    pub(super) fn contains(&self, id: TopicPartition) -> bool {
        self.partitions.contains(&id) || self.topics.contains(&id.topic)
    }

    /// Adds the effects of a record on a shard of `node`.
    pub(super) fn note(&mut self, record: &Record, node: NodeId) {
        match record {
            Record::TopicCreated(created) => self.topics.extend([created.topic]),
            Record::TopicDeleted { topic } => self.topics.extend([topic]),
            Record::PartitionsAdded(added) => self.topics.extend([added.topic]),
            Record::PartitionsChanged(changes) => {
                self.partitions.extend(changes.iter().map(|it| it.id));
            }
            Record::ConfigsChanged(changed) => match changed.scope {
                ConfigScope::Topic(topic) => self.topics.extend([topic]),
                ConfigScope::Broker(broker) => self.defaults |= broker == node,
                ConfigScope::AllBrokers => self.defaults = true,
            },
            Record::BrokerRegistered { .. } | Record::BrokerChanged(_) => self.brokers = true,
            Record::BrokerUnregistered { node: broker, .. } => {
                self.brokers = true;
                // Its configs go with it.
                self.defaults |= *broker == node;
            }
            Record::LevelRaised { .. }
            | Record::ProducerIdsAllocated(_)
            | Record::QuotasChanged(_)
            | Record::IncarnationsSkipped { .. }
            | Record::LeaderEpochsSkipped { .. } => {}
        }
    }
}

/// Works out the configuration of many topics of one image. All that set nothing share one value.
pub(super) struct TopicConfigs<'a> {
    node: &'a NodeConfig,
    image: &'a Image,
    plain: Option<Rc<TopicConfig>>,
}

impl<'a> TopicConfigs<'a> {
    pub(super) fn new(node: &'a NodeConfig, image: &'a Image) -> Self {
        let plain = None;
        Self { node, image, plain }
    }

    pub(super) fn of(&mut self, topic: &Topic) -> Rc<TopicConfig> {
        let effective = || Rc::new(TopicConfig::effective(self.node, self.image, topic));
        if topic.configs.is_empty() && !is_internal(topic.name.as_str()) {
            Rc::clone(self.plain.get_or_insert_with(effective))
        } else {
            effective()
        }
    }
}
