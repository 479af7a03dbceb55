//! Serves classic members of a group that uses the consumer protocol.
//!
//! A member's epoch is its generation. JoinGroup reports what it owns, SyncGroup returns its
//! partitions, and Heartbeat tells it when to join again. There is no leader.

use std::sync::Arc;

use crate::consumer::embedded;
use crate::error::GroupError;
use crate::event::Departure;
use crate::group::CONSUMER;
use crate::record::{ClassicMember, MemberState, Subscription};
use crate::request::{Claim, Join, KnownMember, LeavingMember, Protocol, Sync};
use crate::response::{JoinError, Joined, Synced};
use crate::rules::consumer::draft::Draft;
use crate::text::{MemberId, Text};

impl Draft<'_, '_> {
    pub(super) fn classic_join(&mut self, join: &Join) -> Result<Joined, JoinError> {
        let reject = |error| JoinError {
            member: join.member.clone(),
            error,
        };
        let subscribed = embedded::subscription(&join.protocols, self.scope.catalog).ok();
        let subscribed = subscribed.filter(|_| self.supports(join));
        let subscribed = subscribed.ok_or_else(|| reject(GroupError::InconsistentProtocol))?;
        let mut id = join.member.clone();
        if id.is_empty() {
            id = MemberId::generate(join.client_id.as_str(), join.random);
            if join.instance.is_none() && join.known_member == KnownMember::Required {
                let error = GroupError::MemberIdRequired;
                return Err(JoinError { member: id, error });
            }
        } else if join.instance.is_some() {
            self.member(&id, join.instance.as_ref()).map_err(reject)?;
        }
        let state = &self.group.state;
        let known = match &join.instance {
            Some(instance) => state.member_named(instance).cloned(),
            None => state.members.contains_key(&id).then(|| id.clone()),
        };
        let member = Subscription {
            instance: join.instance.clone(),
            rack: subscribed.rack,
            client_id: join.client_id.clone(),
            client_host: join.client_host.clone(),
            topics: Arc::new(subscribed.topics),
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            classic: Some(ClassicMember {
                session_timeout_ms: join.session_timeout_ms,
                protocols: join.protocols.clone(),
            }),
            ..Subscription::default()
        };
        self.subscribe(&id, known.as_ref(), member, &join.user)
            .map_err(reject)?;
        self.update_target();
        self.advance(&id, Some(&subscribed.owned));
        self.group.unsynced.insert(id.clone());
        self.arm_session(&id);
        // A member that keeps a revoked partition must not gain time by joining again.
        if self.group.state.current(&id).revoking.is_empty() {
            self.cancel_rebalance(&id);
        }
        self.arm_rebalance(&id);
        Ok(Joined {
            generation: self.group.state.current(&id).epoch,
            member: id,
            protocol_type: Some(join.protocol_type.clone()),
            protocol: join.protocols.first().map(|it| it.name.clone()),
            leader: None,
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Returns whether a joining member has a protocol in common with all classic members.
    fn supports(&self, join: &Join) -> bool {
        let is_common = |protocol: &Protocol| self.is_common_protocol(&protocol.name);
        join.protocol_type.as_str() == CONSUMER && join.protocols.iter().any(is_common)
    }

    pub(super) fn is_common_protocol(&self, name: &Text) -> bool {
        let members = self.group.state.members.values();
        let mut classic = members.filter_map(|member| member.classic.as_ref());
        classic.all(|member| member.protocols.iter().any(|it| it.name == *name))
    }

    pub(super) fn classic_sync(&mut self, sync: &Sync) -> Result<Synced, GroupError> {
        let id = &sync.claim.member;
        let member = self.classic_member(&sync.claim)?;
        let protocols = member.classic.as_ref().map_or(&[][..], |it| &it.protocols);
        let is_offered = |name: &Text| protocols.iter().any(|it| it.name == *name);
        if (sync.protocol_type.as_ref()).is_some_and(|it| it.as_str() != CONSUMER)
            || !sync.protocol.as_ref().is_none_or(is_offered)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        self.arm_session(id);
        let current = self.group.state.current(id);
        if current.state != MemberState::Unrevoked {
            self.cancel_rebalance(id);
            if current.epoch < self.group.state.assignment_epoch() {
                self.arm_rebalance(id);
                return Err(GroupError::RebalanceInProgress);
            }
        }
        if self.group.unsynced.remove(id) {
            self.downgrade();
        }
        Ok(Synced {
            protocol_type: sync.protocol_type.clone(),
            protocol: sync.protocol.clone(),
            assignment: embedded::encode(&current.assigned, protocols, self.scope.catalog),
        })
    }

    pub(super) fn classic_heartbeat(&mut self, claim: &Claim) -> Result<(), GroupError> {
        let id = &claim.member;
        self.classic_member(claim)?;
        self.arm_session(id);
        let state = &self.group.state;
        let current = state.current(id);
        let can_take_all = || {
            let next = self.next_assignment(id, None);
            next.is_some_and(|next| next.state == MemberState::Stable)
        };
        if current.epoch < state.assignment_epoch()
            || current.state == MemberState::Unrevoked
            || can_take_all()
        {
            self.arm_rebalance(id);
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Removes a member of either protocol, because administrators also use LeaveGroup.
    pub(super) fn classic_leave(
        &mut self,
        leaving: &LeavingMember,
        reason: Departure,
    ) -> Result<(), GroupError> {
        let instance = leaving.instance.as_ref();
        let owner = instance.and_then(|instance| self.group.state.member_named(instance));
        let owner = owner.filter(|_| leaving.member.is_empty());
        let id = owner.unwrap_or(&leaving.member).clone();
        self.member(&id, instance)?;
        self.remove(&id, reason);
        Ok(())
    }

    fn classic_member(&self, claim: &Claim) -> Result<Arc<Subscription>, GroupError> {
        let member = self.member(&claim.member, claim.instance.as_ref())?;
        if member.classic.is_none() {
            return Err(GroupError::UnknownMember);
        }
        if self.group.state.current(&claim.member).epoch != claim.generation {
            return Err(GroupError::IllegalGeneration);
        }
        Ok(member)
    }
}
