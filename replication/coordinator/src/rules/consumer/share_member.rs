//! The assignment of a share group's member, which has only partitions whose start is stored (D6).

use std::sync::Arc;

use types::{TimestampMs, TopicPartition};

use crate::consumer::{is_reconciled, take_target};
use crate::record::{ConsumerRecord, CurrentAssignment};
use crate::request::ConsumerHeartbeat;
use crate::rules::consumer::draft::Draft;
use crate::text::MemberId;

impl Draft<'_, '_> {
    /// Returns the sender's next assignment, or `None` if it stays the same.
    pub(super) fn next_share_assignment(
        &self,
        beat: &ConsumerHeartbeat,
    ) -> Option<CurrentAssignment> {
        let (state, id) = (&self.group.state, &beat.member);
        if is_reconciled(state, id) && !self.resubscribed.contains(id) {
            return None;
        }
        let member = state.members.get(id)?;
        let current = state.current(id);
        take_target(state, id, |partition| {
            let name = self.scope.catalog.topic_name(partition.topic);
            // A member keeps what release 0.5.0 has given it, since its leader may hold the start.
            let is_ready = !beat.awaits_starts
                || current.assigned.contains_key(&partition)
                || self.scope.shares().has_start(partition);
            is_ready && name.is_none_or(|it| member.topics.contains(it.as_str()))
        })
    }

    /// Moves the sender towards its target. Returns whether its assignment has changed in any way.
    pub(super) fn advance_share(&mut self, beat: &ConsumerHeartbeat) -> bool {
        let Some(next) = self.next_share_assignment(beat) else {
            return false;
        };
        let id = beat.member.clone();
        self.group.waiting_since.remove(&id);
        self.push(ConsumerRecord::Current(id, Some(Arc::new(next))));
        true
    }

    /// Returns whether a member has fewer partitions than its target, in constant time.
    pub(super) fn lacks_target(&self, id: &MemberId) -> bool {
        let state = &self.group.state;
        let target = state.targets.get(id);
        target.is_some_and(|it| state.current(id).assigned.len() < it.len())
    }

    /// Lists the partitions of a member's target that have no start.
    pub(super) fn unstarted(&self, id: &MemberId) -> Vec<(TopicPartition, TimestampMs)> {
        let shares = self.scope.shares();
        let target = self.group.state.targets.get(id);
        let all = target.into_iter().flat_map(|it| it.iter().copied());
        let with_time = |it: TopicPartition| {
            let stored = shares.topics.get(&it.topic).and_then(|it| it.subscribed_at);
            (it, stored.unwrap_or(self.scope.now.expiry))
        };
        let missing = all.filter(|it| !shares.has_start(*it));
        missing.map(with_time).collect()
    }
}
