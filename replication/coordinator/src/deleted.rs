//! Deleted topics, and the committed offsets that must be deleted with them.

use std::collections::BTreeMap;
use std::sync::Arc;

use types::{PartitionIndex, TopicId, TopicName};

use crate::record::{CommittedOffset, Offsets};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDeleted {
    pub topic: TopicName,
    /// Offsets committed for another topic with the same name are kept.
    pub topic_id: TopicId,
    /// Whether a new topic already has the same name. If so, offsets committed without a topic ID
    /// are kept.
    pub is_replaced: bool,
}

impl TopicDeleted {
    fn covers(&self, committed: &CommittedOffset) -> bool {
        let id = committed.topic_id;
        id == self.topic_id || (id.is_zero() && !self.is_replaced)
    }
}

/// A set of deleted topics, sorted by name. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicsDeleted(Arc<[TopicDeleted]>);

impl FromIterator<TopicDeleted> for TopicsDeleted {
    fn from_iter<T: IntoIterator<Item = TopicDeleted>>(deleted: T) -> Self {
        let mut deleted: Vec<TopicDeleted> = deleted.into_iter().collect();
        deleted.sort_by(|a, b| a.topic.cmp(&b.topic));
        Self(deleted.into())
    }
}

impl TopicsDeleted {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether this committed offset must be deleted.
    pub(crate) fn covers(&self, topic: &TopicName, committed: &CommittedOffset) -> bool {
        self.named(topic).iter().any(|it| it.covers(committed))
    }

    /// Returns whether `offsets` contains the name of any deleted topic.
    pub(crate) fn affects(&self, offsets: &Offsets) -> bool {
        self.affected(offsets).next().is_some()
    }

    /// Returns the entries of `offsets` that have the name of a deleted topic.
    ///
    /// The cost is linear in the smaller of the two collections and logarithmic in the larger one.
    pub(crate) fn affected<'a>(
        &'a self,
        offsets: &'a Offsets,
    ) -> impl Iterator<Item = (&'a TopicName, &'a BTreeMap<PartitionIndex, CommittedOffset>)> {
        let by_name = self.0.len() < offsets.len();
        let names = self.0.chunk_by(|a, b| a.topic == b.topic);
        let names = names.take(if by_name { usize::MAX } else { 0 });
        let looked_up = names.filter_map(|same| offsets.get_key_value(&same.first()?.topic));
        let all = offsets.iter().take(if by_name { 0 } else { usize::MAX });
        looked_up.chain(all.filter(|(topic, _)| !self.named(topic).is_empty()))
    }

    /// Returns the deleted topics with this name.
    fn named(&self, topic: &TopicName) -> &[TopicDeleted] {
        let first = self.0.partition_point(|it| it.topic < *topic);
        let rest = self.0.get(first..).unwrap_or_default();
        let count = rest.partition_point(|it| it.topic == *topic);
        rest.get(..count).unwrap_or_default()
    }
}
