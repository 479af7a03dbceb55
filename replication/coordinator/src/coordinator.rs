//! The coordinator's state machine. It dispatches requests and timers to the rules, and applies
//! their writes in order once they are durable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use types::Offset;

use crate::deleted::TopicsDeleted;
use crate::error::{AppendFailure, GroupError};
use crate::group::{Group, milliseconds};
use crate::mutants::{self, Mutant};
use crate::persistent::PersistentState;
use crate::queues::{GroupQueues, Task};
use crate::record::Record;
use crate::request::{OffsetFetch, Request, RequestId, Stability};
use crate::response::{Action, AppendId, Now, Response};
use crate::rules::{self, Capacity, Effect, Outbox, Reservation, Scope, UnknownGroup, Write};
use crate::settings::Settings;
use crate::snapshot::{self, SnapshotError};
use crate::text::GroupId;
use crate::timers::{TimerKey, Timers};

/// The coordinator for the groups stored in one partition of `__consumer_offsets`.
///
/// Invariants:
/// 1. After loading, `groups` has exactly the groups of the persistent state.
/// 2. Writes complete or fail in the order in which they were issued.
/// 3. Every request gets exactly one response.
/// 4. `members_bytes` is the memory used by the members of all groups, and `reserved` is the
///    capacity reserved by the writes in flight.
pub struct Coordinator {
    settings: Settings,
    persistent: PersistentState,
    is_loaded: bool,
    groups: BTreeMap<GroupId, Group>,
    members_bytes: usize,
    reserved: Reservation,
    timers: Timers,
    queues: GroupQueues,
    writes: VecDeque<(AppendId, GroupId, Write)>,
    next_append_id: u64,
    /// The last group checked by the current retention pass, if one is in progress.
    expired_to: Option<GroupId>,
}

impl Coordinator {
    /// Creates a coordinator with an empty state, ready to replay a log.
    pub fn new(settings: Settings) -> Self {
        Self::with_state(settings, PersistentState::default())
    }

    /// Creates a coordinator from a snapshot written by release 0.1.0. The caller must replay the
    /// log from the returned offset.
    ///
    /// [`SnapshotError::UnknownVersion`] means that a newer riverrun is required. Any other error
    /// means corruption.
    pub fn from_snapshot(
        settings: Settings,
        snapshot: &[u8],
    ) -> Result<(Self, Offset), SnapshotError> {
        let (persistent, end) = snapshot::decode(snapshot)?;
        Ok((Self::with_state(settings, persistent), end))
    }

    fn with_state(settings: Settings, persistent: PersistentState) -> Self {
        Self {
            settings,
            persistent,
            is_loaded: false,
            groups: BTreeMap::new(),
            members_bytes: 0,
            reserved: Reservation::default(),
            timers: Timers::default(),
            queues: GroupQueues::default(),
            writes: VecDeque::new(),
            next_append_id: 0,
            expired_to: None,
        }
    }

    /// Returns the durable state of all groups.
    pub fn persistent(&self) -> &PersistentState {
        &self.persistent
    }

    /// Replays a record of the log.
    ///
    /// Panics once [`Self::load_next`] has returned `None`. From then on this coordinator writes
    /// the log, and `committed` applies the records.
    pub fn apply(&mut self, record: Record) {
        assert!(
            !self.is_loaded,
            "records are replayed only before loading completes"
        );
        self.persistent.apply(record);
    }

    /// Activates the next group after the log has been replayed, and starts the session timers of
    /// its members. Returns `None` once all groups are active, after which requests are served.
    ///
    /// Panics if called again after that.
    pub fn load_next(&mut self, now: Now) -> Option<Vec<Action>> {
        assert!(!self.is_loaded, "a log is loaded once");
        let last = self.groups.last_key_value().map(|(id, _)| id);
        let Some(id) = self.persistent.group_after(last).cloned() else {
            self.is_loaded = true;
            self.arm_retention(now);
            return None;
        };
        let mut actions = Vec::new();
        self.reconcile_group(&id);
        self.in_scope(now, &id, &mut actions, |scope| {
            for member in scope.group.member_ids() {
                if !mutants::is_on(Mutant::SessionsForgottenAtLoad) {
                    scope.arm_session(&member);
                }
            }
            if scope.group.len() > scope.settings.group_max_size {
                scope.prepare_rebalance();
            }
        });
        Some(actions)
    }

    /// Handles a request. Its response is an [`Action::Reply`] with the same `request_id`, returned
    /// by this call or a later one.
    ///
    /// The cost is logarithmic in the number of groups and members. A rebalance is linear in the
    /// size of its group.
    pub fn request(&mut self, now: Now, request_id: RequestId, request: Request) -> Vec<Action> {
        let mut actions = Vec::new();
        if let Some(response) = self.respond_immediately(&request) {
            actions.push(Action::Reply {
                request_id,
                response,
            });
            return actions;
        }
        if let Request::TopicsDeleted(deleted) = &request {
            self.delete_topic_offsets(now, deleted, &mut actions);
            let response = Response::TopicsDeleted(Ok(()));
            actions.push(Action::Reply {
                request_id,
                response,
            });
        } else {
            let group = request
                .group()
                .expect("all other requests have a group")
                .clone();
            self.admit(
                now,
                &group,
                Task::Request(request_id, request),
                &mut actions,
            );
        }
        actions
    }

    /// Reports that the records of an append are durable.
    ///
    /// Panics if appends are not reported in the order in which they were issued (invariant 2).
    pub fn committed(&mut self, now: Now, append_id: AppendId) -> Vec<Action> {
        let (group, write) = self.take_write(append_id);
        let mut actions = Vec::new();
        for record in write.records {
            if !self.mutant_skips(&record) {
                self.persistent.apply(record);
            }
        }
        self.reconcile_group(&group);
        match write.effect {
            Effect::None => {}
            Effect::Resume(task) => self.queues.push_front(&group, task),
            Effect::Stabilise(assignments) => {
                self.in_scope(now, &group, &mut actions, |scope| {
                    scope.stabilise(&assignments);
                });
            }
            Effect::Replace(replacement) => {
                self.in_scope(now, &group, &mut actions, |scope| {
                    scope.finish_replacement(&replacement);
                });
            }
        }
        actions.extend(write.reply.map(|(request_id, response)| Action::Reply {
            request_id,
            response,
        }));
        self.queues.unlock(&group, write.lock_scope);
        self.run_queued(now, &group, &mut actions);
        actions
    }

    /// Reports that the records of an append will never be durable.
    ///
    /// Panics if appends are not reported in the order in which they were issued (invariant 2).
    pub fn failed(&mut self, now: Now, append_id: AppendId, failure: AppendFailure) -> Vec<Action> {
        let (group, write) = self.take_write(append_id);
        let error = GroupError::from(failure);
        let mut actions = Vec::new();
        self.queues.unlock(&group, write.lock_scope);
        match write.effect {
            Effect::Resume(Task::Request(request_id, request)) => {
                let response = Response::error_for(&request, error);
                actions.push(Action::Reply {
                    request_id,
                    response,
                });
            }
            Effect::Resume(_) | Effect::None => {}
            Effect::Stabilise(_) => {
                self.in_scope(now, &group, &mut actions, |scope| {
                    scope.reject_assignments(error);
                });
            }
            Effect::Replace(replacement) => {
                let response = Response::join_error(replacement.join.member, error);
                let request_id = replacement.request_id;
                actions.push(Action::Reply {
                    request_id,
                    response,
                });
            }
        }
        if let Some((request_id, response)) = write.reply {
            let response = response.failed(error);
            actions.push(Action::Reply {
                request_id,
                response,
            });
        }
        self.run_queued(now, &group, &mut actions);
        actions
    }

    /// Returns whether any append is in flight.
    pub fn is_writing(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Returns the time at which [`Self::expire`] must be called next.
    pub fn deadline(&self) -> Option<types::Monotonic> {
        self.timers.next()
    }

    /// Runs the timers that are due.
    pub fn expire(&mut self, now: Now) -> Vec<Action> {
        let mut actions = Vec::new();
        // Collect the timers first. One that is set again for the current time then waits for the
        // next call, so this call always terminates.
        let mut due = Vec::new();
        while let Some(key) = self.timers.take_due(now.monotonic) {
            due.push(key);
        }
        for key in due {
            match &key {
                TimerKey::Retention => self.expire_offsets(now, &mut actions),
                TimerKey::Join(group) | TimerKey::Sync(group) | TimerKey::Session(group, _) => {
                    let group = group.clone();
                    self.admit(now, &group, Task::Timer(key), &mut actions);
                }
            }
        }
        actions
    }

    /// Fails all pending requests with `NOT_COORDINATOR`, because the partition has a new leader.
    ///
    /// Appends in flight may still become durable. The next coordinator finds them in the log.
    pub fn resign(&mut self) -> Vec<Action> {
        let error = GroupError::NotCoordinator;
        let mut outbox = Outbox::default();
        for (_, _, write) in std::mem::take(&mut self.writes) {
            match write.effect {
                Effect::Resume(Task::Request(request_id, request)) => {
                    outbox.reply(request_id, Response::error_for(&request, error));
                }
                Effect::Replace(replaced) => {
                    let response = Response::join_error(replaced.join.member, error);
                    outbox.reply(replaced.request_id, response);
                }
                Effect::Resume(_) | Effect::None | Effect::Stabilise(_) => {}
            }
            if let Some((request_id, response)) = write.reply {
                outbox.reply(request_id, response.failed(error));
            }
        }
        for task in self.queues.take_all() {
            if let Task::Request(request_id, request) = task {
                outbox.reply(request_id, Response::error_for(&request, error));
            }
        }
        for group in self.groups.values_mut() {
            for id in group.member_ids() {
                if let Some(request_id) = group.take_joining(&id) {
                    outbox.reply(request_id, Response::join_error(id.clone(), error));
                }
                if let Some(request_id) = group.take_syncing(&id) {
                    outbox.reply(request_id, Response::Sync(Err(error)));
                }
            }
        }
        let replies = outbox.replies.into_iter();
        let actions = replies.map(|(request_id, response)| Action::Reply {
            request_id,
            response,
        });
        actions.collect()
    }

    /// Returns the response to a request that bypasses the group's queue: any request during
    /// loading, a read of durable state, or an invalid request.
    fn respond_immediately(&self, request: &Request) -> Option<Response> {
        if !self.is_loaded {
            return Some(Response::error_for(request, GroupError::Loading));
        }
        match request {
            Request::OffsetFetch(fetch) if fetch.stability == Stability::Optional => {
                Some(self.fetch(fetch))
            }
            Request::Describe(id) => {
                let group = self.groups.get(id).ok_or(GroupError::GroupNotFound);
                Some(Response::Describe(group.map(rules::describe)))
            }
            Request::List(list) => Some(Response::List(Ok(rules::list(self.groups.iter(), list)))),
            Request::Join(_)
            | Request::Sync(_)
            | Request::Heartbeat(_)
            | Request::Leave(_)
            | Request::OffsetDelete(_) => {
                let error = self.validate(request)?;
                Some(Response::error_for(request, error))
            }
            Request::OffsetCommit(_)
            | Request::OffsetFetch(_)
            | Request::DeleteGroup(_)
            | Request::TopicsDeleted(_) => None,
        }
    }

    /// Runs the checks that need no group state: the group ID is not empty, and the session timeout
    /// is in range.
    fn validate(&self, request: &Request) -> Option<GroupError> {
        // A group with an empty ID may have offsets, but no members.
        if request.group().is_some_and(GroupId::is_empty) {
            return Some(GroupError::InvalidGroupId);
        }
        let Request::Join(join) = request else {
            return None;
        };
        let shortest = self.settings.group_min_session_timeout;
        let longest = self.settings.group_max_session_timeout;
        let session = milliseconds(join.session_timeout_ms);
        let is_allowed = (shortest..=longest).contains(&session);
        (!is_allowed).then_some(GroupError::InvalidSessionTimeout)
    }

    fn fetch(&self, fetch: &OffsetFetch) -> Response {
        let persistent = self.persistent.group(&fetch.group);
        Response::OffsetFetch(Ok(rules::fetch(persistent, &fetch.wanted)))
    }

    fn delete_topic_offsets(
        &mut self,
        now: Now,
        deleted: &TopicsDeleted,
        actions: &mut Vec<Action>,
    ) {
        let groups = self.persistent.groups();
        let affected = groups.filter(|(_, group)| deleted.affects(&group.offsets));
        // Commits that are in flight or queued may also be for these topics.
        let busy = self.queues.groups();
        let ids: BTreeSet<GroupId> = affected.map(|(id, _)| id).chain(busy).cloned().collect();
        for id in ids {
            self.admit(now, &id, Task::TopicsDeleted(deleted.clone()), actions);
        }
    }

    /// Expires the offsets of one group and schedules the next group. Checking all groups in one
    /// call would take too long.
    fn expire_offsets(&mut self, now: Now, actions: &mut Vec<Action>) {
        let previous = self.expired_to.take();
        let Some(id) = self.persistent.group_after(previous.as_ref()).cloned() else {
            return self.arm_retention(now);
        };
        self.admit(now, &id, Task::Expire, actions);
        self.expired_to = Some(id);
        self.timers.set(TimerKey::Retention, now.monotonic);
    }

    fn arm_retention(&mut self, now: Now) {
        let interval = self.settings.offsets_retention_check_interval;
        let deadline = now.monotonic.after(interval);
        self.timers.set(TimerKey::Retention, deadline);
    }

    /// Runs a task now if possible, and queues it otherwise.
    fn admit(&mut self, now: Now, group: &GroupId, task: Task, actions: &mut Vec<Action>) {
        if self.queues.can_run(group, &task) {
            return self.run(now, group, task, actions);
        }
        // Only requests are limited. Other tasks are bounded by the state that they refer to.
        let is_full = self.queues.waiting_count(group) >= self.settings.group_waiting_max;
        match task {
            Task::Request(request_id, request) if is_full => {
                let response = Response::error_for(&request, GroupError::NotAvailable);
                actions.push(Action::Reply {
                    request_id,
                    response,
                });
            }
            task => self.queues.push_back(group, task),
        }
    }

    /// Runs the group's queued tasks until one is blocked.
    fn run_queued(&mut self, now: Now, group: &GroupId, actions: &mut Vec<Action>) {
        while let Some(task) = self.queues.next(group) {
            self.run(now, group, task, actions);
        }
    }

    fn run(&mut self, now: Now, group: &GroupId, task: Task, actions: &mut Vec<Action>) {
        match task {
            Task::Request(request_id, Request::OffsetFetch(fetch)) => {
                let response = self.fetch(&fetch);
                actions.push(Action::Reply {
                    request_id,
                    response,
                });
            }
            Task::Request(request_id, request) if !self.groups.contains_key(group) => {
                let mut outbox = Outbox::default();
                let mut unknown = UnknownGroup {
                    now,
                    settings: &self.settings,
                    capacity: self.capacity(),
                    outbox: &mut outbox,
                };
                unknown.request(request_id, request);
                self.flush_outbox(group, outbox, actions);
            }
            Task::Request(request_id, request) => {
                self.in_scope(now, group, actions, |scope| {
                    scope.request(request_id, request);
                });
            }
            // The timer was reset while this task was queued, so it fires later.
            Task::Timer(key) if self.timers.is_set(&key) => {}
            Task::Timer(key) => self.in_scope(now, group, actions, |scope| scope.timer(&key)),
            Task::Expire => self.in_scope(now, group, actions, |scope| {
                scope.expire_offsets();
            }),
            Task::TopicsDeleted(deleted) => {
                self.in_scope(now, group, actions, |scope| {
                    scope.delete_topic_offsets(&deleted);
                });
            }
        }
    }

    fn capacity(&self) -> Capacity {
        let remaining = usize::saturating_sub;
        Capacity {
            groups: remaining(
                self.settings.groups_max,
                self.persistent.group_count() + self.reserved.groups,
            ),
            offsets: remaining(
                self.settings.offsets_max,
                self.persistent.weight() + self.reserved.offsets,
            ),
            members_bytes: remaining(
                self.settings.members_bytes_max.as_usize(),
                self.members_bytes,
            ),
        }
    }

    /// Runs a rule on a group and turns its outbox into actions. Does nothing if the group no
    /// longer exists.
    fn in_scope(
        &mut self,
        now: Now,
        id: &GroupId,
        actions: &mut Vec<Action>,
        rule: impl FnOnce(&mut Scope<'_>),
    ) {
        let capacity = self.capacity();
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        let persistent = self
            .persistent
            .group(id)
            .expect("an active group has persistent state"); // invariant 1
        let mut outbox = Outbox::default();
        let size_before = group.size_bytes();
        rule(&mut Scope {
            now,
            settings: &self.settings,
            capacity,
            id,
            group,
            persistent,
            timers: &mut self.timers,
            outbox: &mut outbox,
        });
        // invariant 4
        self.members_bytes = self.members_bytes - size_before + group.size_bytes();
        self.flush_outbox(id, outbox, actions);
    }

    fn flush_outbox(&mut self, group: &GroupId, outbox: Outbox, actions: &mut Vec<Action>) {
        let replies = outbox.replies.into_iter();
        actions.extend(replies.map(|(request_id, response)| Action::Reply {
            request_id,
            response,
        }));
        if let Some(write) = outbox.write {
            let append_id = AppendId(self.next_append_id);
            self.next_append_id += 1;
            let records = write.records.iter().map(Record::encode).collect();
            actions.push(Action::Append { append_id, records });
            self.queues.lock(group, write.lock_scope);
            self.reserved.groups += write.reservation.groups;
            self.reserved.offsets += write.reservation.offsets;
            self.writes.push_back((append_id, group.clone(), write));
        }
    }

    fn take_write(&mut self, append_id: AppendId) -> (GroupId, Write) {
        let (first, group, write) = self.writes.pop_front().expect("an append is in flight");
        assert_eq!(first, append_id); // invariant 2
        self.reserved.groups -= write.reservation.groups;
        self.reserved.offsets -= write.reservation.offsets;
        (group, write)
    }

    /// Creates or removes the in-memory group to match the persistent state.
    fn reconcile_group(&mut self, id: &GroupId) {
        if let Some(persistent) = self.persistent.group(id) {
            if !self.groups.contains_key(id) {
                let group = Group::from_persistent(persistent);
                self.members_bytes += group.size_bytes();
                self.groups.insert(id.clone(), group);
            }
        } else if let Some(group) = self.groups.remove(id) {
            self.members_bytes -= group.size_bytes();
            self.timers.cancel_group(id);
        }
    }

    fn mutant_skips(&self, record: &Record) -> bool {
        let Record::Offset {
            group,
            topic,
            partition,
            value: Some(_),
        } = record
        else {
            return false;
        };
        let known = self.persistent.group(group);
        let exists = known.is_some_and(|group| group.offset(topic, *partition).is_some());
        mutants::is_on(Mutant::FirstCommitStays) && exists
    }
}
