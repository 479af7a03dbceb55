//! Heartbeat, LeaveGroup and session timeouts.

use crate::error::GroupError;
use crate::event::Departure;
use crate::group::Phase;
use crate::request::{Claim, Leave, LeavingMember, RequestId};
use crate::response::Response;
use crate::rules::scope::Scope;
use crate::text::MemberId;

impl Scope<'_> {
    /// Renews the member's session. Fails with `REBALANCE_IN_PROGRESS` if the member must rejoin.
    pub(crate) fn heartbeat(&mut self, claim: &Claim) -> Result<(), GroupError> {
        self.group.check_claim(claim)?;
        match self.group.phase {
            Phase::Empty => Err(GroupError::UnknownMember),
            Phase::Preparing(_) => {
                self.arm_session(&claim.member);
                Err(GroupError::RebalanceInProgress)
            }
            Phase::Completing | Phase::Stable => {
                self.arm_session(&claim.member);
                Ok(())
            }
        }
    }

    /// Handles LeaveGroup. If the group becomes empty, the response waits until that is durable.
    pub(crate) fn leave(&mut self, request_id: RequestId, leave: &Leave) {
        let members = leave.members.iter();
        let left: Vec<_> = members.map(|it| self.leave_one(it, leave)).collect();
        if left.iter().any(Result::is_ok) {
            self.on_member_left();
        }
        self.outbox
            .reply_when_durable(request_id, Response::Leave(Ok(left)));
    }

    fn leave_one(&mut self, leaving: &LeavingMember, leave: &Leave) -> Result<(), GroupError> {
        let id = if leaving.member.is_empty() {
            // An administrator is removing a static member by instance ID.
            let instance = leaving.instance.as_ref();
            let owner = instance.and_then(|instance| self.group.member_named(instance));
            owner.cloned().ok_or(GroupError::UnknownMember)?
        } else {
            if !self.group.is_pending(&leaving.member) {
                self.group
                    .check_member(&leaving.member, leaving.instance.as_ref())?;
            }
            leaving.member.clone()
        };
        self.report_departure(&id, Departure::Requested(leave.reason.clone()));
        self.drop_member(&id, GroupError::UnknownMember);
        Ok(())
    }

    fn on_member_left(&mut self) {
        match self.group.phase {
            Phase::Completing | Phase::Stable => self.rebalance_after_departure(),
            Phase::Preparing(_) => self.complete_if_all_joined(),
            Phase::Empty => {}
        }
    }

    /// Removes a member whose session has expired, or a pending member that never joined.
    ///
    /// A member with a parked request is kept. Its session restarts when the response is sent.
    pub(crate) fn on_session_timeout(&mut self, id: &MemberId) {
        if self.group.is_pending(id) {
            self.drop_member(id, GroupError::UnknownMember);
            return self.try_complete_join();
        }
        let member = self.group.member(id);
        if member.is_some_and(|member| !member.is_parked()) {
            self.report_departure(id, Departure::SessionExpired);
            self.drop_member(id, GroupError::UnknownMember);
            match self.group.phase {
                Phase::Completing | Phase::Stable => self.rebalance_after_departure(),
                Phase::Preparing(_) | Phase::Empty => self.try_complete_join(),
            }
        }
    }

    /// Ends the join phase, even during the initial delay, if only the removed member was missing.
    fn try_complete_join(&mut self) {
        if matches!(self.group.phase, Phase::Preparing(_)) && self.group.have_all_joined() {
            self.complete_join();
        }
    }
}
