//! The entry points of the rules for groups that use the consumer protocol.

use std::time::Duration;

use crate::catalog::CatalogChange;
use crate::consumer::Plan;
use crate::error::GroupError;
use crate::event::Departure;
use crate::group::{CONSUMER, Group};
use crate::mutants::{self, Mutant};
use crate::queues::{LockScope, Task};
use crate::record::{GroupMetadata, Record};
use crate::request::{Claim, ConsumerHeartbeat, Join, Leave, Request, RequestId, Sync};
use crate::response::Response;
use crate::rules::scope::{Effect, Scope};
use crate::text::MemberId;
use crate::timers::TimerKey;

/// The delay before a group checks its topics again after a write has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Scope<'_> {
    /// Handles the heartbeat that converts a classic group. It resumes once that is durable.
    pub(crate) fn heartbeat_to_classic(&mut self, id: RequestId, beat: Box<ConsumerHeartbeat>) {
        let upgraded = match beat.epoch {
            0 if !beat.is_share => self.upgrade(),
            _ => Err(GroupError::GroupNotFound),
        };
        match upgraded {
            Ok(records) => {
                let resume = Effect::Resume(Task::Request(id, Request::ConsumerHeartbeat(beat)));
                self.outbox.write(records, LockScope::Group, resume);
            }
            Err(error) => self.reply(id, Response::ConsumerHeartbeat(Err(error))),
        }
    }

    pub(crate) fn consumer_heartbeats(&mut self, beats: Vec<(RequestId, Box<ConsumerHeartbeat>)>) {
        self.draft(|draft| draft.heartbeats(beats));
    }

    /// Renews the sender's session, and returns the response if the heartbeat changes nothing.
    pub(crate) fn unchanged_heartbeat(&mut self, beat: &ConsumerHeartbeat) -> Option<Response> {
        let mut response = None;
        self.draft(|draft| response = draft.respond_if_unchanged(beat));
        response
    }

    pub(crate) fn join_consumer_group(&mut self, request_id: RequestId, join: Box<Join>) {
        if self.group.has_members() {
            return self.draft(|draft| {
                let joined = draft.classic_join(&join);
                draft.reply(request_id, Response::Join(joined));
            });
        }
        if !join.member.is_empty() {
            let response = Response::join_error(join.member, GroupError::UnknownMember);
            return self.reply(request_id, response);
        }
        // An empty group takes the protocol of whoever joins. Without a protocol type, its offsets
        // would expire by the time of their commit if the join never completed.
        let mut records = self.consumer_tombstones();
        records.push(Record::Group {
            group: self.id.clone(),
            value: Some(GroupMetadata {
                protocol_type: CONSUMER.parse().ok(),
                ..GroupMetadata::unused(self.now.wall)
            }),
        });
        let resume = Effect::Resume(Task::Request(request_id, Request::Join(join)));
        self.outbox.write(records, LockScope::Group, resume);
    }

    pub(crate) fn sync_consumer_group(&mut self, request_id: RequestId, sync: &Sync) {
        self.draft(|draft| {
            let synced = draft.classic_sync(sync);
            draft.reply(request_id, Response::Sync(synced));
        });
    }

    pub(crate) fn heartbeat_consumer_group(&mut self, request_id: RequestId, claim: &Claim) {
        self.draft(|draft| {
            let alive = draft.classic_heartbeat(claim);
            draft.reply(request_id, Response::Heartbeat(alive));
        });
    }

    pub(crate) fn leave_consumer_group(&mut self, request_id: RequestId, leave: &Leave) {
        self.draft(|draft| {
            let members = leave.members.iter();
            let reason = Departure::Requested(leave.reason.clone());
            let left = members
                .map(|it| draft.classic_leave(it, reason.clone()))
                .collect();
            draft.reply(request_id, Response::Leave(Ok(left)));
            if draft.has_new_input && !draft.downgrade() {
                draft.update_target();
            }
        });
    }

    /// Removes the members whose timers have expired.
    pub(crate) fn expire_members(&mut self, keys: &[TimerKey]) {
        self.draft(|draft| {
            for (key, member) in keys.iter().filter_map(|it| Some((it, it.member()?))) {
                if draft.member(member, None).is_ok() {
                    let is_revoking = !draft.group.state.current(member).revoking.is_empty();
                    let reason = match key {
                        TimerKey::Session(..) => Departure::SessionExpired,
                        _ if is_revoking => Departure::NotRevoked,
                        _ if draft.group.unsynced.contains(member) => Departure::NotSynced,
                        _ => Departure::NotRejoined,
                    };
                    draft.remove(member, reason);
                }
            }
            if draft.has_new_input && !draft.downgrade() {
                draft.update_target();
            }
        });
    }

    pub(crate) fn renew_consumer_session(&mut self, member: &MemberId) {
        self.draft(|draft| draft.arm_session(member));
    }

    pub(crate) fn restart_consumer_deadlines(&mut self) {
        self.draft(|draft| {
            let ids: Vec<MemberId> = draft.group.state.members.keys().cloned().collect();
            for id in &ids {
                draft.arm_session(id);
                let key = TimerKey::Rebalance(draft.scope.id.clone(), id.clone());
                if draft.scope.timers.is_set(&key) {
                    draft.cancel_rebalance(id);
                    draft.arm_rebalance(id);
                }
            }
        });
    }

    /// Brings the target assignment up to date.
    pub(crate) fn refresh(&mut self) {
        self.draft(|draft| {
            if std::mem::take(&mut draft.group.is_truncated) {
                draft.group.note_change(&CatalogChange::Everything);
            }
            draft.update_target();
        });
    }

    /// Stores the result of a job, and starts the next one if the group has changed meanwhile.
    pub(crate) fn adopt(&mut self, plan: Plan) {
        self.draft(|draft| {
            draft.adopt(plan);
            draft.update_target();
        });
    }

    /// Starts the timers of a group that was loaded or converted.
    pub(crate) fn activate_consumer_group(&mut self) {
        self.draft(|draft| {
            draft.arm_all();
            // Topics may have changed while the group had no coordinator.
            if !mutants::is_on(Mutant::TopicChangeMissedAtLoad) {
                draft.group.note_change(&CatalogChange::Everything);
                draft.refresh_after(Duration::ZERO);
            }
        });
    }

    /// Undoes the changes of a write that has failed.
    pub(crate) fn reset_consumer_group(&mut self) {
        if self.persistent.membership().is_some() {
            *self.group = Group::from_persistent(self.persistent);
            self.draft(|draft| {
                draft.arm_all();
                draft.group.note_change(&CatalogChange::Everything);
                draft.refresh_after(RETRY_INTERVAL);
            });
        }
    }
}
