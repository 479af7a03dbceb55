//! The coordinator's view of a shard's metadata image.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use controller::Image;
use coordinator::{Catalog, GroupId, Subscriber, Timing, TopicShape};
use types::{TopicId, TopicName};

use crate::api::{Caller, on, op};
use crate::config::{NodeConfig, group_timing};

#[derive(Clone)]
pub(super) struct ImageCatalog {
    pub(super) image: Rc<RefCell<Image>>,
    pub(super) config: Arc<NodeConfig>,
}

impl Catalog for ImageCatalog {
    fn topic(&self, name: &str) -> Option<TopicShape> {
        let image = self.image.borrow();
        image.topic_named(name).map(|topic| TopicShape {
            id: topic.id,
            partition_count: topic.partitions.len(),
        })
    }

    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        Some(self.image.borrow().topic(id)?.name.clone())
    }

    fn topic_names(&self) -> Vec<TopicName> {
        let image = self.image.borrow();
        image.topics().map(|topic| topic.name.clone()).collect()
    }

    fn may_describe(&self, subscriber: &Subscriber, topic: &str) -> bool {
        let caller = Caller::of(
            &self.config,
            subscriber.principal.clone(),
            subscriber.address,
        );
        caller.permits(&self.image.borrow(), op::Describe, on::Topic(topic))
    }

    fn timing(&self, group: &GroupId, defaults: Timing) -> Timing {
        let image = self.image.borrow();
        let configs = image.group_configs(group.as_str());
        configs.map_or(defaults, |configs| group_timing(configs, defaults))
    }
}
