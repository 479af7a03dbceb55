//! The part of a group that exists only in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use types::{Monotonic, Principal, TopicPartition};

use crate::catalog::{CatalogChange, Subscriber};
use crate::consumer::resolution::Views;
use crate::consumer::state::ConsumerState;
use crate::record::{ConsumerRecord, Partitions};
use crate::text::{InstanceId, MemberId, Text};

#[derive(Clone, Debug, Default)]
pub(crate) struct ConsumerGroup {
    /// The persistent state with the write in flight already applied.
    pub(crate) state: ConsumerState,
    /// Set for a share group: the highest sequence number that each partition has had in a Store
    /// since the group's last Open. This covers the Stores in flight.
    pub(crate) sequences: Option<BTreeMap<TopicPartition, i64>>,
    /// The client behind each member with a pattern. A new coordinator learns it from a heartbeat.
    pub(crate) subscribers: BTreeMap<MemberId, Subscriber>,
    /// The users of the members that have told this coordinator something new, for its events.
    pub(crate) users: BTreeMap<MemberId, Principal>,
    /// The result of the last job for each pattern.
    pub(crate) views: BTreeMap<Text, Views>,
    /// The memory of `views`.
    pub(crate) views_bytes: usize,
    /// Whether the latest job resolves a pattern. The next one builds on its views.
    pub(crate) has_views: bool,
    /// Whether `views` lacks topics because of a memory limit.
    pub(crate) is_truncated: bool,
    /// The changes since the last job started.
    pub(crate) change: Option<CatalogChange>,
    pub(crate) has_new_subscriber: bool,
    /// Set while a job runs. Dropping it abandons the job.
    pub(crate) ticket: Option<Arc<()>>,
    pub(crate) unwritten: Unwritten,
    /// The time since which a member has waited for partitions of others.
    pub(crate) waiting_since: BTreeMap<MemberId, Monotonic>,
    /// Classic members that have joined, but not yet sent SyncGroup.
    pub(crate) unsynced: BTreeSet<MemberId>,
}

/// The part of a job's result that is left for later batches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unwritten {
    pub(crate) patterns: Vec<ConsumerRecord>,
    pub(crate) targets: Vec<(MemberId, Option<InstanceId>, Arc<Partitions>)>,
    /// The assignment epoch, which is written last.
    pub(crate) epoch: Option<i32>,
    /// Whether only topics have changed, so that any new one is younger than its subscription.
    pub(crate) is_for_topics: bool,
}

impl ConsumerGroup {
    pub(crate) fn new(state: ConsumerState, is_share: bool) -> Self {
        Self {
            state,
            sequences: is_share.then(BTreeMap::new),
            ..Self::default()
        }
    }

    pub(crate) fn is_share(&self) -> bool {
        self.sequences.is_some()
    }

    /// Returns the memory that counts against the limit.
    pub(crate) fn size_bytes(&self) -> usize {
        self.state.size_bytes() + self.patterns_bytes() - self.state.matches_bytes()
    }

    /// Returns the part of [`Self::size_bytes`] that the topics of patterns take. Views share their
    /// names with the stored matches, and are larger only if members have different permissions.
    pub(crate) fn patterns_bytes(&self) -> usize {
        self.views_bytes.max(self.state.matches_bytes())
    }

    /// Views outlast their members until the next job, and would be stale for one that returns.
    pub(crate) fn is_affected_by(&self, change: &CatalogChange) -> bool {
        self.has_views || self.state.is_affected_by(change)
    }

    pub(crate) fn note_change(&mut self, change: &CatalogChange) {
        CatalogChange::merge(&mut self.change, change);
    }

    pub(crate) fn needs_job(&self) -> bool {
        self.change.is_some()
            || self.has_new_subscriber
            || self.state.assignment_epoch() < self.state.group_epoch()
    }
}
