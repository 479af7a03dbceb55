//! One change of a group, from the first record to the write, and the timers of members.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::{Principal, TopicId};

use crate::consumer::{ConsumerGroup, is_reconciled, reconcile};
use crate::error::GroupError;
use crate::event::{Cause, Departure, Event, Participant};
use crate::group::milliseconds;
use crate::mutants::{self, Mutant};
use crate::queues::LockScope;
use crate::record::{
    ConsumerRecord, CurrentAssignment, MemberState, Partitions, Record, Subscription, text_bytes,
};
use crate::request::RequestId;
use crate::response::Response;
use crate::rules::scope::{Effect, Scope};
use crate::settings::{GroupType, Timing};
use crate::text::{InstanceId, MemberId};
use crate::timers::TimerKey;

/// The maximum number of different patterns in a group.
const PATTERNS_MAX: usize = 100;

/// The size limit of one member's subscription, so that its record fits in a batch.
const SUBSCRIPTION_BYTES_MAX: usize = 1 << 20;

pub(super) struct Draft<'d, 'a> {
    pub(super) scope: &'d mut Scope<'a>,
    pub(super) group: &'d mut ConsumerGroup,
    pub(super) records: Vec<Record>,
    replies: Vec<(RequestId, Response)>,
    /// Whether the members or their subscriptions have changed, which raises the group epoch.
    pub(super) has_new_input: bool,
    /// The members whose subscription or principal has changed in this draft.
    pub(super) resubscribed: BTreeSet<MemberId>,
    /// The topics to which a share group subscribes for the first time in this draft.
    pub(super) new_topics: BTreeSet<TopicId>,
    size_before: usize,
}

impl Scope<'_> {
    /// Runs a rule on a group of the consumer protocol, and writes its records. Does nothing for a
    /// classic group.
    pub(super) fn draft(&mut self, rule: impl FnOnce(&mut Draft<'_, '_>)) {
        let Some(mut group) = self.group.consumer.take() else {
            return;
        };
        let mut draft = Draft {
            size_before: group.state.size_bytes(),
            scope: self,
            group: &mut group,
            records: Vec::new(),
            replies: Vec::new(),
            has_new_input: false,
            resubscribed: BTreeSet::new(),
            new_topics: BTreeSet::new(),
        };
        rule(&mut draft);
        let (records, mut replies) = (draft.records, draft.replies);
        self.group.consumer = Some(group);
        if records.is_empty() || mutants::is_on(Mutant::HeartbeatBeforeDurable) {
            self.outbox.replies.append(&mut replies);
        }
        if !records.is_empty() {
            let effect = Effect::Respond(replies);
            self.outbox.write(records, LockScope::Group, effect);
        }
    }
}

impl Draft<'_, '_> {
    pub(super) fn push(&mut self, record: ConsumerRecord) {
        self.group.state.apply(&record);
        let record = Record::of_members(self.scope.id, self.group.is_share(), record);
        self.records.push(record);
    }

    /// Responds once the records of this draft are durable.
    pub(super) fn reply(&mut self, request_id: RequestId, response: Response) {
        self.replies.push((request_id, response));
    }

    pub(super) fn timing(&self) -> Timing {
        let (settings, catalog) = (self.scope.settings, self.scope.catalog);
        if self.group.is_share() {
            catalog.timing(self.scope.id, GroupType::Share, settings.share.timing)
        } else {
            catalog.timing(self.scope.id, GroupType::Consumer, settings.consumer.timing)
        }
    }

    /// Finds the sender of a request.
    pub(super) fn member(
        &self,
        id: &MemberId,
        instance: Option<&InstanceId>,
    ) -> Result<Arc<Subscription>, GroupError> {
        let state = &self.group.state;
        match instance.map(|instance| state.member_named(instance)) {
            Some(None) => Err(GroupError::UnknownMember),
            Some(Some(owner)) if owner != id => Err(GroupError::FencedInstance),
            _ => (state.members.get(id).cloned()).ok_or(GroupError::UnknownMember),
        }
    }

    /// Stores a member's subscription. If `known` is another member, `id` takes over its
    /// partitions. Changes nothing if that exceeds a limit.
    pub(super) fn subscribe(
        &mut self,
        id: &MemberId,
        known: Option<&MemberId>,
        mut new: Subscription,
        user: &Principal,
    ) -> Result<(), GroupError> {
        let old = known.and_then(|known| self.group.state.members.get(known).cloned());
        self.check_limits(old.as_deref(), &new)?;
        if let Some(shared) = self.group.state.shared_list(&new.topics) {
            new.topics = Arc::clone(shared);
        }
        self.group.users.insert(id.clone(), user.clone());
        if old.as_ref().is_none_or(|old| {
            (&old.topics, &old.pattern, &old.assignor) != (&new.topics, &new.pattern, &new.assignor)
        }) {
            let cause = match old {
                Some(_) => Cause::Resubscribed(None),
                None => Cause::Joined(None),
            };
            self.report_rebalance(Some(self.participant(id, &new)), cause);
            self.has_new_input = true;
            self.resubscribed.insert(id.clone());
        }
        if new.pattern.is_none() {
            self.group.subscribers.remove(id);
        }
        if let Some(known) = known.filter(|known| *known != id) {
            let target = self.group.state.targets.get(known).cloned();
            let mut current = (*self.group.state.current(known)).clone();
            (current.epoch, current.previous_epoch) = (0, 0);
            self.report_departure(known, Departure::Replaced);
            self.delete(known);
            self.push(ConsumerRecord::Member(id.clone(), Some(Arc::new(new))));
            self.push(ConsumerRecord::Target(id.clone(), target));
            self.push(ConsumerRecord::Current(id.clone(), Some(Arc::new(current))));
        } else if old.as_deref() != Some(&new) {
            self.push(ConsumerRecord::Member(id.clone(), Some(Arc::new(new))));
        }
        Ok(())
    }

    fn check_limits(
        &self,
        old: Option<&Subscription>,
        new: &Subscription,
    ) -> Result<(), GroupError> {
        let state = &self.group.state;
        let size_max = if self.group.is_share() {
            self.scope.settings.share.group_max_size
        } else {
            self.scope.settings.consumer.group_max_size
        };
        let is_full = state.members.len() >= size_max;
        let is_new_pattern = |it: &_| !state.patterns_in_use.contains_key(it);
        let adds_pattern = new.pattern.as_ref().is_some_and(is_new_pattern);
        // Most heartbeats leave the list as it is, and must not take time for its length.
        let is_same_list = old.is_some_and(|it| Arc::ptr_eq(&it.topics, &new.topics));
        let list_bytes = if is_same_list {
            0
        } else {
            text_bytes(new.topics.iter())
        };
        if (is_full && old.is_none())
            || (adds_pattern && state.patterns_in_use.len() >= PATTERNS_MAX)
            || new.size_bytes() + list_bytes > SUBSCRIPTION_BYTES_MAX
        {
            return Err(GroupError::GroupFull);
        }
        let unshared = state.shared_list(&new.topics).map_or(list_bytes, |_| 0);
        let replaced = old
            .filter(|_| !is_same_list)
            .map(|it| state.unshared_bytes(&it.topics));
        let freed = old.map_or(0, Subscription::size_bytes) + replaced.unwrap_or(0);
        let added = (new.size_bytes() + unshared).saturating_sub(freed);
        let drafted = state.size_bytes().saturating_sub(self.size_before);
        if added > self.scope.capacity.members_bytes.saturating_sub(drafted)
            || (self.group.is_share() && !is_same_list && !self.has_room_for_topics(new))
        {
            return Err(GroupError::CoordinatorFull);
        }
        Ok(())
    }

    /// A share group keeps a record for each topic that it has ever subscribed to.
    fn has_room_for_topics(&self, member: &Subscription) -> bool {
        let (known, room) = (&self.scope.shares().topics, self.scope.share_room());
        let shapes = (member.topics.iter()).filter_map(|it| self.scope.catalog.topic(it.as_str()));
        member.topics.len() <= room
            || shapes.filter(|it| !known.contains_key(&it.id)).count() <= room
    }

    /// Removes a member and frees its partitions.
    pub(super) fn remove(&mut self, id: &MemberId, reason: Departure) {
        self.report_departure(id, reason.clone());
        if !std::mem::replace(&mut self.has_new_input, true) {
            let member = self.group.state.members.get(id);
            let member = member.map(|it| self.participant(id, it));
            self.report_rebalance(member, Cause::Left(reason));
        }
        self.delete(id);
    }

    pub(super) fn report_departure(&mut self, id: &MemberId, reason: Departure) {
        if let Some(member) = self.group.state.members.get(id) {
            let event = Event::MemberLeft {
                group: self.scope.id.clone(),
                member: self.participant(id, member),
                reason,
            };
            self.scope.outbox.events.push(event);
        }
    }

    /// Reports that the group epoch is about to rise.
    pub(super) fn report_rebalance(&mut self, member: Option<Participant>, cause: Cause) {
        self.scope.outbox.events.push(Event::Rebalance {
            group: self.scope.id.clone(),
            group_type: if self.group.is_share() {
                GroupType::Share
            } else {
                GroupType::Consumer
            },
            generation: self.group.state.group_epoch(),
            member,
            cause,
        });
    }

    fn participant(&self, id: &MemberId, member: &Subscription) -> Participant {
        Participant {
            id: id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            user: self.group.users.get(id).cloned(),
        }
    }

    fn delete(&mut self, id: &MemberId) {
        self.push(ConsumerRecord::Current(id.clone(), None));
        self.push(ConsumerRecord::Target(id.clone(), None));
        self.push(ConsumerRecord::Member(id.clone(), None));
        self.group.waiting_since.remove(id);
        self.group.unsynced.remove(id);
        self.group.subscribers.remove(id);
        self.group.users.remove(id);
        self.scope.cancel_session(id);
        self.cancel_rebalance(id);
    }

    /// Returns a member's next assignment, or `None` if it stays the same.
    pub(super) fn next_assignment(
        &self,
        id: &MemberId,
        reported: Option<&Partitions>,
    ) -> Option<CurrentAssignment> {
        let (state, catalog) = (&self.group.state, self.scope.catalog);
        if is_reconciled(state, id) && !self.resubscribed.contains(id) {
            return None;
        }
        let member = state.members.get(id)?;
        let is_matched = |name: &str| {
            let matches = member.pattern.as_ref().map(|it| state.patterns.get(it));
            let subscriber = self.group.subscribers.get(id);
            matches.is_some_and(|it| it.is_none_or(|it| it.topics.contains(name)))
                && subscriber.is_none_or(|it| catalog.may_describe(it, name))
        };
        let may_have = |topic| {
            let name = catalog.topic_name(topic);
            name.is_none_or(|it| member.topics.contains(it.as_str()) || is_matched(it.as_str()))
        };
        reconcile(state, id, reported, may_have)
    }

    /// Moves a member towards its target. Returns whether its assignment has changed in any way.
    pub(super) fn advance(&mut self, id: &MemberId, reported: Option<&Partitions>) -> bool {
        let Some(next) = self.next_assignment(id, reported) else {
            return false;
        };
        let now = self.scope.now.monotonic;
        if next.state == MemberState::Unreleased {
            self.group.waiting_since.entry(id.clone()).or_insert(now);
        } else if let Some(since) = self.group.waiting_since.remove(id) {
            self.scope.outbox.handovers.push(now.since(since));
        }
        self.cancel_rebalance(id);
        if next.state == MemberState::Unrevoked {
            self.arm_rebalance(id);
        }
        self.push(ConsumerRecord::Current(id.clone(), Some(Arc::new(next))));
        true
    }

    pub(super) fn arm_session(&mut self, id: &MemberId) {
        if let Some(member) = self.group.state.members.get(id) {
            let timeout = match &member.classic {
                Some(classic) => milliseconds(classic.session_timeout_ms),
                None => self.timing().session_timeout,
            };
            self.scope.arm_session_for(id, timeout);
        }
    }

    /// Starts the time in which a member must revoke, join or sync, unless it is already running.
    pub(super) fn arm_rebalance(&mut self, id: &MemberId) {
        let key = TimerKey::Rebalance(self.scope.id.clone(), id.clone());
        if let Some(member) = self.group.state.members.get(id)
            && !self.scope.timers.is_set(&key)
        {
            let timeout = milliseconds(member.rebalance_timeout_ms);
            let deadline = self.scope.now.monotonic.after(timeout);
            self.scope.timers.set(key, deadline);
        }
    }

    pub(super) fn cancel_rebalance(&mut self, id: &MemberId) {
        let key = TimerKey::Rebalance(self.scope.id.clone(), id.clone());
        self.scope.timers.cancel(&key);
    }

    /// Starts the timers of all members anew.
    pub(super) fn arm_all(&mut self) {
        self.scope.timers.cancel_group(self.scope.id);
        let ids: Vec<MemberId> = self.group.state.members.keys().cloned().collect();
        for id in &ids {
            self.arm_session(id);
            if !self.group.state.current(id).revoking.is_empty() {
                self.arm_rebalance(id);
            }
        }
    }
}
