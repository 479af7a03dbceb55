//! JoinGroup.

use std::time::Duration;

use crate::error::GroupError;
use crate::group::{Gathering, Member, Phase, milliseconds};
use crate::lanes::Hold;
use crate::record::Record;
use crate::request::{Join, KnownMember, SkipAssignment, Token};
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
    pub(crate) fn join(&mut self, token: Token, join: Box<Join>) {
        if !self.has_seat_for(&join.member) {
            self.drop_member(&join.member, GroupError::GroupFull);
            return self.refuse_join(token, MemberId::default(), GroupError::GroupFull);
        }
        if let Some(error) = self.overflow(&join) {
            return self.refuse_join(token, MemberId::default(), error);
        }
        if !self.group.supports(&join.protocol_type, &join.protocols) {
            return self.refuse_join(token, join.member, GroupError::InconsistentProtocol);
        }
        if join.member.is_empty() {
            self.join_unnamed(token, join);
        } else if self.group.is_pending(&join.member) && join.instance.is_none() {
            let id = join.member.clone();
            self.add_member(token, &id, &join);
        } else {
            self.join_again(token, &join);
        }
    }

    fn refuse_join(&mut self, token: Token, member: MemberId, error: GroupError) {
        self.reply(token, Response::refused_join(member, error));
    }

    /// Returns whether the group's size limit admits this member, like Kafka's
    /// `acceptJoiningMember`.
    ///
    /// During a rebalance only the members that have already rejoined count, so an oversized group
    /// shrinks by rejecting the last ones.
    fn has_seat_for(&self, id: &MemberId) -> bool {
        let max = self.settings.group_max_size;
        let member = self.group.member(id);
        match self.group.phase {
            Phase::Empty => true,
            Phase::Preparing(_) => {
                let waits = member.is_some_and(|member| member.joining.is_some());
                waits || self.group.joining_count() < max
            }
            Phase::Completing | Phase::Stable => member.is_some() || self.group.len() < max,
        }
    }

    /// Returns the error if storing the member's metadata would exceed a memory limit.
    fn overflow(&self, join: &Join) -> Option<GroupError> {
        let member = self.group.member(&join.member);
        let earlier = member.map_or(0, |member| member.size_bytes(&join.member));
        let said = Member::new(join).size_bytes(&join.member);
        let said_bytes = self.group.said_bytes() - earlier + said;
        if said_bytes > self.settings.group_members_bytes_max.as_usize() {
            Some(GroupError::GroupFull)
        } else if said > earlier + self.room.members_bytes {
            Some(GroupError::CoordinatorFull)
        } else {
            None
        }
    }

    fn join_unnamed(&mut self, token: Token, join: Box<Join>) {
        let prefix = join
            .instance
            .as_ref()
            .map_or(join.client_id.as_str(), InstanceId::as_str);
        let id = MemberId::generate(prefix, join.random);
        if let Some(instance) = &join.instance {
            match self.group.member_named(instance).cloned() {
                Some(old) => {
                    let replacement = Replacement {
                        old,
                        new: id,
                        join,
                        token,
                    };
                    self.replace_static_member(replacement);
                }
                None => self.add_member(token, &id, &join),
            }
        } else if join.known_member == KnownMember::Required {
            if self.group.pending_count() >= self.settings.group_pending_max {
                return self.refuse_join(token, MemberId::default(), GroupError::GroupFull);
            }
            self.group.add_pending(id.clone());
            self.arm_session_for(&id, milliseconds(join.session_timeout_ms));
            self.refuse_join(token, id, GroupError::MemberIdRequired);
        } else {
            self.add_member(token, &id, &join);
        }
    }

    fn add_member(&mut self, token: Token, id: &MemberId, join: &Join) {
        if let Phase::Preparing(Gathering::Initial { has_new_member, .. }) = &mut self.group.phase {
            *has_new_member = true;
        }
        let member = Member::new(join);
        self.group.add(id.clone(), member, &join.protocol_type);
        self.group.park_joining(id, token);
        self.arm_session_for(id, NEW_MEMBER_JOIN_TIMEOUT);
        self.rebalance_or_complete();
    }

    /// Handles a join with a member ID that is not pending.
    fn join_again(&mut self, token: Token, join: &Join) {
        let id = &join.member;
        if let Err(error) = self.group.check_member(id, join.instance.as_ref()) {
            return self.refuse_join(token, id.clone(), error);
        }
        let Some(member) = self.group.member(id) else {
            return self.refuse_join(token, id.clone(), GroupError::UnknownMember);
        };
        let says_the_same = member.says_the_same(join);
        let is_leader = self.group.is_leader(id);
        let changes_nothing = match self.group.phase {
            // All members have left, so this one must start over without an ID.
            Phase::Empty => return self.refuse_join(token, id.clone(), GroupError::UnknownMember),
            Phase::Preparing(_) => false,
            // The member may have missed the previous response.
            Phase::Completing => says_the_same,
            // A leader rejoins to trigger a rebalance, for example because partitions were added.
            Phase::Stable => says_the_same && !is_leader,
        };
        if changes_nothing {
            let joined = self.group.as_joined(id);
            return self.reply(token, Response::Join(Ok(joined)));
        }
        self.group.change(id, |member| member.update(join));
        self.park_join(token, id);
        self.rebalance_or_complete();
    }

    /// Parks a JoinGroup request. An earlier one from the same member, which its client has
    /// abandoned, gets `REBALANCE_IN_PROGRESS`.
    fn park_join(&mut self, token: Token, id: &MemberId) {
        let earlier = self.group.park_joining(id, token);
        let response = Response::refused_join(id.clone(), GroupError::RebalanceInProgress);
        self.reply_to_earlier(earlier, response);
    }

    /// Replaces a static member with its restarted instance and fences the old one.
    ///
    /// No rebalance is needed if the group is stable and the elected protocol stays the same. This
    /// follows Kafka's `updateStaticMemberThenRebalanceOrCompleteJoin`.
    fn replace_static_member(&mut self, replacement: Replacement) {
        if self.group.phase == Phase::Stable {
            let mut then = self.group.clone();
            then.replace(&replacement.old, &replacement.new, &replacement.join);
            if Some(then.elect_protocol()) == self.group.protocol {
                let metadata = then.as_metadata(|_, member| member.assignment.clone());
                let record = Record::Group {
                    group: self.id.clone(),
                    value: Some(metadata),
                };
                let effect = Effect::Replace(Box::new(replacement));
                return self.outbox.write(vec![record], Hold::Group, effect);
            }
        }
        self.install(&replacement);
        self.park_join(replacement.token, &replacement.new);
        match self.group.phase {
            Phase::Stable | Phase::Completing => self.prepare_rebalance(),
            Phase::Preparing(_) | Phase::Empty => self.complete_if_all_joined(),
        }
    }

    /// Swaps in the new instance of a static member and fences the parked requests of the old one.
    fn install(&mut self, replacement: &Replacement) {
        let Replacement { old, new, join, .. } = replacement;
        let replaced = self.group.replace(old, new, join);
        self.cancel_session(old);
        self.arm_session(new);
        if let Some(replaced) = replaced {
            let fenced = GroupError::FencedInstance;
            let response = Response::refused_join(old.clone(), fenced);
            self.reply_to_earlier(replaced.joining, response);
            self.reply_to_earlier(replaced.syncing, Response::Sync(Err(fenced)));
        }
    }

    /// Completes the replacement of a static member once its record is durable.
    pub(crate) fn finish_replacement(&mut self, replacement: &Replacement) {
        let led_before = self.group.leader.clone();
        self.install(replacement);
        let mut joined = self.group.as_joined(&replacement.new);
        match replacement.join.skip_assignment {
            SkipAssignment::Supported => {
                joined.skip_assignment = self.group.is_leader(&replacement.new);
            }
            // An old client that saw itself as the leader would compute an assignment that no
            // member fetches, so report the previous leader.
            SkipAssignment::Unsupported => {
                joined.leader = led_before;
                joined.members.clear();
            }
        }
        self.reply(replacement.token, Response::Join(Ok(joined)));
    }
}
