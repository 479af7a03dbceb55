//! The coordinator's state machine. It dispatches requests and timers to the rules, and applies
//! their writes in order once they are durable.

mod background;
mod capacity;
mod expiry;
mod immediate;
mod timeout;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use types::{Latencies, Monotonic, Offset, Principal, ProducerId, TransactionResult};

use crate::catalog::{Catalog, CatalogChange};
use crate::consumer::Job;
use crate::deleted::TopicsDeleted;
use crate::error::{AppendFailure, GroupError};
use crate::event::Event;
use crate::expiry::RetentionPass;
use crate::group::Group;
use crate::mutants::{self, Mutant};
use crate::owners::{Owners, Usage};
use crate::persistent::PersistentState;
use crate::queues::{GroupQueues, Task};
use crate::record::Record;
use crate::request::{OffsetFetch, Request, RequestId};
use crate::response::{Action, AppendId, Now, Response};
use crate::rules::{Effect, Outbox, Reservation, Scope, UnknownGroup, Write};
use crate::settings::Settings;
use crate::snapshot::{self, SnapshotError};
use crate::text::{GroupId, MemberId};
use crate::timers::{TimerKey, Timers};

/// The maximum number of a group's queued tasks that one call runs.
const TASKS_MAX: usize = 1_024;

/// The time that an OffsetFetch request for stable offsets waits for open transactions. Their
/// markers usually arrive sooner than a client would retry.
const STABLE_WAIT: Duration = Duration::from_millis(100);

/// The coordinator for the groups stored in one partition of `__consumer_offsets`.
///
/// Invariants:
/// 1. After loading, `groups` has exactly the groups of the persistent state.
/// 2. Writes complete or fail in the order in which they were issued.
/// 3. Every request gets exactly one response.
/// 4. `members_bytes` is the memory used by the members of all groups, and `reserved` is the
///    capacity reserved by the writes in flight.
pub struct Coordinator<C = ()> {
    catalog: C,
    settings: Settings,
    persistent: PersistentState,
    is_loaded: bool,
    groups: BTreeMap<GroupId, Group>,
    members_bytes: usize,
    reserved: Reservation,
    owners: Owners,
    timers: Timers,
    queues: GroupQueues,
    writes: VecDeque<InFlight>,
    next_append_id: u64,
    retention: RetentionPass,
    /// The OffsetFetch requests that wait for open transactions.
    fetches: BTreeMap<(GroupId, RequestId), OffsetFetch>,
    handovers: Latencies,
    sweep: Sweep,
    jobs: Vec<Job>,
    events: Vec<Event>,
}

/// A write whose outcome is not known yet.
struct InFlight {
    append_id: AppendId,
    group: GroupId,
    issued_at: Monotonic,
    write: Write,
}

/// The pass that tells all groups of a metadata change.
#[derive(Debug, Default)]
struct Sweep {
    current: Option<CatalogChange>,
    /// The last group that the current pass has visited.
    cursor: Option<GroupId>,
    /// The changes since the current pass began.
    next: Option<CatalogChange>,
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
            catalog: (),
            fetches: BTreeMap::new(),
            handovers: Latencies::default(),
            sweep: Sweep::default(),
            jobs: Vec::new(),
            events: Vec::new(),
            settings,
            persistent,
            is_loaded: false,
            groups: BTreeMap::new(),
            members_bytes: 0,
            reserved: Reservation::default(),
            owners: Owners::default(),
            timers: Timers::default(),
            queues: GroupQueues::default(),
            writes: VecDeque::new(),
            next_append_id: 0,
            retention: RetentionPass::default(),
        }
    }
}

impl<C: Catalog> Coordinator<C> {
    /// Replaces the coordinator's view of the metadata.
    pub fn with_catalog<D>(self, catalog: D) -> Coordinator<D> {
        Coordinator {
            catalog,
            settings: self.settings,
            persistent: self.persistent,
            is_loaded: self.is_loaded,
            groups: self.groups,
            members_bytes: self.members_bytes,
            reserved: self.reserved,
            owners: self.owners,
            timers: self.timers,
            queues: self.queues,
            writes: self.writes,
            next_append_id: self.next_append_id,
            retention: self.retention,
            fetches: self.fetches,
            handovers: self.handovers,
            sweep: self.sweep,
            jobs: self.jobs,
            events: self.events,
        }
    }

    /// Returns how long members have waited for partitions that others had to give up.
    pub fn handovers(&self) -> &Latencies {
        &self.handovers
    }

    /// Replays a record that belongs to a producer's transaction. Panics like [`Self::apply`].
    pub fn apply_pending(&mut self, producer: ProducerId, record: Record) {
        assert!(
            !self.is_loaded,
            "records are replayed only before loading completes"
        );
        self.persistent.apply_pending(producer, record);
    }

    /// Applies a committed transaction marker. Call this in log order, both during replay and
    /// between the calls to [`Self::committed`].
    pub fn end_transaction(
        &mut self,
        producer: ProducerId,
        result: TransactionResult,
    ) -> Vec<Action> {
        let mut actions = Vec::new();
        let groups = self.persistent.end_transaction(producer, result);
        for group in &groups {
            if self.groups.contains_key(group) {
                self.reconcile_group(group);
                self.recount(group);
            }
            let range = (group.clone(), RequestId(0))..=(group.clone(), RequestId(u64::MAX));
            let waiting = self
                .fetches
                .range(range)
                .map(|(key, fetch)| (key.1, self.fetch(fetch)));
            let stable: Vec<_> = waiting
                .filter(|(_, response)| !is_unstable(response))
                .collect();
            for (request_id, response) in stable {
                self.fetches.remove(&(group.clone(), request_id));
                self.timers
                    .cancel(&TimerKey::Fetch(group.clone(), request_id));
                actions.push(reply((request_id, response)));
            }
        }
        actions
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Returns whether the oldest append in flight is a partial update of a group, or belongs to a
    /// share group. Later records build on it, so it must not be reported as failed if it can
    /// become durable while this coordinator goes on writing.
    pub fn needs_certain_outcome(&self) -> bool {
        let mut records = self
            .writes
            .front()
            .into_iter()
            .flat_map(|it| &it.write.records);
        records.any(|record| match record {
            Record::Consumer { .. } => true,
            Record::Share { .. } => !mutants::is_on(Mutant::FailedDeletionStaysInLog),
            Record::Offset { .. } | Record::Group { .. } => false,
        })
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
        self.in_scope(now, &id, &mut actions, activate);
        Some(actions)
    }

    /// Like [`Self::request`]. A group that the request creates counts toward the share of `user`.
    pub fn request_as(
        &mut self,
        now: Now,
        user: Principal,
        request_id: RequestId,
        request: Request,
    ) -> Vec<Action> {
        self.owners.sender = user;
        let actions = self.request(now, request_id, request);
        self.owners.sender = Principal::ANONYMOUS;
        actions
    }

    /// Handles a request. Its response is an [`Action::Reply`] with the same `request_id`, returned
    /// by this call or a later one.
    ///
    /// The cost is logarithmic in the number of groups and members. A rebalance is linear in the
    /// size of its group.
    pub fn request(&mut self, now: Now, request_id: RequestId, request: Request) -> Vec<Action> {
        let mut actions = Vec::new();
        let mut response = self.respond_immediately(&request);
        if let (None, Request::ConsumerHeartbeat(beat)) = (&response, &request) {
            self.in_scope(now, &beat.group, &mut actions, |scope| {
                response = scope.unchanged_heartbeat(beat);
            });
            // The client has given up on a heartbeat that still waits. That one would otherwise
            // take effect last, with an outdated subscription and list of partitions.
            if self.queues.has_heartbeat(&beat.group, &beat.member)
                && !mutants::is_on(Mutant::AbandonedHeartbeatWins)
            {
                response = None;
            }
        }
        if let Some(response) = response {
            actions.push(reply((request_id, response)));
            return actions;
        }
        if let Request::TopicsDeleted(deleted) = &request {
            self.delete_topic_offsets(now, deleted, &mut actions);
            let response = Response::TopicsDeleted(Ok(()));
            actions.push(reply((request_id, response)));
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
        let (group, write) = self.take_write(now, append_id);
        let mut actions = Vec::new();
        let before = self.persistent.weight();
        let is_commit = matches!(write.records.last(), Some(Record::Offset { .. }));
        for record in write.records {
            if let Some(producer) = write.producer {
                self.persistent.apply_pending(producer.id, record);
            } else if !self.mutant_skips(&record) {
                self.persistent.apply(record);
            }
        }
        let after = self.persistent.weight();
        if after != before {
            let add = |it: &mut Usage| it.weight = (it.weight + after).saturating_sub(before);
            self.owners.update(&group, add);
        }
        self.events.extend(write.events);
        self.convert_group(now, &group, &mut actions);
        self.reconcile_group(&group);
        if !is_commit && let Some(group) = self.groups.get_mut(&group) {
            group.note_subscriptions();
        }
        match write.effect {
            Effect::None => {}
            Effect::Respond(replies) => actions.extend(replies.into_iter().map(reply)),
            Effect::Resume(task) => self.queues.push_front(&group, now.monotonic, task),
            Effect::Stabilise(assignments) => {
                self.in_scope(now, &group, &mut actions, |scope| {
                    scope.stabilise(&assignments);
                });
            }
            Effect::Replace(replacement, request_id) => {
                self.in_scope(now, &group, &mut actions, |scope| {
                    scope.finish_replacement(&replacement, request_id);
                });
            }
        }
        actions.extend(write.reply.map(reply));
        self.queues.unlock(&group, write.lock_scope);
        self.run_queued(now, &group, &mut actions);
        self.make_room(now, &mut actions);
        actions
    }

    /// Reports that the records of an append will never be durable.
    ///
    /// Panics if appends are not reported in the order in which they were issued (invariant 2).
    pub fn failed(&mut self, now: Now, append_id: AppendId, failure: AppendFailure) -> Vec<Action> {
        let (group, mut write) = self.take_write(now, append_id);
        self.forget_owner(&group);
        let error = GroupError::from(failure);
        let mut outbox = Outbox::default();
        write.fail_requests(error, &mut outbox);
        let mut actions: Vec<Action> = outbox.replies.into_iter().map(reply).collect();
        self.queues.unlock(&group, write.lock_scope);
        match write.effect {
            Effect::Resume(_) | Effect::None | Effect::Replace(..) => {}
            Effect::Respond(_) => {
                self.in_scope(now, &group, &mut actions, |scope| {
                    scope.reset_consumer_group();
                });
            }
            Effect::Stabilise(_) => {
                self.in_scope(now, &group, &mut actions, |scope| {
                    scope.reject_assignments(error);
                });
            }
        }
        self.run_queued(now, &group, &mut actions);
        actions
    }

    /// Returns whether any append is in flight.
    pub fn is_writing(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Fails all pending requests with `NOT_COORDINATOR`, because the partition has a new leader.
    ///
    /// Appends in flight may still become durable. The next coordinator finds them in the log.
    pub fn resign(&mut self) -> Vec<Action> {
        let error = GroupError::NotCoordinator;
        let mut outbox = Outbox::default();
        for mut in_flight in std::mem::take(&mut self.writes) {
            in_flight.write.fail_requests(error, &mut outbox);
        }
        for task in self.queues.take_all() {
            if let Task::Request(request_id, request) = task {
                outbox.reply(request_id, Response::error_for(&request, error));
            }
        }
        for (_, request_id) in std::mem::take(&mut self.fetches).into_keys() {
            outbox.reply(request_id, Response::OffsetFetch(Err(error)));
        }
        for group in self.groups.values_mut() {
            fail_parked(group, error, &mut outbox);
        }
        outbox.replies.into_iter().map(reply).collect()
    }

    fn delete_topic_offsets(
        &mut self,
        now: Now,
        deleted: &TopicsDeleted,
        actions: &mut Vec<Action>,
    ) {
        let affected = self.persistent.groups().filter(|(_, group)| {
            let mut shared = group.share.iter().flat_map(|it| it.topics.keys());
            deleted.affects(&group.offsets)
                || !group.pending.is_empty()
                || shared.any(|it| self.catalog.topic_name(*it).is_none())
        });
        // Commits that are in flight or queued may also be for these topics.
        let busy = self.queues.groups();
        let ids: BTreeSet<GroupId> = affected.map(|(id, _)| id).chain(busy).cloned().collect();
        for id in ids {
            self.admit(now, &id, Task::TopicsDeleted(deleted.clone()), actions);
        }
    }

    /// Runs a task now if possible, and queues it otherwise.
    fn admit(&mut self, now: Now, group: &GroupId, task: Task, actions: &mut Vec<Action>) {
        // A client sends its next commit after a timeout, so the writes would pile up.
        let is_commit = matches!(
            task,
            Task::Request(_, Request::OffsetCommit(_) | Request::ShareStore(_))
        );
        let is_shed = is_commit && self.is_log_stalled(now);
        if !is_shed && self.queues.can_run(group, &task) {
            return self.run(now, group, task, actions);
        }
        // Only requests are limited. Other tasks are bounded by the state that they refer to.
        let is_full = self.queues.waiting_count(group) >= self.settings.group_waiting_max;
        match task {
            Task::Request(request_id, request) if is_full || is_shed => {
                let response = Response::error_for(&request, GroupError::NotAvailable);
                actions.push(reply((request_id, response)));
            }
            task => {
                self.queues.push_back(group, now.monotonic, task);
                self.arm_timeout(now);
            }
        }
    }

    /// Runs the group's queued tasks until one is blocked.
    fn run_queued(&mut self, now: Now, group: &GroupId, actions: &mut Vec<Action>) {
        for _ in 0..TASKS_MAX {
            let Some(task) = self.queues.next(group) else {
                return;
            };
            self.run(now, group, task, actions);
        }
        self.timers
            .set(TimerKey::Resume(group.clone()), now.monotonic);
    }

    fn run(&mut self, now: Now, group: &GroupId, task: Task, actions: &mut Vec<Action>) {
        let is_share = |this: &Self| this.groups.get(group).is_some_and(Group::is_share);
        match task {
            Task::Request(request_id, Request::OffsetFetch(fetch)) => {
                let response = self.fetch(&fetch);
                if is_unstable(&response) && self.fetches.len() < self.settings.group_waiting_max {
                    self.fetches.insert((group.clone(), request_id), fetch);
                    let key = TimerKey::Fetch(group.clone(), request_id);
                    self.timers.set(key, now.monotonic.after(STABLE_WAIT));
                } else {
                    actions.push(reply((request_id, response)));
                }
            }
            Task::Request(request_id, Request::ConsumerHeartbeat(beat))
                if self
                    .groups
                    .get(group)
                    .is_some_and(|it| it.consumer.is_some()) =>
            {
                let mut beats = vec![(request_id, beat)];
                self.queues.take_heartbeats(group, &mut beats);
                self.in_scope(now, group, actions, |scope| {
                    scope.consumer_heartbeats(beats);
                });
            }
            Task::Request(request_id, Request::ShareOpen(call)) if is_share(self) => {
                let mut calls = vec![(request_id, call)];
                self.queues.take_opens(group, &mut calls);
                self.in_scope(now, group, actions, |scope| scope.open_shares(calls));
            }
            Task::Request(request_id, Request::ShareStart(call)) if is_share(self) => {
                let mut calls = vec![(request_id, call)];
                self.queues.take_starts(group, &mut calls);
                self.in_scope(now, group, actions, |scope| scope.start_shares(calls));
            }
            Task::Planned(plan) => self.in_scope(now, group, actions, |scope| scope.adopt(*plan)),
            Task::Request(request_id, request) if !self.groups.contains_key(group) => {
                let mut outbox = Outbox::default();
                let mut unknown = UnknownGroup {
                    now,
                    settings: &self.settings,
                    capacity: self.capacity(group),
                    outbox: &mut outbox,
                };
                unknown.request(request_id, request);
                if outbox.write.is_some() {
                    self.owners.assign(group, self.owner(group));
                }
                self.flush_outbox(now, group, outbox, actions);
            }
            Task::Request(request_id, request) => {
                self.in_scope(now, group, actions, |scope| {
                    scope.request(request_id, request);
                });
            }
            Task::Timer(key) => self.run_timer(now, group, key, actions),
            Task::Expire(expiry) => self.expire_group(now, group, expiry, actions),
            Task::TopicsDeleted(deleted) => {
                self.in_scope(now, group, actions, |scope| {
                    scope.delete_topic_offsets(&deleted);
                });
            }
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
        let mut capacity = self.capacity(id);
        let Some(group) = self.groups.get_mut(id) else {
            return;
        };
        let persistent = self
            .persistent
            .group(id)
            .expect("an active group has persistent state"); // invariant 1
        let mut outbox = Outbox::default();
        let size_before = charged_bytes(group, &self.settings);
        capacity.limit_to_share(group.size_bytes());
        rule(&mut Scope {
            now,
            settings: &self.settings,
            catalog: &self.catalog,
            capacity,
            id,
            group,
            persistent,
            timers: &mut self.timers,
            outbox: &mut outbox,
        });
        let size = charged_bytes(group, &self.settings);
        if size != size_before {
            self.members_bytes = self.members_bytes - size_before + size; // invariant 4
            self.owners.update(id, |it| it.members_bytes = size);
        }
        self.flush_outbox(now, id, outbox, actions);
    }

    fn flush_outbox(
        &mut self,
        now: Now,
        group: &GroupId,
        outbox: Outbox,
        actions: &mut Vec<Action>,
    ) {
        actions.extend(outbox.replies.into_iter().map(reply));
        self.jobs.extend(outbox.job);
        self.events.extend(outbox.events);
        for wait in outbox.handovers {
            self.handovers.record(wait);
        }
        if let Some(write) = outbox.write {
            let append_id = AppendId(self.next_append_id);
            self.next_append_id += 1;
            let records = write.records.iter().map(Record::encode).collect();
            actions.push(Action::Append {
                append_id,
                records,
                producer: write.producer,
            });
            self.queues.lock(group, write.lock_scope);
            self.reserved.groups += write.reservation.groups;
            if let offsets @ 1.. = write.reservation.offsets {
                self.reserved.offsets += offsets;
                self.owners.update(group, |it| it.reserved += offsets);
            }
            self.writes.push_back(InFlight {
                append_id,
                group: group.clone(),
                issued_at: now.monotonic,
                write,
            });
            self.arm_timeout(now);
        }
    }

    fn take_write(&mut self, now: Now, append_id: AppendId) -> (GroupId, Write) {
        let first = self.writes.pop_front().expect("an append is in flight");
        assert_eq!(first.append_id, append_id); // invariant 2
        self.make_up_for_delay(now, &first);
        let InFlight { group, write, .. } = first;
        self.reserved.groups -= write.reservation.groups;
        if let offsets @ 1.. = write.reservation.offsets {
            self.reserved.offsets -= offsets;
            (self.owners).update(&group, |it| {
                it.reserved = it.reserved.saturating_sub(offsets);
            });
        }
        (group, write)
    }

    /// Rebuilds the in-memory group if the records just applied have changed its protocol.
    fn convert_group(&mut self, now: Now, id: &GroupId, actions: &mut Vec<Action>) {
        let (Some(group), Some(persistent)) = (self.groups.get_mut(id), self.persistent.group(id))
        else {
            return;
        };
        if group.group_type() == persistent.group_type() {
            return;
        }
        let mut outbox = Outbox::default();
        fail_parked(group, GroupError::RebalanceInProgress, &mut outbox);
        actions.extend(outbox.replies.into_iter().map(reply));
        self.members_bytes -= charged_bytes(group, &self.settings);
        *group = Group::from_persistent(persistent);
        self.members_bytes += charged_bytes(group, &self.settings);
        self.recount(id);
        self.timers.cancel_group(id);
        self.in_scope(now, id, actions, activate);
    }

    /// Creates or removes the in-memory group to match the persistent state.
    fn reconcile_group(&mut self, id: &GroupId) {
        if let Some(persistent) = self.persistent.group(id) {
            if !self.groups.contains_key(id) {
                let group = Group::from_persistent(persistent);
                self.members_bytes += charged_bytes(&group, &self.settings);
                self.owners.assign(id, self.owner(id));
                self.groups.insert(id.clone(), group);
                self.recount(id);
            }
            return;
        }
        if let Some(group) = self.groups.remove(id) {
            self.members_bytes -= charged_bytes(&group, &self.settings);
            self.timers.cancel_group(id);
            self.recount(id);
        }
        self.forget_owner(id);
    }

    /// Forgets the owner of a group that neither exists nor is about to.
    fn forget_owner(&mut self, id: &GroupId) {
        if !self.groups.contains_key(id) && self.writes.iter().all(|it| it.group != *id) {
            self.owners.remove(id);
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

fn reply((request_id, response): (RequestId, Response)) -> Action {
    Action::Reply {
        request_id,
        response,
    }
}

/// Returns the memory that counts against the limit. A group of the consumer protocol can outgrow
/// its share because its topics gain partitions, and that must not keep others from joining.
fn charged_bytes(group: &Group, settings: &Settings) -> usize {
    match group.consumer {
        Some(_) => (group.size_bytes()).min(settings.members_bytes_max.as_usize() / 8 * 7),
        None => group.size_bytes(),
    }
}

fn activate(scope: &mut Scope<'_>) {
    scope.activate();
}

fn is_unstable(response: &Response) -> bool {
    let Response::OffsetFetch(Ok(topics)) = response else {
        return false;
    };
    topics.iter().any(|topic| !topic.unstable.is_empty())
}

/// Fails the parked JoinGroup and SyncGroup requests of a classic group, and returns their senders.
fn fail_parked(group: &mut Group, error: GroupError, outbox: &mut Outbox) -> Vec<MemberId> {
    let mut ids = group.member_ids();
    ids.retain(|id| {
        let (joining, syncing) = (group.take_joining(id), group.take_syncing(id));
        if let Some(request_id) = joining {
            outbox.reply(request_id, Response::join_error(id.clone(), error));
        }
        if let Some(request_id) = syncing {
            outbox.reply(request_id, Response::Sync(Err(error)));
        }
        joining.or(syncing).is_some()
    });
    ids
}
