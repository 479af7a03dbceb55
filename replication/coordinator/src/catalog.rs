//! The coordinator's view of the cluster's metadata.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use types::{Principal, TopicId, TopicName};

use crate::assignor::TopicShape;
use crate::settings::{GroupType, Timing};
use crate::text::GroupId;

/// The number of changed topics above which all of them are checked instead.
const CHANGED_TOPICS_MAX: usize = 256;

/// The client on whose behalf a pattern is resolved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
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

impl CatalogChange {
    /// Adds a change to those that are pending.
    pub(crate) fn merge(pending: &mut Option<Self>, change: &Self) {
        *pending = Some(match (pending.take(), change) {
            (None, Self::Topics(new)) if new.len() <= CHANGED_TOPICS_MAX => change.clone(),
            (Some(Self::Topics(mut old)), Self::Topics(new))
                if old.len() + new.len() <= CHANGED_TOPICS_MAX =>
            {
                Arc::make_mut(&mut old).extend(new.iter().cloned());
                Self::Topics(old)
            }
            _ => Self::Everything,
        });
    }
}

/// A view of the current metadata. The caller reports changes with `Coordinator::catalog_changed`.
pub trait Catalog {
    fn topic(&self, name: &str) -> Option<TopicShape>;

    fn topic_name(&self, id: TopicId) -> Option<TopicName>;

    /// Returns the name that follows `name` in sorted order, or the first one.
    fn topic_after(&self, name: Option<&TopicName>) -> Option<TopicName>;

    /// Returns whether the ACLs let `subscriber` describe a topic.
    fn may_describe(&self, _subscriber: &Subscriber, _topic: &str) -> bool {
        true
    }

    /// Returns the user toward whose share a group counts if its creator is not known.
    fn owner(&self, _group: &GroupId) -> Principal {
        Principal::ANONYMOUS
    }

    /// Returns `offsets.retention.minutes` if it is set.
    fn offsets_retention(&self) -> Option<Duration> {
        None
    }

    /// Returns whether [`Self::offsets_retention`] alone decides, whatever records a topic has.
    fn expires_by_time(&self) -> bool {
        self.offsets_retention().is_some()
    }

    /// Returns the age up to which a topic keeps its records, which is [`Duration::MAX`] if it has no
    /// such limit. Returns `None` if the topic does not exist.
    fn record_retention(&self, _topic: &str) -> Option<Duration> {
        None
    }

    /// Returns `defaults` with the group's own configs applied.
    fn timing(&self, _group: &GroupId, _kind: GroupType, defaults: Timing) -> Timing {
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

    fn topic_after(&self, _: Option<&TopicName>) -> Option<TopicName> {
        None
    }
}
