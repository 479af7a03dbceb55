//! JoinGroup.

use std::time::Duration;

use crate::error::GroupError;
use crate::event::{Cause, Departure};
use crate::group::{JoinWindow, Member, Phase, milliseconds};
use crate::queues::{LockScope, Task};
use crate::record::{GroupMetadata, Record};
use crate::request::{Join, KnownMember, Request, RequestId, SkipAssignment};
use crate::response::Response;
use crate::rules::scope::{Effect, Replacement, Scope};
use crate::text::{InstanceId, MemberId};

/// The time that a new member may wait for its first generation. It sends no heartbeats until then,
/// so this is the only way to detect that it has died.
///
/// The value is Kafka's `CLASSIC_GROUP_NEW_MEMBER_JOIN_TIMEOUT_MS`.
const NEW_MEMBER_JOIN_TIMEOUT: Duration = Duration::from_mins(5);

impl Scope<'_> {
    /// Handles JoinGroup. The response is usually delayed until the other members have joined.
    pub(crate) fn join(&mut self, request_id: RequestId, join: Box<Join>) {
        if self.persistent.is_provisional() {
            // Without a record of its own, an aborted transaction would remove the group.
            let record = Record::Group {
                group: self.id.clone(),
                value: Some(GroupMetadata::unused(self.now.wall)),
            };
            let resume = Effect::Resume(Task::Request(request_id, Request::Join(join)));
            return self.outbox.write(vec![record], LockScope::Group, resume);
        }
        if !self.accepts_member(&join.member) {
            self.report_departure(&join.member, Departure::GroupFull);
            self.drop_member(&join.member, GroupError::GroupFull);
            return self.reject_join(request_id, MemberId::default(), GroupError::GroupFull);
        }
        if let Some(error) = self.exceeded_limit(&join) {
            return self.reject_join(request_id, MemberId::default(), error);
        }
        if !self.group.supports(&join.protocol_type, &join.protocols) {
            return self.reject_join(request_id, join.member, GroupError::InconsistentProtocol);
        }
        if join.member.is_empty() {
            self.join_without_id(request_id, join);
        } else if self.group.is_pending(&join.member) && join.instance.is_none() {
            let id = join.member.clone();
            self.add_member(request_id, &id, &join);
        } else {
            self.rejoin(request_id, &join);
        }
    }

    fn reject_join(&mut self, request_id: RequestId, member: MemberId, error: GroupError) {
        self.reply(request_id, Response::join_error(member, error));
    }

    /// Returns whether the group's size limit admits this member, like Kafka's
    /// `acceptJoiningMember`.
    ///
    /// During a rebalance only the members that have already rejoined count, so an oversized group
    /// shrinks by rejecting the last ones.
    fn accepts_member(&self, id: &MemberId) -> bool {
        let max = self.settings.group_max_size;
        let member = self.group.member(id);
        match self.group.phase {
            Phase::Empty => true,
            Phase::Preparing(_) => {
                let has_joined = member.is_some_and(|member| member.joining.is_some());
                has_joined || self.group.joining_count() < max
            }
            Phase::Completing | Phase::Stable => member.is_some() || self.group.len() < max,
        }
    }

    /// Returns the error if storing the member's metadata would exceed a memory limit.
    fn exceeded_limit(&self, join: &Join) -> Option<GroupError> {
        let member = self.group.member(&join.member);
        let earlier = member.map_or(0, |member| member.size_bytes(&join.member));
        let size = Member::new(join).size_bytes(&join.member);
        let metadata_bytes = self.group.metadata_bytes() - earlier + size;
        if metadata_bytes > self.settings.group_members_bytes_max.as_usize() {
            Some(GroupError::GroupFull)
        } else if size > earlier + self.capacity.members_bytes {
            Some(GroupError::CoordinatorFull)
        } else {
            None
        }
    }

    fn join_without_id(&mut self, request_id: RequestId, join: Box<Join>) {
        let prefix = join
            .instance
            .as_ref()
            .map_or(join.client_id.as_str(), InstanceId::as_str);
        let id = MemberId::generate(prefix, join.random);
        if let Some(instance) = &join.instance {
            match self.group.member_named(instance).cloned() {
                Some(old) => {
                    let replacement = Replacement { old, new: id, join };
                    self.replace_static_member(request_id, replacement);
                }
                None => self.add_member(request_id, &id, &join),
            }
        } else if join.known_member == KnownMember::Required {
            if self.group.pending_count() >= self.settings.group_pending_max {
                return self.reject_join(request_id, MemberId::default(), GroupError::GroupFull);
            }
            self.group.add_pending(id.clone());
            self.arm_session_for(&id, milliseconds(join.session_timeout_ms));
            self.reject_join(request_id, id, GroupError::MemberIdRequired);
        } else {
            self.add_member(request_id, &id, &join);
        }
    }

    fn add_member(&mut self, request_id: RequestId, id: &MemberId, join: &Join) {
        if let Phase::Preparing(JoinWindow::Initial { has_new_member, .. }) = &mut self.group.phase
        {
            *has_new_member = true;
        }
        let member = Member::new(join);
        self.group.add(id.clone(), member, &join.protocol_type);
        self.group.park_joining(id, request_id);
        self.arm_session_for(id, NEW_MEMBER_JOIN_TIMEOUT);
        self.rebalance_or_complete(Some(id), Cause::Joined(join.reason.clone()));
    }

    /// Handles a join with a member ID that is not pending.
    fn rejoin(&mut self, request_id: RequestId, join: &Join) {
        let id = &join.member;
        if let Err(error) = self.group.check_member(id, join.instance.as_ref()) {
            return self.reject_join(request_id, id.clone(), error);
        }
        let Some(member) = self.group.member(id) else {
            return self.reject_join(request_id, id.clone(), GroupError::UnknownMember);
        };
        let has_same_protocols = member.has_same_protocols(join);
        let is_leader = self.group.is_leader(id);
        let changes_nothing = match self.group.phase {
            // All members have left, so this one must start over without an ID.
            Phase::Empty => {
                return self.reject_join(request_id, id.clone(), GroupError::UnknownMember);
            }
            Phase::Preparing(_) => false,
            // The member may have missed the previous response.
            Phase::Completing => has_same_protocols,
            // A leader rejoins to trigger a rebalance, for example because partitions were added.
            Phase::Stable => has_same_protocols && !is_leader,
        };
        if changes_nothing {
            let joined = self.group.as_joined(id);
            return self.reply(request_id, Response::Join(Ok(joined)));
        }
        // Only the join that starts a rebalance is reported, so the others save the comparison.
        let is_compared = !has_same_protocols && !matches!(self.group.phase, Phase::Preparing(_));
        let topics = is_compared.then(|| self.group.topics_of(id));
        self.group.change(id, |member| member.update(join));
        self.park_join(request_id, id);
        let cause = if topics.is_some_and(|it| it != self.group.topics_of(id)) {
            Cause::Resubscribed(join.reason.clone())
        } else {
            Cause::Rejoined(join.reason.clone())
        };
        self.rebalance_or_complete(Some(id), cause);
    }

    /// Parks a JoinGroup request. An earlier one from the same member, which its client has
    /// abandoned, gets `REBALANCE_IN_PROGRESS`.
    fn park_join(&mut self, request_id: RequestId, id: &MemberId) {
        let earlier = self.group.park_joining(id, request_id);
        let response = Response::join_error(id.clone(), GroupError::RebalanceInProgress);
        self.reply_to_earlier(earlier, response);
    }

    /// Replaces a static member with its restarted instance and fences the old one.
    ///
    /// No rebalance is needed if the group is stable and the elected protocol stays the same. This
    /// follows Kafka's `updateStaticMemberThenRebalanceOrCompleteJoin`, except that the topics must
    /// also stay the same. The inherited assignment would leave a new topic unread.
    fn replace_static_member(&mut self, request_id: RequestId, replacement: Replacement) {
        if self.group.phase == Phase::Stable {
            let mut updated = self.group.clone();
            updated.replace(&replacement.old, &replacement.new, &replacement.join);
            if Some(updated.elect_protocol()) == self.group.protocol
                && updated.topics_of(&replacement.new) == self.group.topics_of(&replacement.old)
            {
                let metadata = updated.as_metadata(|_, member| member.assignment.clone());
                let record = Record::Group {
                    group: self.id.clone(),
                    value: Some(metadata),
                };
                let effect = Effect::Replace(Box::new(replacement), Some(request_id));
                return self.outbox.write(vec![record], LockScope::Group, effect);
            }
        }
        self.install(&replacement);
        self.park_join(request_id, &replacement.new);
        match self.group.phase {
            Phase::Stable | Phase::Completing => {
                let cause = Cause::Joined(replacement.join.reason.clone());
                self.prepare_rebalance(self.participant(&replacement.new), cause);
            }
            Phase::Preparing(_) | Phase::Empty => self.complete_if_all_joined(),
        }
    }

    /// Swaps in the new instance of a static member and fences the parked requests of the old one.
    fn install(&mut self, replacement: &Replacement) {
        let Replacement { old, new, join, .. } = replacement;
        self.report_departure(old, Departure::Replaced);
        let replaced = self.group.replace(old, new, join);
        self.cancel_session(old);
        self.arm_session(new);
        if let Some(replaced) = replaced {
            let fenced = GroupError::FencedInstance;
            let response = Response::join_error(old.clone(), fenced);
            self.reply_to_earlier(replaced.joining, response);
            self.reply_to_earlier(replaced.syncing, Response::Sync(Err(fenced)));
        }
    }

    /// Completes the replacement of a static member once its record is durable.
    pub(crate) fn finish_replacement(
        &mut self,
        replacement: &Replacement,
        request_id: Option<RequestId>,
    ) {
        let previous_leader = self.group.leader.clone();
        self.install(replacement);
        let Some(request_id) = request_id else {
            return;
        };
        let mut joined = self.group.as_joined(&replacement.new);
        match replacement.join.skip_assignment {
            SkipAssignment::Supported => {
                joined.skip_assignment = self.group.is_leader(&replacement.new);
            }
            // An old client that saw itself as the leader would compute an assignment that no
            // member fetches, so report the previous leader.
            SkipAssignment::Unsupported => {
                joined.leader = previous_leader;
                joined.members.clear();
            }
        }
        self.reply(request_id, Response::Join(Ok(joined)));
    }
}
