//! The coordinator's state machine. It dispatches requests and timers to the rules, and applies
//! their writes in order once they are durable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use types::Offset;

use crate::action::{Action, Now, Ticket};
use crate::deleted::TopicsDeleted;
use crate::error::{AppendFailure, GroupError};
use crate::group::{Group, milliseconds};
use crate::lanes::{Lanes, Task};
use crate::logged::Logged;
use crate::mutants::{self, Mutant};
use crate::record::Record;
use crate::request::{OffsetFetch, Request, Stability, Token};
use crate::response::Response;
use crate::rules::{self, Absence, Effect, Outbox, Room, Scope, Takes, Write};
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
    logged: Logged,
    is_loaded: bool,
    groups: BTreeMap<GroupId, Group>,
    members_bytes: usize,
    taken: Takes,
    timers: Timers,
    lanes: Lanes,
    writes: VecDeque<(Ticket, GroupId, Write)>,
    next_ticket: u64,
    /// The last group checked by the current retention pass, if one is in progress.
    expired_to: Option<GroupId>,
}

impl Coordinator {
    /// Creates a coordinator with an empty state, ready to replay a log.
    pub fn new(settings: Settings) -> Self {
        Self::with_logged(settings, Logged::default())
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
        let (logged, end) = snapshot::decode(snapshot)?;
        Ok((Self::with_logged(settings, logged), end))
    }

    fn with_logged(settings: Settings, logged: Logged) -> Self {
        Self {
            settings,
            logged,
            is_loaded: false,
            groups: BTreeMap::new(),
            members_bytes: 0,
            taken: Takes::default(),
            timers: Timers::default(),
            lanes: Lanes::default(),
            writes: VecDeque::new(),
            next_ticket: 0,
            expired_to: None,
        }
    }

    /// Returns the durable state of all groups.
    pub fn logged(&self) -> &Logged {
        &self.logged
    }

    /// Replays a record of the log.
    ///
    /// Panics once [`Self::load_next`] has returned `None`. From then on this coordinator writes
    /// the log, and `committed` applies the records.
    pub fn apply(&mut self, record: Record) {
        assert!(!self.is_loaded, "replay comes before service");
        self.logged.apply(record);
    }

    /// Activates the next group after the log has been replayed, and starts the session timers of
    /// its members. Returns `None` once all groups are active, after which requests are served.
    ///
    /// Panics if called again after that.
    pub fn load_next(&mut self, now: Now) -> Option<Vec<Action>> {
        assert!(!self.is_loaded, "a log is loaded once");
        let last = self.groups.last_key_value().map(|(id, _)| id);
        let Some(id) = self.logged.group_behind(last).cloned() else {
            self.is_loaded = true;
            self.arm_retention(now);
            return None;
        };
        let mut actions = Vec::new();
        self.wake(&id);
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
    pub fn request(&mut self, now: Now, token: Token, request: Request) -> Vec<Action> {
        let mut actions = Vec::new();
        if let Some(response) = self.answer_at_once(&request) {
            actions.push(Action::Reply { token, response });
            return actions;
        }
        if let Request::TopicsDeleted(deleted) = &request {
            self.forget_topics(now, deleted, &mut actions);
            let response = Response::TopicsDeleted(Ok(()));
            actions.push(Action::Reply { token, response });
        } else {
            let group = request.group().expect("it is about one group").clone();
            self.admit(now, &group, Task::Request(token, request), &mut actions);
        }
        actions
    }

    /// Reports that the records of an append are durable.
    ///
    /// Panics if appends are not reported in the order in which they were issued (invariant 2).
    pub fn committed(&mut self, now: Now, ticket: Ticket) -> Vec<Action> {
        let (group, write) = self.take_write(ticket);
        let mut actions = Vec::new();
        for record in write.records {
            if !self.mutant_skips(&record) {
                self.logged.apply(record);
            }
        }
        self.wake(&group);
        match write.effect {
            Effect::None => {}
            Effect::Resume(task) => self.lanes.put_first(&group, task),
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
        actions.extend(
            write
                .reply
                .map(|(token, response)| Action::Reply { token, response }),
        );
        self.lanes.leave(&group, write.hold);
        self.proceed(now, &group, &mut actions);
        actions
    }

    /// Reports that the records of an append will never be durable.
    ///
    /// Panics if appends are not reported in the order in which they were issued (invariant 2).
    pub fn failed(&mut self, now: Now, ticket: Ticket, failure: AppendFailure) -> Vec<Action> {
        let (group, write) = self.take_write(ticket);
        let error = GroupError::from(failure);
        let mut actions = Vec::new();
        self.lanes.leave(&group, write.hold);
        match write.effect {
            Effect::Resume(Task::Request(token, request)) => {
                let response = Response::refusal(&request, error);
                actions.push(Action::Reply { token, response });
            }
            Effect::Resume(_) | Effect::None => {}
            Effect::Stabilise(_) => {
                self.in_scope(now, &group, &mut actions, |scope| {
                    scope.refuse_assignments(error);
                });
            }
            Effect::Replace(replacement) => {
                let response = Response::refused_join(replacement.join.member, error);
                let token = replacement.token;
                actions.push(Action::Reply { token, response });
            }
        }
        if let Some((token, response)) = write.reply {
            let response = response.failed(error);
            actions.push(Action::Reply { token, response });
        }
        self.proceed(now, &group, &mut actions);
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
                Effect::Resume(Task::Request(token, request)) => {
                    outbox.reply(token, Response::refusal(&request, error));
                }
                Effect::Replace(replaced) => {
                    let response = Response::refused_join(replaced.join.member, error);
                    outbox.reply(replaced.token, response);
                }
                Effect::Resume(_) | Effect::None | Effect::Stabilise(_) => {}
            }
            if let Some((token, response)) = write.reply {
                outbox.reply(token, response.failed(error));
            }
        }
        for task in self.lanes.take_all() {
            if let Task::Request(token, request) = task {
                outbox.reply(token, Response::refusal(&request, error));
            }
        }
        for group in self.groups.values_mut() {
            for id in group.member_ids() {
                if let Some(token) = group.take_joining(&id) {
                    outbox.reply(token, Response::refused_join(id.clone(), error));
                }
                if let Some(token) = group.take_syncing(&id) {
                    outbox.reply(token, Response::Sync(Err(error)));
                }
            }
        }
        let replies = outbox.replies.into_iter();
        let actions = replies.map(|(token, response)| Action::Reply { token, response });
        actions.collect()
    }

    /// Returns the response to a request that bypasses the group's queue: any request during
    /// loading, a read of durable state, or an invalid request.
    fn answer_at_once(&self, request: &Request) -> Option<Response> {
        if !self.is_loaded {
            return Some(Response::refusal(request, GroupError::Loading));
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
                let error = self.judge(request)?;
                Some(Response::refusal(request, error))
            }
            Request::OffsetCommit(_)
            | Request::OffsetFetch(_)
            | Request::DeleteGroup(_)
            | Request::TopicsDeleted(_) => None,
        }
    }

    /// Runs the checks that need no group state: the group ID is not empty, and the session timeout
    /// is in range.
    fn judge(&self, request: &Request) -> Option<GroupError> {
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
        let logged = self.logged.group(&fetch.group);
        Response::OffsetFetch(Ok(rules::fetch(logged, &fetch.wanted)))
    }

    fn forget_topics(&mut self, now: Now, deleted: &TopicsDeleted, actions: &mut Vec<Action>) {
        let groups = self.logged.groups();
        let concerned = groups.filter(|(_, group)| deleted.concerns(&group.offsets));
        // Commits that are in flight or queued may also be for these topics.
        let busy = self.lanes.groups();
        let ids: BTreeSet<GroupId> = concerned.map(|(id, _)| id).chain(busy).cloned().collect();
        for id in ids {
            self.admit(now, &id, Task::Forget(deleted.clone()), actions);
        }
    }

    /// Expires the offsets of one group and schedules the next group. Checking all groups in one
    /// call would take too long.
    fn expire_offsets(&mut self, now: Now, actions: &mut Vec<Action>) {
        let behind = self.expired_to.take();
        let Some(id) = self.logged.group_behind(behind.as_ref()).cloned() else {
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
        if self.lanes.is_open_for(group, &task) {
            return self.run(now, group, task, actions);
        }
        // Only requests are limited. Other tasks are bounded by the state that they refer to.
        let is_full = self.lanes.waiting_count(group) >= self.settings.group_waiting_max;
        match task {
            Task::Request(token, request) if is_full => {
                let response = Response::refusal(&request, GroupError::NotAvailable);
                actions.push(Action::Reply { token, response });
            }
            task => self.lanes.wait(group, task),
        }
    }

    /// Runs the group's queued tasks until one is blocked.
    fn proceed(&mut self, now: Now, group: &GroupId, actions: &mut Vec<Action>) {
        while let Some(task) = self.lanes.next(group) {
            self.run(now, group, task, actions);
        }
    }

    fn run(&mut self, now: Now, group: &GroupId, task: Task, actions: &mut Vec<Action>) {
        match task {
            Task::Request(token, Request::OffsetFetch(fetch)) => {
                let response = self.fetch(&fetch);
                actions.push(Action::Reply { token, response });
            }
            Task::Request(token, request) if !self.groups.contains_key(group) => {
                let mut outbox = Outbox::default();
                let mut absence = Absence {
                    now,
                    settings: &self.settings,
                    room: self.room(),
                    outbox: &mut outbox,
                };
                absence.request(token, request);
                self.carry_out(group, outbox, actions);
            }
            Task::Request(token, request) => {
                self.in_scope(now, group, actions, |scope| scope.request(token, request));
            }
            // The timer was reset while this task was queued, so it fires later.
            Task::Timer(key) if self.timers.is_set(&key) => {}
            Task::Timer(key) => self.in_scope(now, group, actions, |scope| scope.timer(&key)),
            Task::Expire => self.in_scope(now, group, actions, |scope| {
                scope.expire_offsets();
            }),
            Task::Forget(deleted) => {
                self.in_scope(now, group, actions, |scope| scope.forget_topics(&deleted));
            }
        }
    }

    fn room(&self) -> Room {
        let left = usize::saturating_sub;
        Room {
            groups: left(
                self.settings.groups_max,
                self.logged.group_count() + self.taken.groups,
            ),
            offsets: left(
                self.settings.offsets_max,
                self.logged.places() + self.taken.offsets,
            ),
            members_bytes: left(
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
        let room = self.room();
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        let logged = self.logged.group(id).expect("what runs is logged"); // invariant 1
        let mut outbox = Outbox::default();
        let size_before = group.size_bytes();
        rule(&mut Scope {
            now,
            settings: &self.settings,
            room,
            id,
            group,
            logged,
            timers: &mut self.timers,
            outbox: &mut outbox,
        });
        // invariant 4
        self.members_bytes = self.members_bytes - size_before + group.size_bytes();
        self.carry_out(id, outbox, actions);
    }

    fn carry_out(&mut self, group: &GroupId, outbox: Outbox, actions: &mut Vec<Action>) {
        let replies = outbox.replies.into_iter();
        actions.extend(replies.map(|(token, response)| Action::Reply { token, response }));
        if let Some(write) = outbox.write {
            let ticket = Ticket(self.next_ticket);
            self.next_ticket += 1;
            let records = write.records.iter().map(Record::encode).collect();
            actions.push(Action::Append { ticket, records });
            self.lanes.enter(group, write.hold);
            self.taken.groups += write.takes.groups;
            self.taken.offsets += write.takes.offsets;
            self.writes.push_back((ticket, group.clone(), write));
        }
    }

    fn take_write(&mut self, ticket: Ticket) -> (GroupId, Write) {
        let (first, group, write) = self.writes.pop_front().expect("a ticket was given out");
        assert_eq!(first, ticket); // invariant 2
        self.taken.groups -= write.takes.groups;
        self.taken.offsets -= write.takes.offsets;
        (group, write)
    }

    /// Creates or removes the in-memory group to match the persistent state.
    fn wake(&mut self, id: &GroupId) {
        if let Some(logged) = self.logged.group(id) {
            if !self.groups.contains_key(id) {
                let group = Group::from_logged(logged);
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
        let known = self.logged.group(group);
        let stands = known.is_some_and(|group| group.offset(topic, *partition).is_some());
        mutants::is_on(Mutant::FirstCommitStays) && stands
    }
}
