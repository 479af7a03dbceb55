//! The coordinator's view of a shard's metadata image.

use std::cell::RefCell;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::{NodeConfig, TopicConfig, group_timing};
use controller::Image;
use controller::acl::{Operation, ResourceType};
use coordinator::{Catalog, GroupId, GroupType, Subscriber, Timing, TopicShape};
use types::{Principal, TopicId, TopicName};

use crate::api::{Caller, on, op};

#[derive(Clone)]
pub(crate) struct ImageCatalog<I = Rc<RefCell<Image>>> {
    pub(super) image: I,
    pub(super) config: Arc<NodeConfig>,
}

impl ImageCatalog {
    /// Returns a copy for another thread. It shares the topics and ACLs with the image.
    pub(super) fn snapshot(&self) -> ImageCatalog<Image> {
        ImageCatalog {
            image: self.image.borrow().clone(),
            config: Arc::clone(&self.config),
        }
    }
}

/// The shard's current image, or a copy.
pub(crate) trait ImageSource {
    fn get(&self) -> impl Deref<Target = Image>;
}

impl ImageSource for Rc<RefCell<Image>> {
    fn get(&self) -> impl Deref<Target = Image> {
        self.borrow()
    }
}

impl ImageSource for Image {
    fn get(&self) -> impl Deref<Target = Self> {
        self
    }
}

impl<I: ImageSource> Catalog for ImageCatalog<I> {
    fn topic(&self, name: &str) -> Option<TopicShape> {
        let image = self.image.get();
        image.topic_named(name).map(|topic| TopicShape {
            id: topic.id,
            partition_count: topic.partitions.len(),
        })
    }

    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        Some(self.image.get().topic(id)?.name.clone())
    }

    fn topic_after(&self, name: Option<&TopicName>) -> Option<TopicName> {
        let image = self.image.get();
        let following = image.topics_from(name.map_or("", TopicName::as_str));
        following
            .map(|it| &it.name)
            .find(|it| Some(*it) != name)
            .cloned()
    }

    fn may_describe(&self, subscriber: &Subscriber, topic: &str) -> bool {
        let caller = Caller::of(
            &self.config,
            subscriber.principal.clone(),
            subscriber.address,
        );
        caller.permits(&self.image.get(), op::Describe, on::Topic(topic))
    }

    fn owner(&self, group: &GroupId) -> Principal {
        let image = self.image.get();
        (image.acls()).owner(Operation::Read, ResourceType::Group, group.as_str())
    }

    fn offsets_retention(&self) -> Option<Duration> {
        self.config.offsets_retention(&self.image.get())
    }

    fn expires_by_time(&self) -> bool {
        self.config.expires_offsets_by_time(&self.image.get())
    }

    fn record_retention(&self, topic: &str) -> Option<Duration> {
        let image = self.image.get();
        let age =
            TopicConfig::effective(&self.config, &image, image.topic_named(topic)?).retention_age();
        Some(age.unwrap_or(Duration::MAX))
    }

    fn timing(&self, group: &GroupId, kind: GroupType, defaults: Timing) -> Timing {
        let image = self.image.get();
        let configs = image.group_configs(group.as_str());
        configs.map_or(defaults, |configs| group_timing(configs, kind, defaults))
    }
}
