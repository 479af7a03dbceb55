//! The members of a group and its rebalance phase.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{TimestampMs, TopicName};

use crate::consumer::ConsumerGroup;
use crate::error::GroupError;
use crate::group::member::{self, Member, ProtocolCounts};
use crate::mutants::{self, Mutant};
use crate::request::{Claim, Join, RequestId};
use crate::response::GroupState;
use crate::settings::GroupType;
use crate::text::{Blob, InstanceId, MemberId, Text};

/// The phase of a group in the rebalance protocol.
///
/// ```text
///            first join                 all joined, or timeout
///   Empty ───────────────► Preparing ──────────────────────────────► Completing
///     ▲                     │  ▲  ▲                                   │     │
///     └─────────────────────┘  │  └───────── join, leave, timeout ────┘     │ the leader's
///        no member joined      │                                            │ assignments
///                              └──────────── join, leave, timeout ─ Stable ◄┘ are durable
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The group has no members.
    Empty,
    /// Waiting for new members to join and existing members to rejoin.
    Preparing(JoinWindow),
    /// Waiting for the leader's assignments.
    Completing,
    /// The assignments are durable.
    Stable,
}

/// Determines when the `Preparing` phase ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinWindow {
    /// The group was empty, so the rebalance waits for other members that start at about the same
    /// time.
    Initial {
        /// Whether a member has joined during the current delay.
        has_new_member: bool,
        /// The length of the current delay.
        delay: Duration,
        /// The time by which the wait can still be extended.
        remaining: Duration,
    },
    /// The group was not empty, or the initial delay is over. The phase ends as soon as all
    /// members, including pending ones, have joined.
    Rejoin,
}

/// The in-memory state of a group.
///
/// Invariants:
/// 1. `instances`, `protocol_counts`, `joining_count` and `assigned_bytes` are derived from
///    `members`. `metadata_bytes` is derived from `members` and `pending`.
/// 2. If there are members, `leader` is one of them.
/// 3. `members` and `pending` are disjoint.
/// 4. There are no members in [`Phase::Empty`].
#[derive(Clone, Debug)]
pub(crate) struct Group {
    /// Set unless the group is classic. The other fields, except for the last, are then unused.
    pub(crate) consumer: Option<Box<ConsumerGroup>>,
    pub(crate) phase: Phase,
    pub(crate) since: Option<TimestampMs>,
    pub(crate) protocol_type: Option<Text>,
    pub(crate) protocol: Option<Text>,
    pub(crate) generation: i32,
    pub(crate) leader: Option<MemberId>,
    /// Members of this generation that have not sent SyncGroup yet.
    pub(crate) unsynced: BTreeSet<MemberId>,
    pub(super) members: BTreeMap<MemberId, Member>,
    /// Member IDs that have been issued but not yet used to join.
    pending: BTreeSet<MemberId>,
    instances: BTreeMap<InstanceId, MemberId>,
    pub(super) protocol_counts: ProtocolCounts,
    joining_count: usize,
    metadata_bytes: usize,
    assigned_bytes: usize,
    /// The subscribed topics, or `None` if they are unknown.
    pub(super) topics: Option<BTreeSet<String>>,
    /// For topics with offsets and without a subscriber, a time by which they had lost the last one.
    pub(crate) unsubscribed: BTreeMap<TopicName, TimestampMs>,
}

impl Group {
    /// Creates a group that has never had a member.
    pub(super) fn unused() -> Self {
        Self {
            consumer: None,
            phase: Phase::Empty,
            since: None,
            protocol_type: None,
            protocol: None,
            generation: 0,
            leader: None,
            pending: BTreeSet::new(),
            unsynced: BTreeSet::new(),
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            protocol_counts: ProtocolCounts::default(),
            joining_count: 0,
            metadata_bytes: 0,
            assigned_bytes: 0,
            topics: None,
            unsubscribed: BTreeMap::new(),
        }
    }

    pub(crate) fn group_type(&self) -> GroupType {
        match &self.consumer {
            Some(it) if it.is_share() => GroupType::Share,
            Some(_) => GroupType::Consumer,
            None => GroupType::Classic,
        }
    }

    pub(crate) fn is_share(&self) -> bool {
        self.group_type() == GroupType::Share
    }

    pub(crate) fn state(&self) -> GroupState {
        match self.phase {
            Phase::Empty => GroupState::Empty,
            Phase::Preparing(_) => GroupState::PreparingRebalance,
            Phase::Completing => GroupState::CompletingRebalance,
            Phase::Stable => GroupState::Stable,
        }
    }

    pub(crate) fn enter(&mut self, phase: Phase, now: TimestampMs) {
        self.phase = phase;
        self.since = Some(now);
    }

    pub(crate) fn member(&self, id: &MemberId) -> Option<&Member> {
        self.members.get(id)
    }

    pub(crate) fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &Member)> {
        self.members.iter()
    }

    pub(crate) fn member_ids(&self) -> Vec<MemberId> {
        self.members.keys().cloned().collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns whether the group has members, whichever protocol it uses.
    pub(crate) fn has_members(&self) -> bool {
        match &self.consumer {
            Some(consumer) => !consumer.state.members.is_empty(),
            None => self.phase != Phase::Empty,
        }
    }

    pub(crate) fn is_leader(&self, id: &MemberId) -> bool {
        self.leader.as_ref() == Some(id)
    }

    pub(crate) fn member_named(&self, instance: &InstanceId) -> Option<&MemberId> {
        self.instances.get(instance)
    }

    pub(crate) fn joining_count(&self) -> usize {
        self.joining_count
    }

    /// Returns the approximate memory used by members and pending members, excluding assignments.
    pub(crate) fn metadata_bytes(&self) -> usize {
        self.metadata_bytes
    }

    pub(crate) fn assigned_bytes(&self) -> usize {
        self.assigned_bytes
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let consumer = self.consumer.as_ref();
        self.metadata_bytes + self.assigned_bytes + consumer.map_or(0, |it| it.size_bytes())
    }

    /// Validates the sender of a request, like Kafka's `ClassicGroup.validateMember`.
    pub(crate) fn check_member(
        &self,
        id: &MemberId,
        instance: Option<&InstanceId>,
    ) -> Result<(), GroupError> {
        if let Some(instance) = instance {
            let Some(owner) = self.instances.get(instance) else {
                return Err(GroupError::UnknownMember);
            };
            if mutants::is_on(Mutant::StaticMemberNotFenced) {
                return Ok(());
            }
            if owner != id {
                return Err(GroupError::FencedInstance);
            }
        }
        if self.members.contains_key(id) {
            Ok(())
        } else {
            Err(GroupError::UnknownMember)
        }
    }

    /// Validates the sender of a request and its generation.
    pub(crate) fn check_claim(&self, claim: &Claim) -> Result<(), GroupError> {
        self.check_member(&claim.member, claim.instance.as_ref())?;
        if claim.generation == self.generation {
            Ok(())
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }

    /// Adds a new member. It becomes the leader if there is none.
    pub(crate) fn add(&mut self, id: MemberId, member: Member, protocol_type: &Text) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.clone());
        }
        self.remove_pending(&id);
        self.leader.get_or_insert_with(|| id.clone());
        self.insert(id, member);
    }

    pub(super) fn insert(&mut self, id: MemberId, member: Member) {
        if let Some(instance) = &member.instance {
            let earlier = self.instances.insert(instance.clone(), id.clone());
            assert!(earlier.is_none(), "instance IDs are unique"); // invariant 1
        }
        self.protocol_counts.add(&member);
        self.metadata_bytes += member.size_bytes(&id);
        self.assigned_bytes += member.assignment.len();
        self.joining_count += usize::from(member.joining.is_some());
        let earlier = self.members.insert(id, member);
        assert!(earlier.is_none(), "member IDs are unique");
    }

    fn take(&mut self, id: &MemberId) -> Option<Member> {
        let member = self.members.remove(id)?;
        if let Some(instance) = &member.instance {
            self.instances.remove(instance);
        }
        self.protocol_counts.remove(&member);
        self.metadata_bytes -= member.size_bytes(id);
        self.assigned_bytes -= member.assignment.len();
        self.joining_count -= usize::from(member.joining.is_some());
        Some(member)
    }

    /// Removes a member or pending member. If it was the leader, the member with the lowest ID
    /// takes over.
    pub(crate) fn remove(&mut self, id: &MemberId) -> Option<Member> {
        self.remove_pending(id);
        self.unsynced.remove(id);
        let member = self.take(id)?;
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned(); // invariant 2
        }
        Some(member)
    }

    pub(crate) fn is_pending(&self, id: &MemberId) -> bool {
        self.pending.contains(id)
    }

    pub(crate) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Records a member ID that has been issued but not yet used to join.
    pub(crate) fn add_pending(&mut self, id: MemberId) {
        self.metadata_bytes += member::pending_size_bytes(&id);
        let is_new = self.pending.insert(id);
        assert!(is_new, "member IDs are unique");
    }

    fn remove_pending(&mut self, id: &MemberId) {
        if self.pending.remove(id) {
            self.metadata_bytes -= member::pending_size_bytes(id);
        }
    }

    /// Modifies a member while keeping the derived fields up to date (invariant 1).
    pub(crate) fn change(&mut self, id: &MemberId, change: impl FnOnce(&mut Member)) {
        if let Some(mut member) = self.take(id) {
            change(&mut member);
            self.insert(id.clone(), member);
        }
    }

    /// Replaces a static member with its restarted instance, and returns the old member.
    pub(crate) fn replace(
        &mut self,
        old: &MemberId,
        new: &MemberId,
        join: &Join,
    ) -> Option<Member> {
        let replaced = self.take(old)?;
        let mut successor = replaced.clone();
        successor.update(join);
        (successor.joining, successor.syncing) = (None, None);
        successor.is_new = false;
        self.insert(new.clone(), successor);
        if self.is_leader(old) {
            self.leader = Some(new.clone());
        }
        Some(replaced)
    }

    /// Takes the member's parked JoinGroup request.
    pub(crate) fn take_joining(&mut self, id: &MemberId) -> Option<RequestId> {
        let request_id = self.members.get_mut(id)?.joining.take()?;
        self.joining_count -= 1;
        Some(request_id)
    }

    /// Parks a JoinGroup request, and returns the one that it supersedes.
    pub(crate) fn park_joining(
        &mut self,
        id: &MemberId,
        request_id: RequestId,
    ) -> Option<RequestId> {
        let earlier = self.take_joining(id);
        if let Some(member) = self.members.get_mut(id) {
            member.joining = Some(request_id);
            self.joining_count += 1;
        }
        earlier
    }

    /// Takes the member's parked SyncGroup request.
    pub(crate) fn take_syncing(&mut self, id: &MemberId) -> Option<RequestId> {
        self.members.get_mut(id)?.syncing.take()
    }

    /// Parks a SyncGroup request, and returns the one that it supersedes.
    pub(crate) fn park_syncing(
        &mut self,
        id: &MemberId,
        request_id: RequestId,
    ) -> Option<RequestId> {
        self.members.get_mut(id)?.syncing.replace(request_id)
    }

    pub(crate) fn set_assignment(&mut self, id: &MemberId, assignment: Blob) {
        if let Some(member) = self.members.get_mut(id) {
            self.assigned_bytes -= member.assignment.len();
            self.assigned_bytes += assignment.len();
            member.assignment = assignment;
        }
    }

    /// Marks a member as part of the new generation and as expected to send SyncGroup.
    pub(crate) fn add_to_generation(&mut self, id: &MemberId) {
        if let Some(member) = self.members.get_mut(id) {
            member.is_new = false;
            self.unsynced.insert(id.clone());
        }
    }

    pub(crate) fn have_all_joined(&self) -> bool {
        self.members.len() == self.joining_count && self.pending.is_empty()
    }

    /// Returns the dynamic members that have not rejoined.
    pub(crate) fn unjoined_dynamic_members(&self) -> Vec<MemberId> {
        let is_unjoined = |it: &Member| it.joining.is_none() && it.instance.is_none();
        let members = self.members.iter();
        let unjoined = members.filter(|(_, member)| is_unjoined(member));
        unjoined.map(|(id, _)| id.clone()).collect()
    }
}
