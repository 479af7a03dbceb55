//! The coordinator's view of the cluster's metadata.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use types::{Principal, TopicId, TopicName};

use crate::assignor::TopicShape;
use crate::settings::Timing;
use crate::text::GroupId;

/// The client on whose behalf a pattern is resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscriber {
    pub principal: Principal,
    pub address: IpAddr,
}

/// A change of the metadata that may affect assignments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatalogChange {
    /// These topics were created, deleted or given more partitions.
    Topics(Arc<BTreeSet<TopicName>>),
    /// Anything may have changed, including the ACLs.
    Everything,
}

/// A view of the current metadata. The caller reports changes with `Coordinator::catalog_changed`.
pub trait Catalog {
    fn topic(&self, name: &str) -> Option<TopicShape>;

    fn topic_name(&self, id: TopicId) -> Option<TopicName>;

    fn topic_names(&self) -> Vec<TopicName>;

    /// Returns whether the ACLs let `subscriber` describe a topic.
    fn may_describe(&self, _subscriber: &Subscriber, _topic: &str) -> bool {
        true
    }

    /// Returns `defaults` with the group's own configs applied.
    fn timing(&self, _group: &GroupId, defaults: Timing) -> Timing {
        defaults
    }
}

/// A cluster without topics.
impl Catalog for () {
    fn topic(&self, _: &str) -> Option<TopicShape> {
        None
    }

    fn topic_name(&self, _: TopicId) -> Option<TopicName> {
        None
    }

    fn topic_names(&self) -> Vec<TopicName> {
        Vec::new()
    }
}
