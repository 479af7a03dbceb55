//! The state that a rule can access, and the output that it produces.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::catalog::Catalog;
use crate::consumer::Job;
use crate::error::GroupError;
use crate::event::{Cause, Departure, Event, Participant};
use crate::group::{Group, JoinWindow, Phase, milliseconds};
use crate::mutants::{self, Mutant};
use crate::persistent::PersistentGroup;
use crate::queues::{LockScope, Task};
use crate::record::Record;
use crate::request::{Join, Producer, Request, RequestId};
use crate::response::{Now, Response};
use crate::settings::Settings;
use crate::text::{Blob, GroupId, MemberId};
use crate::timers::{TimerKey, Timers};

/// The context in which a rule runs on one group.
pub(crate) struct Scope<'a> {
    pub(crate) now: Now,
    pub(crate) settings: &'a Settings,
    pub(crate) catalog: &'a dyn Catalog,
    pub(crate) capacity: Capacity,
    pub(crate) id: &'a GroupId,
    pub(crate) group: &'a mut Group,
    pub(crate) persistent: &'a PersistentGroup,
    pub(crate) timers: &'a mut Timers,
    pub(crate) outbox: &'a mut Outbox,
}

/// The remaining capacity under the coordinator's limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    pub(crate) groups: usize,
    pub(crate) offsets: usize,
    /// Like `offsets`, with the reserve that only the start offsets of share groups may use.
    pub(crate) starts: usize,
    pub(crate) is_reserve_used: bool,
    pub(crate) members_bytes: usize,
}

/// The sizes up to which a group may use all of the remaining capacity.
const SMALL_GROUP_BYTES: usize = 64 << 10;
const SMALL_GROUP_OFFSETS: usize = 1_000;

impl Capacity {
    /// Reduces the memory for members to what a group of this size may add.
    pub(crate) fn limit_to_share(&mut self, size_bytes: usize) {
        self.members_bytes = share(self.members_bytes, size_bytes, SMALL_GROUP_BYTES);
    }

    /// Returns the weight of the offsets that a group may add to its `weight`.
    pub(crate) fn offsets_share(&self, weight: usize) -> usize {
        share(self.offsets, weight, SMALL_GROUP_OFFSETS)
    }

    /// Returns the number of start offsets that a share group may add to its `weight`.
    pub(crate) fn starts_share(&self, weight: usize) -> usize {
        share(self.starts, weight, SMALL_GROUP_OFFSETS)
    }
}

/// Returns by how much a group may grow. It must leave a quarter of its own size to others, not
/// counting the first `small` units, so one group never takes more than about four fifths.
fn share(free: usize, used: usize, small: usize) -> usize {
    let total = free.saturating_mul(4).saturating_add(small);
    (total.saturating_sub(used) / 5).min(free)
}

/// The capacity that a write in flight will use once it is durable.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reservation {
    pub(crate) groups: usize,
    pub(crate) offsets: usize,
}

/// The output of a rule: responses, and at most one write.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) replies: Vec<(RequestId, Response)>,
    pub(crate) write: Option<Write>,
    /// The waits of members that have now received their partitions from others.
    pub(crate) handovers: Vec<Duration>,
    pub(crate) job: Option<Job>,
    pub(crate) events: Vec<Event>,
}

/// An append, and the work that depends on it.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) records: Vec<Record>,
    pub(crate) producer: Option<Producer>,
    pub(crate) lock_scope: LockScope,
    pub(crate) effect: Effect,
    /// The response to send once the records are durable.
    pub(crate) reply: Option<(RequestId, Response)>,
    pub(crate) reservation: Reservation,
    /// The events to report once the records are durable.
    pub(crate) events: Vec<Event>,
}

/// The work to do after a write is durable and its records have been applied.
#[derive(Debug)]
pub(crate) enum Effect {
    None,
    /// Run this task before any other task of the group.
    Resume(Task),
    /// Enter `Stable` and send these assignments.
    Stabilise(BTreeMap<MemberId, Blob>),
    /// Complete the replacement of a static member, and respond unless its request has timed out.
    Replace(Box<Replacement>, Option<RequestId>),
    /// Send the responses of a change to a group that is not classic.
    Respond(Vec<(RequestId, Response)>),
}

/// A restarted static member that is about to replace its previous instance.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub(crate) old: MemberId,
    pub(crate) new: MemberId,
    pub(crate) join: Box<Join>,
}

impl Write {
    /// Responds with an error to the requests that wait for this write, and forgets them.
    pub(crate) fn fail_requests(&mut self, error: GroupError, outbox: &mut Outbox) {
        let mut replies = Vec::new();
        match &mut self.effect {
            Effect::Resume(Task::Request(request_id, request)) => {
                outbox.reply(*request_id, Response::error_for(request, error));
                self.effect = Effect::None;
            }
            Effect::Replace(replacement, request_id) => {
                let response = Response::join_error(replacement.join.member.clone(), error);
                outbox.replies.extend(request_id.take().zip(Some(response)));
            }
            Effect::Respond(waiting) => replies.append(waiting),
            Effect::Resume(_) | Effect::None | Effect::Stabilise(_) => {}
        }
        for (request_id, response) in replies.into_iter().chain(self.reply.take()) {
            outbox.reply(request_id, response.failed(error));
        }
    }
}

impl Outbox {
    pub(crate) fn reply(&mut self, request_id: RequestId, response: Response) {
        self.replies.push((request_id, response));
    }

    /// Responds once this outbox's write is durable, or immediately if there is no write.
    pub(crate) fn reply_when_durable(&mut self, request_id: RequestId, response: Response) {
        match &mut self.write {
            Some(write) => {
                let earlier = write.reply.replace((request_id, response));
                assert!(earlier.is_none(), "at most one response waits for a write");
            }
            None => self.reply(request_id, response),
        }
    }

    pub(crate) fn write(&mut self, records: Vec<Record>, lock_scope: LockScope, effect: Effect) {
        assert!(!records.is_empty() && self.write.is_none());
        self.write = Some(Write {
            records,
            producer: None,
            lock_scope,
            effect,
            reply: None,
            reservation: Reservation::default(),
            events: Vec::new(),
        });
    }

    /// Reports events once this outbox's write is durable.
    pub(crate) fn report_when_durable(&mut self, events: Vec<Event>) {
        let write = self.write.as_mut().expect("the events are about a write");
        write.events = events;
    }

    /// Reserves capacity for this outbox's write, if there is one.
    pub(crate) fn reserve(&mut self, groups: usize, offsets: usize) {
        if let Some(write) = &mut self.write {
            write.reservation.groups += groups;
            write.reservation.offsets += offsets;
        }
    }
}

impl Scope<'_> {
    /// Dispatches a request to its rule.
    pub(crate) fn request(&mut self, request_id: RequestId, request: Request) {
        let is_consumer = self.group.consumer.is_some();
        match request {
            _ if self.group.is_share() => self.share_request(request_id, request),
            Request::ShareStart(_)
            | Request::ShareOpen(_)
            | Request::ShareStore(_)
            | Request::ShareReset(_)
            | Request::ShareDelete(_) => {
                self.reply(request_id, Response::without_share_group(&request));
            }
            Request::Join(join) if is_consumer => self.join_consumer_group(request_id, join),
            Request::Sync(sync) if is_consumer => self.sync_consumer_group(request_id, &sync),
            Request::Heartbeat(it) if is_consumer => {
                self.heartbeat_consumer_group(request_id, &it.claim);
            }
            Request::Leave(leave) if is_consumer => self.leave_consumer_group(request_id, &leave),
            Request::ConsumerHeartbeat(beat) => self.heartbeat_to_classic(request_id, beat),
            Request::Join(join) => self.join(request_id, join),
            Request::Sync(sync) => self.sync(request_id, sync),
            Request::Heartbeat(heartbeat) => {
                let alive = self.heartbeat(&heartbeat.claim);
                self.reply(request_id, Response::Heartbeat(alive));
            }
            Request::Leave(leave) => self.leave(request_id, &leave),
            Request::OffsetCommit(commit) => self.commit(request_id, &commit),
            Request::OffsetDelete(delete) => self.delete_offsets(request_id, &delete),
            Request::DeleteGroup(_) => self.delete_group(request_id),
            Request::OffsetFetch(_)
            | Request::Describe(_)
            | Request::ConsumerDescribe(_)
            | Request::ShareDescribe(_)
            | Request::ShareOffsets(_)
            | Request::List(_)
            | Request::TopicsDeleted(_) => unreachable!("these requests do not modify a group"),
        }
    }

    /// Dispatches an expired timer to its rule. Those of members in a group of the consumer
    /// protocol go to [`Self::expire_members`] instead.
    pub(crate) fn timer(&mut self, key: &TimerKey) {
        match key {
            _ if self.group.consumer.is_some() => self.refresh(),
            // A classic group does not set these.
            TimerKey::Rebalance(..) | TimerKey::Refresh(_) => {}
            TimerKey::Join(_) => self.on_join_timeout(),
            TimerKey::Sync(_) => self.on_sync_timeout(),
            TimerKey::Session(_, member) => self.on_session_timeout(member),
            TimerKey::Retention
            | TimerKey::Fetch(..)
            | TimerKey::Sweep
            | TimerKey::Resume(_)
            | TimerKey::Timeout => {
                unreachable!("these timers do not modify a group")
            }
        }
    }

    /// Starts the timers of a group that was built from its persistent state.
    pub(crate) fn activate(&mut self) {
        if self.group.consumer.is_some() {
            return self.activate_consumer_group();
        }
        for member in self.group.member_ids() {
            if !mutants::is_on(Mutant::SessionsForgottenAtLoad) {
                self.arm_session(&member);
            }
        }
        // The members of a group that was converted from the consumer protocol have no leader yet.
        let metadata = self.persistent.metadata.as_ref();
        let is_converted = metadata.is_some_and(|it| it.leader.is_none() && !it.members.is_empty());
        if is_converted {
            self.prepare_rebalance(None, Cause::Converted);
        } else if self.group.len() > self.settings.group_max_size {
            self.prepare_rebalance(None, Cause::TooManyMembers);
        }
    }

    pub(crate) fn reply(&mut self, request_id: RequestId, response: Response) {
        self.outbox.reply(request_id, response);
    }

    /// Describes a member of a classic group, unless it is pending.
    pub(crate) fn participant(&self, id: &MemberId) -> Option<Participant> {
        self.group.member(id).map(|member| Participant {
            id: id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            user: member.user.clone(),
        })
    }

    /// Reports that a member of a classic group is about to leave. Pending members are ignored.
    pub(crate) fn report_departure(&mut self, id: &MemberId, reason: Departure) {
        if let Some(member) = self.participant(id) {
            let group = self.id.clone();
            self.outbox.events.push(Event::MemberLeft {
                group,
                member,
                reason,
            });
        }
    }

    /// Responds to a superseded request, if there is one.
    pub(crate) fn reply_to_earlier(&mut self, request_id: Option<RequestId>, response: Response) {
        if let Some(request_id) = request_id {
            self.outbox.reply(request_id, response);
        }
    }

    fn session(&self, member: &MemberId) -> TimerKey {
        TimerKey::Session(self.id.clone(), member.clone())
    }

    /// Restarts the member's session timer.
    pub(crate) fn arm_session(&mut self, member: &MemberId) {
        if let Some(found) = self.group.member(member) {
            let timeout = milliseconds(found.session_timeout_ms);
            self.arm_session_for(member, timeout);
        }
    }

    /// Restarts the member's session timer with a specific timeout.
    pub(crate) fn arm_session_for(&mut self, member: &MemberId, timeout: Duration) {
        let deadline = self.now.monotonic.after(timeout);
        self.timers.set(self.session(member), deadline);
    }

    /// Restarts the sessions of members of either protocol whose requests could not be served.
    pub(crate) fn renew_sessions(&mut self, members: &[MemberId]) {
        for member in members {
            self.arm_session(member);
            self.renew_consumer_session(member);
        }
    }

    /// Gives all members their whole timeouts again.
    pub(crate) fn restart_deadlines(&mut self) {
        if self.group.consumer.is_some() {
            return self.restart_consumer_deadlines();
        }
        self.renew_sessions(&self.group.member_ids());
        let is_rejoining = self.group.phase == Phase::Preparing(JoinWindow::Rejoin);
        let join = is_rejoining.then(|| TimerKey::Join(self.id.clone()));
        let deadline = self.now.monotonic.after(self.group.rebalance_timeout());
        for key in join.into_iter().chain([self.sync_timer()]) {
            if self.timers.is_set(&key) {
                self.timers.set(key, deadline);
            }
        }
    }

    pub(crate) fn cancel_session(&mut self, member: &MemberId) {
        self.timers.cancel(&self.session(member));
    }
}
