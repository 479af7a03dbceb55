//! One simulation run: a discrete-event loop driven by a seeded random number generator.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::{
    Action, AppendFailure, AppendId, Claim, Coordinator, GroupError, GroupId, GroupState, Now,
    OffsetDelete, Record, RecordBytes, Request, RequestId, Response, Settings,
};
use types::{Monotonic, TimestampMs};

use crate::log::{Log, finish_load};
use crate::simulation::invariants::Invariants;
use crate::simulation::member::{Member, PARTITIONS, REBALANCE_MS, SESSION_MS, Stage};
use crate::support::{commit, non_member, partition, topic};
use rng::Rng;

pub(crate) const RETENTION_MS: u64 = 60_000;
/// The number of groups with members.
const GROUPS: usize = 2;
/// The index of an additional group that has no members and accepts commits from anyone.
const SIMPLE: usize = GROUPS;
/// The length of the fault injection phase.
const FAULTS_MS: u64 = 300_000;
/// The time allowed for members to get all partitions assigned after the faults end.
const RECOVERY_MS: u64 = 3 * (SESSION_MS + REBALANCE_MS);

enum Event {
    /// A request arrives at the coordinator.
    Arrive(Box<InFlight>),
    /// A response arrives at a member.
    Response {
        member: usize,
        process: u64,
        request_number: u64,
        response: Response,
    },
    /// A member sends its next request.
    Wake {
        member: usize,
        process: u64,
    },
    /// A member's request times out, and the member retries.
    Timeout {
        member: usize,
        process: u64,
        request_number: u64,
    },
    /// An append completes or fails.
    Log {
        coordinator_epoch: u64,
        append_id: AppendId,
    },
    /// A member's process starts.
    Start {
        member: usize,
    },
    /// A new coordinator finishes replaying the log.
    Load,
    InjectedFault,
}

/// A request in flight.
#[derive(Clone)]
struct InFlight {
    /// The member, process and request number that expect the response. `None` for duplicates and
    /// administrative requests.
    from: Option<(usize, u64, u64)>,
    group: usize,
    claim: Claim,
    at: u64,
    commit: Option<usize>,
    request: Request,
}

pub(crate) struct SimRun {
    seed: u64,
    rng: Rng,
    now_ms: u64,
    injects_faults: bool,
    events: BTreeMap<(u64, u64), Event>,
    event_count: u64,
    settings: Settings,
    /// `None` while the coordinator is down.
    coordinator: Option<Coordinator>,
    /// Incremented each time a coordinator starts.
    coordinator_epoch: u64,
    log: Log,
    appends: BTreeMap<AppendId, Vec<RecordBytes>>,
    log_free_at: u64,
    /// The groups of deletions that have timed out, and may be among the appends in flight.
    late_deletions: Vec<usize>,
    waiting: BTreeMap<RequestId, InFlight>,
    request_count: u64,
    stamp: u64,
    members: Vec<Member>,
    pub(crate) invariants: Invariants,
    trace: u64,
}

impl SimRun {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut members = Vec::new();
        for group in 0..GROUPS {
            for index in 0..rng.between(1, 4) {
                let is_static = rng.permille(400);
                let instance = is_static.then(|| format!("static-{group}-{index}"));
                members.push(Member::new(group, instance));
            }
        }
        let settings = Settings {
            offsets_retention: Duration::from_millis(RETENTION_MS),
            offsets_retention_check_interval: Duration::from_secs(7),
            ..Settings::default()
        };
        Self {
            seed,
            rng,
            now_ms: 0,
            injects_faults: true,
            events: BTreeMap::new(),
            event_count: 0,
            settings,
            coordinator: None,
            coordinator_epoch: 0,
            log: Log::default(),
            appends: BTreeMap::new(),
            log_free_at: 0,
            late_deletions: Vec::new(),
            waiting: BTreeMap::new(),
            request_count: 0,
            stamp: 0,
            members,
            invariants: Invariants::new(GROUPS + 1),
            trace: 0,
        }
    }

    /// Returns a hash of the order and timing of all responses.
    pub(crate) fn trace(&self) -> u64 {
        self.trace
    }

    /// Injects faults, lets the groups recover, and finally stops all members.
    pub(crate) fn run(&mut self) {
        let seed = self.seed;
        let mut guard = Guard { seed, done: false };
        self.load();
        for member in 0..self.members.len() {
            let delay = self.rng.between(0, 5_000);
            self.schedule(delay, Event::Start { member });
        }
        self.schedule(1_000, Event::InjectedFault);
        self.run_until(FAULTS_MS);
        self.heal();
        self.run_until(FAULTS_MS + RECOVERY_MS);
        self.check_all_assigned();
        self.crash_all_members();
        self.run_until(self.now_ms + RECOVERY_MS);
        self.check_all_empty();
        guard.done = true;
    }

    fn now(&self) -> Now {
        let elapsed = Duration::from_millis(self.now_ms);
        Now::new(
            Monotonic::from_start(elapsed),
            TimestampMs(1_000_000 + i64::try_from(self.now_ms).unwrap()),
        )
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.event_count += 1;
        self.events
            .insert((self.now_ms + delay, self.event_count), event);
    }

    /// Processes events and coordinator timers in time order.
    fn run_until(&mut self, end_ms: u64) {
        loop {
            let next_event = self.events.keys().next().map_or(u64::MAX, |(at, _)| *at);
            let deadline = self.coordinator.as_ref().and_then(Coordinator::deadline);
            let deadline = deadline.map_or(u64::MAX, |at| {
                u64::try_from(at.since_start().as_millis()).unwrap()
            });
            let next = next_event.min(deadline);
            if next > end_ms {
                self.now_ms = end_ms;
                return;
            }
            self.now_ms = self.now_ms.max(next);
            if deadline <= next_event {
                let now = self.now();
                let actions = self.coordinator.as_mut().unwrap().expire(now);
                self.execute(actions);
            } else {
                let (_, event) = self.events.pop_first().unwrap();
                self.handle(event);
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Arrive(sent) => self.arrive(*sent),
            Event::Response {
                member,
                process,
                request_number,
                response,
            } => {
                let client = &mut self.members[member];
                if client.process == process
                    && client.request_number == request_number
                    && client.is_waiting
                {
                    client.on_response(response);
                    if client.stage == Stage::Fenced && !client.is_zombie {
                        // The member was fenced by one of its own delayed requests, so its operator
                        // restarts it.
                        self.schedule(1_000, Event::Start { member });
                    }
                    self.wake_soon(member);
                }
            }
            Event::Wake { member, process } => self.wake(member, process),
            Event::Timeout {
                member,
                process,
                request_number,
            } => {
                let client = &mut self.members[member];
                if client.process == process
                    && client.request_number == request_number
                    && client.is_waiting
                {
                    client.is_waiting = false;
                    self.wake_soon(member);
                }
            }
            Event::Log {
                coordinator_epoch,
                append_id,
            } => self.complete_append(coordinator_epoch, append_id),
            Event::Start { member } => {
                let client = &self.members[member];
                let is_gone = matches!(client.stage, Stage::Down | Stage::Fenced);
                if is_gone && !client.is_zombie {
                    self.members[member].start();
                    self.wake_soon(member);
                }
            }
            Event::Load => self.load(),
            Event::InjectedFault => self.inject_fault(),
        }
    }

    fn wake_soon(&mut self, member: usize) {
        let process = self.members[member].process;
        let delay = match self.members[member].stage {
            Stage::Reading => self.rng.between(100, 2_500),
            _ => self.rng.between(1, 300),
        };
        // A process may pause for longer than its session timeout without noticing.
        let pause = if self.injects_faults && self.rng.permille(10) {
            self.rng.between(1_000, 2 * SESSION_MS)
        } else {
            0
        };
        self.schedule(delay + pause, Event::Wake { member, process });
    }

    fn wake(&mut self, member: usize, process: u64) {
        if self.members[member].process != process || self.members[member].is_waiting {
            return;
        }
        self.stamp += 1;
        let stamp = self.stamp;
        let client = &mut self.members[member];
        let Some(request) = client.next_request(&mut self.rng, stamp) else {
            return;
        };
        let claim = match &request {
            Request::OffsetCommit(commit) => commit.claim.clone(),
            _ => client.claim(),
        };
        client.request_number += 1;
        client.is_waiting = true;
        let (group, request_number) = (client.group, client.request_number);
        let sent = InFlight {
            from: Some((member, process, request_number)),
            group,
            claim,
            at: self.now_ms,
            commit: None,
            request,
        };
        if self.injects_faults && self.rng.permille(30) {
            let copy = InFlight {
                from: None,
                ..sent.clone()
            };
            self.send(copy, stamp);
        }
        self.send(sent, stamp);
        let timeout_ms = REBALANCE_MS + 5_000;
        let timeout = Event::Timeout {
            member,
            process,
            request_number,
        };
        self.schedule(timeout_ms, timeout);
    }

    fn send(&mut self, mut sent: InFlight, stamp: u64) {
        if let Request::OffsetCommit(commit) = &sent.request {
            let partition = commit.offsets[0].partition.get();
            let number = self
                .invariants
                .committing(self.now_ms, sent.group, partition, stamp);
            sent.commit = Some(number);
        }
        let is_late = self.injects_faults && self.rng.permille(20);
        let delay = if is_late {
            self.rng.between(500, 2 * SESSION_MS)
        } else {
            self.rng.between(0, 10)
        };
        self.schedule(delay, Event::Arrive(Box::new(sent)));
    }

    fn arrive(&mut self, sent: InFlight) {
        let now = self.now();
        let Some(coordinator) = &mut self.coordinator else {
            return; // The request is lost.
        };
        self.request_count += 1;
        let request_id = RequestId(self.request_count);
        let mut request = sent.request.clone();
        if let Request::Join(join) = &mut request {
            join.random = self.rng.bytes(); // The broker supplies these bytes.
        }
        if matches!(request, Request::DeleteGroup(_) | Request::OffsetDelete(_)) {
            self.invariants.deletion_begins(sent.group);
        }
        self.waiting.insert(request_id, sent);
        let actions = coordinator.request(now, request_id, request);
        self.execute(actions);
    }

    fn execute(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Append {
                    append_id, records, ..
                } => self.append(append_id, records),
                Action::Reply {
                    request_id,
                    response,
                } => self.reply(request_id, response),
            }
        }
    }

    /// Schedules the completion of an append. Appends complete in order and are occasionally slow.
    fn append(&mut self, append_id: AppendId, records: Vec<RecordBytes>) {
        self.appends.insert(append_id, records);
        let is_slow = self.injects_faults && self.rng.permille(50);
        let delay = if is_slow {
            // In some runs, requests time out.
            let delay_max = if self.seed % 4 == 3 { 15_000 } else { 3_000 };
            self.rng.between(100, delay_max)
        } else {
            self.rng.between(1, 20)
        };
        self.log_free_at = self.log_free_at.max(self.now_ms + delay);
        let coordinator_epoch = self.coordinator_epoch;
        self.schedule(
            self.log_free_at - self.now_ms,
            Event::Log {
                coordinator_epoch,
                append_id,
            },
        );
    }

    fn complete_append(&mut self, coordinator_epoch: u64, append_id: AppendId) {
        if coordinator_epoch != self.coordinator_epoch || self.coordinator.is_none() {
            return;
        }
        let now = self.now();
        let records = self.appends.remove(&append_id).unwrap();
        let fails = self.injects_faults && self.rng.permille(10);
        if !fails {
            self.make_durable(records);
        }
        let coordinator = self.coordinator.as_mut().unwrap();
        let actions = if fails {
            coordinator.failed(now, append_id, AppendFailure::Unavailable)
        } else {
            coordinator.committed(now, append_id)
        };
        if self.appends.is_empty() {
            for group in self.late_deletions.drain(..) {
                self.invariants.deletion_ends(group);
            }
        }
        self.execute(actions);
        if self.rng.permille(20) {
            self.compact();
        }
    }

    /// Compacts part of the log and checks that replaying it still gives the coordinator's state.
    fn compact(&mut self) {
        let mut up_to = |most: usize| {
            if self.rng.permille(500) {
                return most;
            }
            self.rng.below(most + 1)
        };
        let mapped = up_to(self.log.len());
        let end = up_to(mapped);
        self.log.compact(end, mapped);
        self.check_log();
    }

    fn check_log(&self) {
        let loaded = self.log.load(&self.settings);
        let running = self.coordinator.as_ref().unwrap();
        assert_eq!(loaded.persistent(), running.persistent());
    }

    fn make_durable(&mut self, records: Vec<RecordBytes>) {
        for bytes in records {
            let record = Record::decode(Some(&bytes.key), bytes.value.as_deref());
            let record = record.unwrap().unwrap();
            let group: usize = record.group().as_str()[1..].parse().unwrap();
            self.invariants.on_durable(self.now_ms, group, &record);
            self.log.push(bytes);
        }
    }

    fn reply(&mut self, request_id: RequestId, response: Response) {
        let sent = self.waiting.remove(&request_id);
        let sent = sent.unwrap_or_else(|| panic!("{request_id:?} got two responses")); // invariant 1
        self.trace = self.trace.rotate_left(7) ^ self.now_ms ^ request_id.0;
        self.check_response(&sent, &response);
        if let Some((member, process, request_number)) = sent.from {
            let event = Event::Response {
                member,
                process,
                request_number,
                response,
            };
            let delay = self.rng.between(0, 10);
            self.schedule(delay, event);
        }
    }

    fn check_response(&mut self, sent: &InFlight, response: &Response) {
        let (now, group) = (self.now_ms, sent.group);
        match response {
            Response::OffsetCommit(result) => {
                let number = sent.commit.unwrap();
                let result = result
                    .as_ref()
                    .map_err(|error| *error)
                    .and_then(|each| each[0]);
                self.invariants.committed(now, number, &sent.claim, result);
            }
            Response::Heartbeat(Ok(())) => {
                self.invariants.on_success(now, group, &sent.claim, sent.at);
            }
            Response::Sync(Ok(synced)) => {
                self.invariants
                    .synced(now, group, &sent.claim, sent.at, synced);
            }
            Response::OffsetFetch(Ok(topics)) => {
                for (partition, committed) in &topics[0].partitions {
                    let stamp = committed
                        .as_ref()
                        .map(|c| c.metadata.as_str().parse().unwrap());
                    self.invariants
                        .fetched(sent.at, group, partition.get(), stamp);
                }
            }
            Response::DeleteGroup(Err(GroupError::TimedOut))
            | Response::OffsetDelete(Err(GroupError::TimedOut)) => self.late_deletions.push(group),
            Response::DeleteGroup(_) | Response::OffsetDelete(_) => {
                self.invariants.deletion_ends(group);
            }
            _ => {}
        }
    }

    fn inject_fault(&mut self) {
        if !self.injects_faults {
            return;
        }
        match self.rng.between(0, 9) {
            0..=1 => self.crash_coordinator(),
            2..=4 => {
                let member = self.rng.below(self.members.len());
                self.members[member].crash();
                let delay = if self.rng.permille(500) {
                    self.rng.between(10, 2_000)
                } else {
                    self.rng.between(2_000, 80_000)
                };
                self.schedule(delay, Event::Start { member });
            }
            5 => {
                // Start a second process with the same instance ID while the first keeps running.
                let member = self.rng.below(self.members.len());
                let client = &self.members[member];
                if client.instance.is_some() && !client.is_zombie {
                    let zombie = self.members[member].zombie();
                    self.members.push(zombie);
                    let process = self.members[member].process;
                    self.members[member].start();
                    assert_ne!(self.members[member].process, process);
                    self.wake_soon(member);
                    self.wake_soon(self.members.len() - 1);
                }
            }
            6..=7 => self.administer(),
            _ => {}
        }
        let delay = self.rng.between(500, 8_000);
        self.schedule(delay, Event::InjectedFault);
    }

    /// Deletes a group or an offset, which fails while the group has members, or commits to the
    /// simple group.
    fn administer(&mut self) {
        let group = self.rng.below(GROUPS + 1);
        let id: GroupId = format!("g{group}").parse().unwrap();
        self.stamp += 1;
        let stamp = self.stamp;
        // The simple group uses one partition, so that its last offset is deleted often.
        let index = match group {
            SIMPLE => 0,
            _ => self.rng.below(usize::try_from(PARTITIONS).unwrap()),
        };
        let index = i32::try_from(index).unwrap();
        let request = match self.rng.between(0, 3) {
            0..=1 if group == SIMPLE => {
                let mut commit = commit(non_member(), "t", index, 1);
                commit.group = id;
                commit.offsets[0].metadata = stamp.to_string().parse().unwrap();
                Request::OffsetCommit(commit)
            }
            0..=1 => Request::DeleteGroup(id),
            _ => Request::OffsetDelete(OffsetDelete {
                group: id,
                partitions: vec![(topic("t"), partition(index))],
            }),
        };
        let sent = InFlight {
            from: None,
            group,
            claim: non_member(),
            at: self.now_ms,
            commit: None,
            request,
        };
        self.send(sent, stamp);
    }

    /// Crashes the coordinator. A random prefix of the appends in flight becomes durable.
    fn crash_coordinator(&mut self) {
        if self.coordinator.take().is_none() {
            return;
        }
        let appends = std::mem::take(&mut self.appends);
        let survivors = self.rng.below(appends.len() + 1);
        for (_, records) in appends.into_iter().take(survivors) {
            self.make_durable(records);
        }
        self.invariants.deletions_end();
        self.late_deletions.clear();
        for (_, sent) in std::mem::take(&mut self.waiting) {
            if let Some((member, process, request_number)) = sent.from {
                let lost = Event::Timeout {
                    member,
                    process,
                    request_number,
                };
                let delay = self.rng.between(1, 1_000);
                self.schedule(delay, lost);
            }
        }
        let delay = self.rng.between(10, 6_000);
        self.schedule(delay, Event::Load);
    }

    /// Starts a coordinator from the compacted log.
    fn load(&mut self) {
        if self.coordinator.is_some() {
            return;
        }
        let mut coordinator = self.log.load(&self.settings);
        self.coordinator_epoch += 1;
        self.log_free_at = self.now_ms;
        let actions = finish_load(&mut coordinator, self.now());
        self.coordinator = Some(coordinator);
        self.execute(actions);
    }

    /// Stops injecting faults and restarts all crashed members.
    fn heal(&mut self) {
        self.injects_faults = false;
        self.load();
        for member in 0..self.members.len() {
            let client = &self.members[member];
            if client.stage == Stage::Down && !client.is_zombie {
                self.members[member].start();
                self.wake_soon(member);
            }
        }
    }

    fn states(&mut self) -> Vec<GroupState> {
        let mut states = Vec::new();
        for group in 0..GROUPS {
            let id = format!("g{group}").parse().unwrap();
            let coordinator = self.coordinator.as_mut().unwrap();
            let now = Now::new(Monotonic::ZERO, TimestampMs(0));
            let actions = coordinator.request(now, RequestId(u64::MAX), Request::Describe(id));
            let Some(Action::Reply { response, .. }) = actions.into_iter().next() else {
                panic!("DescribeGroups responds immediately")
            };
            match response {
                Response::Describe(described) => {
                    states.push(described.map_or(GroupState::Empty, |d| d.state));
                }
                other => panic!("{other:?}"),
            }
        }
        states
    }

    /// Checks that every partition has exactly one live owner. Members still leave and rejoin
    /// voluntarily, so this polls until the group is between rebalances.
    fn check_all_assigned(&mut self) {
        for group in 0..GROUPS {
            let end = self.now_ms + RECOVERY_MS;
            while !self.is_fully_assigned(group) {
                assert!(
                    self.now_ms < end,
                    "group {group} is stuck: {:?}",
                    self.members
                );
                self.run_until(self.now_ms + 100);
            }
        }
    }

    fn is_fully_assigned(&self, group: usize) -> bool {
        let is_live = |member: &&Member| member.group == group && !member.is_zombie;
        let members: Vec<&Member> = self.members.iter().filter(is_live).collect();
        let generation = members.iter().map(|member| member.generation).max();
        let mut owned: Vec<u8> = Vec::new();
        for member in members {
            let is_settled = matches!(member.stage, Stage::Reading | Stage::Fetching);
            if !is_settled || Some(member.generation) != generation {
                return false;
            }
            owned.extend(&member.assignment);
        }
        owned.sort_unstable();
        let all = 0..u8::try_from(PARTITIONS).unwrap();
        owned == all.collect::<Vec<u8>>()
    }

    /// Crashes all members at once, and usually the coordinator too.
    fn crash_all_members(&mut self) {
        for member in &mut self.members {
            member.crash();
        }
        if self.rng.permille(700) {
            self.crash_coordinator();
        }
    }

    fn check_all_empty(&mut self) {
        let states = self.states();
        assert!(
            states.iter().all(|&state| state == GroupState::Empty),
            "{states:?}"
        );
        let waiting: Vec<&Request> = self.waiting.values().map(|sent| &sent.request).collect();
        assert!(
            waiting.is_empty(),
            "requests without a response: {waiting:?}"
        ); // invariant 1
        self.check_log();
    }
}

/// Prints the seed if the run panics.
struct Guard {
    seed: u64,
    done: bool,
}

impl Drop for Guard {
    fn drop(&mut self) {
        if !self.done {
            eprintln!("seed {}", self.seed);
        }
    }
}
