//! SyncGroup.

use std::collections::BTreeMap;

use types::CollectMap;

use crate::error::GroupError;
use crate::event::Cause;
use crate::group::Phase;
use crate::mutants::{self, Mutant};
use crate::queues::LockScope;
use crate::record::Record;
use crate::request::{RequestId, Sync};
use crate::response::{Response, Synced};
use crate::rules::scope::{Effect, Scope};
use crate::text::{Blob, MemberId, Text};

impl Scope<'_> {
    /// Handles SyncGroup. The request is parked until the leader's assignments are durable.
    pub(crate) fn sync(&mut self, request_id: RequestId, sync: Sync) {
        if let Err(error) = self.check_sync(&sync) {
            return self.reply(request_id, Response::Sync(Err(error)));
        }
        let id = &sync.claim.member;
        self.group.unsynced.remove(id);
        if self.group.unsynced.is_empty() {
            self.timers.cancel(&self.sync_timer());
        }
        if self.group.phase == Phase::Stable {
            return self.reply_assignment(request_id, id);
        }
        let earlier = self.group.park_syncing(id, request_id);
        let response = Response::Sync(Err(GroupError::RebalanceInProgress));
        self.reply_to_earlier(earlier, response);
        if self.group.is_leader(id) {
            self.assign(sync.assignments);
        }
    }

    fn check_sync(&self, sync: &Sync) -> Result<(), GroupError> {
        if self.group.phase == Phase::Empty {
            return Err(GroupError::UnknownMember);
        }
        self.group.check_claim(&sync.claim)?;
        let differs = |sent: &Option<Text>, known: &Option<Text>| {
            sent.is_some() && known.is_some() && sent != known
        };
        if differs(&sync.protocol_type, &self.group.protocol_type)
            || differs(&sync.protocol, &self.group.protocol)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        match self.group.phase {
            Phase::Preparing(_) | Phase::Empty => Err(GroupError::RebalanceInProgress),
            Phase::Completing | Phase::Stable => Ok(()),
        }
    }

    /// Writes the generation with the leader's assignments. Members that the leader omitted get an
    /// empty assignment.
    fn assign(&mut self, assignments: Vec<(MemberId, Blob)>) {
        let mut assignments: BTreeMap<MemberId, Blob> = assignments.into_iter().collect_map();
        assignments.retain(|id, _| self.group.member(id).is_some());
        let assigned_bytes: usize = assignments.values().map(|it| it.len()).sum();
        if assigned_bytes > self.group.assigned_bytes() + self.capacity.members_bytes {
            return self.reject_assignments(GroupError::CoordinatorFull);
        }
        let assigned = |id: &MemberId| assignments.get(id).cloned().unwrap_or_default();
        let record = Record::Group {
            group: self.id.clone(),
            value: Some(self.group.as_metadata(|id, _| assigned(id))),
        };
        let effect = if mutants::is_on(Mutant::SyncBeforeDurable) {
            self.stabilise(&assignments);
            Effect::None
        } else {
            Effect::Stabilise(assignments)
        };
        self.outbox.write(vec![record], LockScope::Group, effect);
    }

    /// Enters `Stable` and sends the assignments, now that they are durable.
    pub(crate) fn stabilise(&mut self, assignments: &BTreeMap<MemberId, Blob>) {
        assert_eq!(self.group.phase, Phase::Completing, "the group was locked");
        self.group.enter(Phase::Stable, self.now.wall);
        for id in self.group.member_ids() {
            let assignment = assignments.get(&id).cloned().unwrap_or_default();
            self.group.set_assignment(&id, assignment);
            if let Some(request_id) = self.group.take_syncing(&id) {
                self.reply_assignment(request_id, &id);
                self.arm_session(&id);
            }
        }
    }

    /// Fails the parked SyncGroup requests and starts a rebalance, because the assignments could
    /// not be stored.
    pub(crate) fn reject_assignments(&mut self, error: GroupError) {
        self.fail_syncs(error);
        self.rebalance_or_complete(None, Cause::AssignmentsNotStored);
    }

    fn reply_assignment(&mut self, request_id: RequestId, id: &MemberId) {
        let member = self.group.member(id);
        let assignment = member.map(|member| member.assignment.clone());
        let synced = Synced {
            protocol_type: self.group.protocol_type.clone(),
            protocol: self.group.protocol.clone(),
            assignment: assignment.unwrap_or_default(),
        };
        self.reply(request_id, Response::Sync(Ok(synced)));
    }
}
