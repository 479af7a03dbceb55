//! A test harness with a manual clock and a log whose appends complete on demand.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coordinator::{
    Action, AppendFailure, AppendId, Blob, Claim, Coordinator, GroupError, GroupId, Heartbeat,
    InstanceId, Join, JoinError, Joined, KnownMember, Leave, LeavingMember, MemberId, MissingGroup,
    NewOffset, Now, OffsetCommit, OffsetFetch, Protocol, RecordBytes, Request, RequestId, Response,
    Settings, SkipAssignment, Stability, Sync, Synced, TopicDeleted, Wanted, WantedTopic,
};
use types::{Monotonic, PartitionIndex, Principal, TimestampMs, TopicId, TopicName};

use crate::consumer_simulation::Topics;
use crate::log::{Log, finish_load};

pub(crate) const GROUP: &str = "g";
pub(crate) const DELAY_MS: u64 = 3_000;
/// The time that the first rebalance waits for pending members after the initial delay.
pub(crate) const PENDING_GRACE_MS: u64 = 100;
pub(crate) const SESSION_MS: i32 = 10_000;
pub(crate) const REBALANCE_MS: i32 = 60_000;
const WALL_START_MS: i64 = 1_700_000_000_000;

/// Drives a coordinator as the broker does, but with an in-memory log.
pub(crate) struct Harness {
    pub(crate) coordinator: Coordinator<Topics>,
    pub(crate) topics: Topics,
    pub(crate) settings: Settings,
    pub(crate) log: Log,
    pub(crate) appends: VecDeque<(AppendId, Vec<RecordBytes>)>,
    pub(crate) responses: BTreeMap<RequestId, Response>,
    elapsed: Duration,
    request_count: u64,
}

impl Harness {
    pub(crate) fn new() -> Self {
        Self::with(Settings::default())
    }

    pub(crate) fn with(settings: Settings) -> Self {
        let topics = Topics::default();
        let mut harness = Self {
            coordinator: Coordinator::new(settings.clone()).with_catalog(topics.clone()),
            topics,
            settings,
            log: Log::default(),
            appends: VecDeque::new(),
            responses: BTreeMap::new(),
            elapsed: Duration::ZERO,
            request_count: 0,
        };
        let now = harness.now();
        let actions = finish_load(&mut harness.coordinator, now);
        harness.execute(actions);
        harness
    }

    pub(crate) fn now(&self) -> Now {
        let ms = i64::try_from(self.elapsed.as_millis()).unwrap();
        Now::new(
            Monotonic::from_start(self.elapsed),
            TimestampMs(WALL_START_MS + ms),
        )
    }

    fn execute(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Append {
                    append_id, records, ..
                } => {
                    self.appends.push_back((append_id, records));
                }
                Action::Reply {
                    request_id,
                    response,
                } => {
                    let earlier = self.responses.insert(request_id, response);
                    assert_eq!(earlier, None, "a request gets exactly one response");
                }
            }
        }
    }

    /// Sends a request without waiting for its response.
    pub(crate) fn send(&mut self, request: Request) -> RequestId {
        self.send_as(Principal::ANONYMOUS, request)
    }

    pub(crate) fn send_as(&mut self, user: Principal, request: Request) -> RequestId {
        self.request_count += 1;
        let request_id = RequestId(self.request_count);
        let actions = self
            .coordinator
            .request_as(self.now(), user, request_id, request);
        self.execute(actions);
        request_id
    }

    /// Completes the oldest append. Returns `false` if none is in flight.
    pub(crate) fn sync_one(&mut self) -> bool {
        let Some((append_id, records)) = self.appends.pop_front() else {
            return false;
        };
        for record in records {
            self.log.push(record);
        }
        let actions = self.coordinator.committed(self.now(), append_id);
        self.execute(actions);
        true
    }

    /// Completes all appends, including those that this triggers.
    pub(crate) fn sync_log(&mut self) {
        while self.sync_one() {}
    }

    /// Runs all jobs, including those that this starts, and returns their number.
    pub(crate) fn run_jobs(&mut self) -> usize {
        let mut count = 0;
        for mut job in self.coordinator.take_jobs() {
            let plan = std::iter::repeat_with(|| job.run(&self.topics))
                .flatten()
                .next();
            let actions = self.coordinator.planned(self.now(), plan.unwrap());
            self.execute(actions);
            self.sync_log();
            count += 1 + self.run_jobs();
        }
        count
    }

    pub(crate) fn fail_one(&mut self, failure: AppendFailure) {
        let (append_id, _) = self.appends.pop_front().unwrap();
        let actions = self.coordinator.failed(self.now(), append_id, failure);
        self.execute(actions);
    }

    /// Sends a request, completes all appends and returns the response.
    pub(crate) fn call(&mut self, request: Request) -> Response {
        let request_id = self.send(request);
        self.sync_log();
        self.take_response(request_id)
    }

    pub(crate) fn take_response(&mut self, request_id: RequestId) -> Response {
        let response = self.responses.remove(&request_id);
        response.unwrap_or_else(|| panic!("{request_id:?} has no response"))
    }

    pub(crate) fn is_pending(&self, request_id: RequestId) -> bool {
        !self.responses.contains_key(&request_id)
    }

    /// Advances the clock, firing timers and completing their appends.
    pub(crate) fn advance(&mut self, ms: u64) {
        self.run_timers(ms, Self::sync_log);
    }

    /// Advances the clock and fires timers while no append completes.
    pub(crate) fn stall(&mut self, ms: u64) {
        self.run_timers(ms, |_| {});
    }

    /// Advances the clock, and calls `after_each` after each call that runs timers.
    pub(crate) fn run_timers(&mut self, ms: u64, mut after_each: impl FnMut(&mut Self)) {
        let end = self.elapsed + Duration::from_millis(ms);
        while let Some(deadline) = self.coordinator.deadline() {
            if deadline.since_start() > end {
                break;
            }
            self.elapsed = self.elapsed.max(deadline.since_start());
            let actions = self.coordinator.expire(self.now());
            self.execute(actions);
            after_each(self);
        }
        self.elapsed = end;
    }

    /// Replaces the coordinator with one that is loaded from the log.
    pub(crate) fn restart(&mut self) {
        let coordinator = self.log.load(&self.settings);
        self.begin(coordinator);
    }

    /// Restarts after compacting twice, which also removes the tombstones.
    pub(crate) fn restart_from_compacted_log(&mut self) {
        let end = self.log.len();
        self.log.compact(end, end);
        self.log.compact(end, end);
        self.restart();
    }

    fn begin(&mut self, coordinator: Coordinator) {
        self.appends.clear();
        self.responses.clear();
        self.coordinator = coordinator.with_catalog(self.topics.clone());
        let now = self.now();
        let actions = finish_load(&mut self.coordinator, now);
        self.execute(actions);
    }

    /// Sends a join and waits out the initial rebalance delay.
    pub(crate) fn join_alone(&mut self, join: Join) -> Joined {
        let request_id = self.send(Request::Join(Box::new(join)));
        self.sync_log();
        self.advance(DELAY_MS);
        self.joined(request_id)
    }

    pub(crate) fn send_join(&mut self, join: Join) -> RequestId {
        let request_id = self.send(Request::Join(Box::new(join)));
        self.sync_log();
        request_id
    }

    pub(crate) fn join(&mut self, join: Join) -> Result<Joined, JoinError> {
        let request_id = self.send_join(join);
        self.join_response(request_id)
    }

    pub(crate) fn join_response(&mut self, request_id: RequestId) -> Result<Joined, JoinError> {
        match self.take_response(request_id) {
            Response::Join(result) => result,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn joined(&mut self, request_id: RequestId) -> Joined {
        self.join_response(request_id).unwrap()
    }

    pub(crate) fn join_error(&mut self, join: Join) -> GroupError {
        self.join(join).unwrap_err().error
    }

    pub(crate) fn sync_response(&mut self, request_id: RequestId) -> Result<Synced, GroupError> {
        match self.take_response(request_id) {
            Response::Sync(result) => result,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn sync(&mut self, sync: Sync) -> Result<Synced, GroupError> {
        let request_id = self.send(Request::Sync(sync));
        self.sync_log();
        self.sync_response(request_id)
    }

    pub(crate) fn heartbeat(&mut self, claim: Claim) -> Result<(), GroupError> {
        let group = group();
        match self.call(Request::Heartbeat(Heartbeat { group, claim })) {
            Response::Heartbeat(result) => result,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a heartbeat and ignores the response.
    pub(crate) fn touch(&mut self, claim: &Claim) {
        let group = group();
        let claim = claim.clone();
        self.call(Request::Heartbeat(Heartbeat { group, claim }));
    }

    pub(crate) fn leave(
        &mut self,
        members: &[(&str, Option<&str>)],
    ) -> Vec<Result<(), GroupError>> {
        match self.call(leave(members)) {
            Response::Leave(result) => result.unwrap(),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn commit(&mut self, commit: OffsetCommit) -> Result<(), GroupError> {
        match self.call(Request::OffsetCommit(commit)) {
            Response::OffsetCommit(result) => {
                result.map(|each| each.into_iter().for_each(|one| one.unwrap()))
            }
            other => panic!("{other:?}"),
        }
    }

    /// Fetches one durable offset.
    pub(crate) fn offset(&mut self, topic: &str, partition: i32) -> Option<i64> {
        match self.call(fetch(topic, partition, Stability::Optional)) {
            Response::OffsetFetch(Ok(topics)) => {
                let (_, committed) = topics[0].partitions[0].clone();
                committed.map(|committed| committed.offset)
            }
            other => panic!("{other:?}"),
        }
    }

    /// Returns the group's state as DescribeGroups reports it.
    pub(crate) fn state(&mut self) -> &'static str {
        match self.call(Request::Describe(group())) {
            Response::Describe(Ok(described)) => described.state.name(),
            Response::Describe(Err(GroupError::GroupNotFound)) => "Dead",
            other => panic!("{other:?}"),
        }
    }

    /// Creates a stable group with these client IDs. The leader is first in the result.
    pub(crate) fn stable(&mut self, clients: &[&str]) -> Vec<Claim> {
        let request_count: Vec<RequestId> = clients
            .iter()
            .map(|client| self.send_join(legacy_join(client)))
            .collect();
        self.advance(DELAY_MS * 2);
        let joined: Vec<Joined> = request_count
            .iter()
            .map(|&request_id| self.joined(request_id))
            .collect();
        let leader = joined
            .iter()
            .position(|j| j.leader.as_ref() == Some(&j.member));
        let mut claims: Vec<Claim> = joined.iter().map(claim).collect();
        claims.swap(0, leader.unwrap());
        for claim in &claims {
            self.sync(sync(claim, &claims)).unwrap();
        }
        assert_eq!(self.state(), "Stable");
        claims
    }
}

pub(crate) fn group() -> GroupId {
    GROUP.parse().unwrap()
}

pub(crate) fn blob(text: &str) -> Blob {
    Blob::from(text.as_bytes())
}

/// Encodes a consumer subscription to `topics`.
pub(crate) fn subscription(topics: &[&str]) -> Blob {
    let mut bytes = vec![0, 0];
    bytes.extend_from_slice(&i32::try_from(topics.len()).unwrap().to_be_bytes());
    for topic in topics {
        bytes.extend_from_slice(&i16::try_from(topic.len()).unwrap().to_be_bytes());
        bytes.extend_from_slice(topic.as_bytes());
    }
    bytes.extend_from_slice(&[0xff; 4]);
    Blob::from(bytes)
}

pub(crate) fn protocols(names: &[&str]) -> Vec<Protocol> {
    let protocol = |name: &&str| Protocol {
        name: name.parse().unwrap(),
        metadata: subscription(&["t"]),
    };
    names.iter().map(protocol).collect()
}

/// Builds a JoinGroup from before version 4, which joins without first obtaining a member ID.
pub(crate) fn legacy_join(client: &str) -> Join {
    let mut random = [7; 16];
    let bytes = client.as_bytes();
    random[..bytes.len().min(16)].copy_from_slice(&bytes[..bytes.len().min(16)]);
    Join {
        group: group(),
        member: MemberId::default(),
        instance: None,
        client_id: client.parse().unwrap(),
        client_host: "/127.0.0.1".parse().unwrap(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: REBALANCE_MS,
        protocol_type: "consumer".parse().unwrap(),
        protocols: protocols(&["range"]),
        known_member: KnownMember::Optional,
        skip_assignment: SkipAssignment::Unsupported,
        user: Principal::user("alice"),
        reason: None,
        random,
    }
}

/// Builds a JoinGroup of version 4 or later, which must first obtain a member ID.
pub(crate) fn modern_join(client: &str) -> Join {
    Join {
        known_member: KnownMember::Required,
        ..legacy_join(client)
    }
}

/// Builds the JoinGroup of a static member. Each `process` gets a different member ID.
pub(crate) fn static_join(instance: &str, process: u8) -> Join {
    Join {
        instance: Some(instance.parse().unwrap()),
        random: [process; 16],
        ..modern_join(instance)
    }
}

/// Builds the JoinGroup of an existing member.
pub(crate) fn rejoin(claim: &Claim) -> Join {
    Join {
        member: claim.member.clone(),
        instance: claim.instance.clone(),
        ..modern_join("again")
    }
}

pub(crate) fn claim(joined: &Joined) -> Claim {
    Claim {
        member: joined.member.clone(),
        instance: None,
        generation: joined.generation,
    }
}

pub(crate) fn non_member() -> Claim {
    Claim {
        member: MemberId::default(),
        instance: None,
        generation: -1,
    }
}

pub(crate) fn member(id: &str) -> MemberId {
    id.parse().unwrap()
}

pub(crate) fn instance(id: &str) -> InstanceId {
    id.parse().unwrap()
}

/// Builds a SyncGroup in which each member's assignment is its own ID.
pub(crate) fn sync(claim: &Claim, members: &[Claim]) -> Sync {
    let assign = |claim: &Claim| (claim.member.clone(), blob(claim.member.as_str()));
    Sync {
        group: group(),
        claim: claim.clone(),
        protocol_type: None,
        protocol: None,
        assignments: members.iter().map(assign).collect(),
    }
}

/// Builds the notification that a topic was deleted.
pub(crate) fn deleted(name: &str, id: TopicId, is_replaced: bool) -> Request {
    let deleted = TopicDeleted {
        topic: topic(name),
        topic_id: id,
        is_replaced,
    };
    Request::TopicsDeleted([deleted].into_iter().collect())
}

pub(crate) fn leave(members: &[(&str, Option<&str>)]) -> Request {
    let leaving = |(id, name): &(&str, Option<&str>)| LeavingMember {
        member: member(id),
        instance: name.map(instance),
    };
    Request::Leave(Leave {
        group: group(),
        members: members.iter().map(leaving).collect(),
        reason: None,
    })
}

pub(crate) fn topic(name: &str) -> TopicName {
    name.parse().unwrap()
}

pub(crate) fn partition(index: i32) -> PartitionIndex {
    PartitionIndex::new(index).unwrap()
}

/// Builds an OffsetCommit for one partition.
pub(crate) fn commit(claim: Claim, name: &str, index: i32, offset: i64) -> OffsetCommit {
    OffsetCommit {
        group: group(),
        claim,
        producer: None,
        missing_group: MissingGroup::NotFound,
        retention_ms: None,
        offsets: vec![NewOffset {
            committed_in: None,
            topic: topic(name),
            topic_id: TopicId::ZERO,
            partition: partition(index),
            offset,
            leader_epoch: None,
            metadata: "".parse().unwrap(),
        }],
    }
}

pub(crate) fn fetch(name: &str, index: i32, stability: Stability) -> Request {
    Request::OffsetFetch(OffsetFetch {
        claim: None,
        group: group(),
        wanted: Wanted::Topics(vec![WantedTopic {
            topic: topic(name),
            topic_id: TopicId::ZERO,
            partitions: vec![partition(index)],
        }]),
        stability,
    })
}
