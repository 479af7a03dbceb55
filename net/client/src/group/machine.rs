//! The state of a group member, and the requests that it sends in each phase.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use types::{Monotonic, NodeId};
use wire::consumer_protocol::{Assignment, PROTOCOL_TYPE, Subscription};
use wire::messages::offset_commit::GENERATION_NONE;
use wire::messages::{
    find_coordinator, heartbeat, join_group, leave_group, offset_commit, offset_fetch, sync_group,
};

use super::assignor::{self, Assignor};
use crate::admin::{self, Committed, PartitionKey, PartitionResults};
use crate::connection::{Connection, Outgoing};
use crate::error::{BrokerError, Error};
use crate::metadata::Metadata;
use crate::request::{ClientRequest, RequestId};

/// The consumer protocol version to send. It is the first with owned partitions, and every client
/// can read it.
const CONSUMER_PROTOCOL_VERSION: i16 = 1;

#[derive(Clone, Debug)]
pub struct MemberOptions {
    pub group: String,
    /// The topics to subscribe to.
    pub topics: Vec<String>,
    /// The `group.instance.id` of a static member, or `None` for a dynamic member.
    pub instance_id: Option<String>,
    /// The coordinator removes the member after this long without a heartbeat.
    pub session_timeout: Duration,
    /// The time allowed for rejoining during a rebalance.
    pub rebalance_timeout: Duration,
    pub heartbeat_interval: Duration,
    /// The delay before a retry after a retriable error.
    pub retry_backoff: Duration,
    pub assignor: Assignor,
    /// The coordinator, if the caller already knows it.
    pub coordinator: Option<NodeId>,
    /// Whether to fetch the committed offsets of assigned partitions.
    pub fetches_offsets: bool,
}

impl MemberOptions {
    /// Returns the default options for a group and subscription.
    pub fn new(group: &str, topics: &[&str]) -> Self {
        Self {
            group: group.to_owned(),
            topics: topics.iter().map(|&topic| topic.to_owned()).collect(),
            instance_id: None,
            session_timeout: Duration::from_secs(45),
            rebalance_timeout: Duration::from_mins(1),
            heartbeat_interval: Duration::from_secs(3),
            retry_backoff: Duration::from_millis(100),
            assignor: Assignor::Range,
            coordinator: None,
            fetches_offsets: true,
        }
    }
}

/// A membership event for the caller to handle.
#[derive(Debug)]
pub enum GroupEvent {
    /// These partitions are now assigned to the member. Each has its committed offset, if there is
    /// one.
    Assigned(Vec<(PartitionKey, Option<Committed>)>),
    /// These partitions are being revoked. Their offsets can still be committed.
    Revoked(Vec<PartitionKey>),
    /// These partitions were lost, and their offsets can no longer be committed.
    Lost(Vec<PartitionKey>),
    /// A commit has completed.
    Committed(PartitionResults<()>),
    /// The member has stopped because of a fatal error.
    Failed(BrokerError),
}

#[derive(Debug)]
pub(super) enum Phase {
    /// The member has no generation, or its generation is ending.
    Joining,
    /// The member is the leader and must compute the assignment. Holds each member's subscribed
    /// topics.
    Assigning(BTreeMap<String, Vec<String>>),
    /// The member is waiting for its assignment.
    Syncing,
    /// The assignment is known, but its committed offsets are not.
    FetchingOffsets(Vec<PartitionKey>),
    /// The member has its assignment and is sending heartbeats.
    Stable,
    Leaving,
    Left,
}

/// A sans-IO member of a consumer group.
#[derive(Debug)]
pub struct Member {
    pub(super) options: MemberOptions,
    pub(super) phase: Phase,
    pub(super) coordinator: Option<NodeId>,
    /// The member ID. Empty until the coordinator assigns one.
    pub(super) id: String,
    pub(super) generation: i32,
    pub(super) protocol: Option<String>,
    /// The partitions that were assigned and have not been revoked or lost since.
    pub(super) assignment: Vec<PartitionKey>,
    pub(super) commit: Option<BTreeMap<PartitionKey, Committed>>,
    pub(super) events: VecDeque<GroupEvent>,
    pub(super) in_flight: Option<(RequestId, RequestKind)>,
    pub(super) paused_until: Monotonic,
    pub(super) heartbeat_next: Monotonic,
    /// The error of the last FindCoordinator response.
    pub(super) lookup_refusal: Option<BrokerError>,
    /// The last error that the member has handled.
    pub(super) refusal: Option<BrokerError>,
    /// Whether a rebalance must wait for the caller.
    pub(super) is_busy: bool,
    /// Whether the coordinator has removed the member since the caller last asked.
    pub(super) was_removed: bool,
    request_next: u64,
}

impl Member {
    /// Creates a member that has not joined the group yet.
    pub fn new(options: MemberOptions) -> Self {
        Self {
            coordinator: options.coordinator,
            options,
            phase: Phase::Joining,
            id: String::new(),
            generation: GENERATION_NONE,
            protocol: None,
            assignment: Vec::new(),
            commit: None,
            events: VecDeque::new(),
            lookup_refusal: None,
            refusal: None,
            in_flight: None,
            paused_until: Monotonic::ZERO,
            heartbeat_next: Monotonic::ZERO,
            is_busy: false,
            was_removed: false,
            request_next: 0,
        }
    }

    pub fn next_event(&mut self) -> Option<GroupEvent> {
        self.events.pop_front()
    }

    /// Returns the member ID and the generation.
    pub fn membership(&self) -> (&str, i32) {
        (&self.id, self.generation)
    }

    /// Takes the last error that the member has handled, for example by retrying or rejoining.
    pub fn take_refusal(&mut self) -> Option<BrokerError> {
        self.refusal.take()
    }

    /// Returns whether the coordinator has removed the member since the last call. It joins again.
    pub fn take_removal(&mut self) -> bool {
        std::mem::take(&mut self.was_removed)
    }

    /// A busy member sends heartbeats, but keeps its partitions and lets a rebalance wait. The
    /// coordinator removes it after the rebalance timeout.
    pub fn set_busy(&mut self, is_busy: bool) {
        self.is_busy = is_busy;
    }

    /// Returns the partitions currently assigned to this member.
    pub fn assignment(&self) -> &[PartitionKey] {
        &self.assignment
    }

    /// Returns whether the member has its assignment for this generation, even an empty one, and
    /// the caller has handled all events.
    pub fn has_assignment(&self) -> bool {
        matches!(self.phase, Phase::Stable) && self.events.is_empty()
    }

    /// Returns the topics that must be in the metadata passed to [`Self::poll`]. The list is empty
    /// unless this member is the leader and is about to compute the assignment.
    pub fn topics_to_assign(&self) -> Vec<&str> {
        let Phase::Assigning(members) = &self.phase else {
            return Vec::new();
        };
        let mut topics: Vec<&str> = members.values().flatten().map(String::as_str).collect();
        topics.sort_unstable();
        topics.dedup();
        topics
    }

    /// Queues offsets to be committed, replacing any that have not been sent yet.
    pub fn commit(&mut self, offsets: BTreeMap<PartitionKey, Committed>) {
        self.commit = (self.generation != GENERATION_NONE).then_some(offsets); // invariant 3
    }

    /// Returns whether a commit is queued or in flight.
    pub fn is_committing(&self) -> bool {
        let in_flight = self.in_flight.map(|(_, kind)| kind);
        self.commit.is_some() || in_flight == Some(RequestKind::OffsetCommit)
    }

    /// Revokes all partitions and leaves the group. A static member sends no LeaveGroup request, so
    /// that it can return without a rebalance.
    pub fn leave(&mut self) {
        self.revoke();
        self.phase = Phase::Leaving;
    }

    /// Returns the group ID and member ID of a dynamic member that is blocked in JoinGroup or
    /// SyncGroup. The coordinator processes no other request on that connection, so leaving
    /// requires another one.
    pub fn blocked_in_rebalance(&self) -> Option<(&str, &str)> {
        let is_blocked = matches!(
            self.in_flight,
            Some((_, RequestKind::JoinGroup | RequestKind::SyncGroup))
        );
        let can_leave = !self.id.is_empty() && self.options.instance_id.is_none();
        (is_blocked && can_leave).then_some((&self.options.group, &self.id))
    }

    /// Returns whether the member has left or failed, and will send no more requests.
    pub fn has_left(&self) -> bool {
        matches!(self.phase, Phase::Left)
    }

    /// Returns the next request to send, if one is due.
    pub fn poll(&mut self, now: Monotonic, metadata: &Metadata) -> Option<GroupRequest> {
        let waits = self.in_flight.is_some() || !self.events.is_empty(); // invariants 1, 2
        if waits || now < self.paused_until || self.has_left() {
            return None;
        }
        if matches!(self.phase, Phase::Leaving) && self.can_leave_silently() {
            self.phase = Phase::Left;
            return None;
        }
        if self.coordinator.is_none() {
            let request = admin::find_coordinator(&self.options.group, 0);
            return Some(self.register(RequestBody::FindCoordinator(request)));
        }
        let request = match self.commit.take() {
            Some(offsets) => Some(RequestBody::OffsetCommit(self.commit_request(&offsets))),
            None => self.next_request(now, metadata),
        };
        request.map(|request| self.register(request))
    }

    /// Returns whether a leaving member can stop without sending another request.
    fn can_leave_silently(&self) -> bool {
        let is_unknown = self.id.is_empty() || self.options.instance_id.is_some();
        self.commit.is_none() && is_unknown
    }

    fn next_request(&self, now: Monotonic, metadata: &Metadata) -> Option<RequestBody> {
        Some(match &self.phase {
            Phase::Joining => RequestBody::JoinGroup(self.join_request()),
            Phase::Assigning(members) => {
                let assignments = assignor::assign(self.options.assignor, members, metadata);
                RequestBody::SyncGroup(self.sync_request(assignments))
            }
            Phase::Syncing => RequestBody::SyncGroup(self.sync_request(BTreeMap::new())),
            Phase::FetchingOffsets(partitions) => {
                RequestBody::OffsetFetch(self.offsets_request(partitions))
            }
            Phase::Stable if now >= self.heartbeat_next => {
                RequestBody::Heartbeat(heartbeat::Request {
                    group_id: self.options.group.clone(),
                    generation_id: self.generation,
                    member_id: self.id.clone(),
                    group_instance_id: self.options.instance_id.clone(),
                })
            }
            Phase::Leaving => RequestBody::LeaveGroup(leave_group::Request {
                group_id: self.options.group.clone(),
                member_id: self.id.clone(),
                ..Default::default()
            }),
            Phase::Stable | Phase::Left => return None,
        })
    }

    fn register(&mut self, body: RequestBody) -> GroupRequest {
        let id = RequestId(self.request_next);
        self.request_next += 1;
        self.in_flight = Some((id, body.kind()));
        GroupRequest {
            id,
            node: self.coordinator,
            version_max: body.version_max(),
            body,
        }
    }

    fn join_request(&self) -> join_group::Request {
        let subscription = Subscription {
            topics: self.options.topics.clone(),
            ..Default::default()
        };
        let metadata = subscription
            .encode(CONSUMER_PROTOCOL_VERSION)
            .expect("topic names are at most 249 bytes");
        join_group::Request {
            group_id: self.options.group.clone(),
            session_timeout_ms: admin::milliseconds(self.options.session_timeout),
            rebalance_timeout_ms: admin::milliseconds(self.options.rebalance_timeout),
            member_id: self.id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: vec![join_group::Protocol {
                name: self.options.assignor.name().to_owned(),
                metadata,
            }],
            reason: None,
        }
    }

    fn sync_request(&self, assignments: BTreeMap<String, Assignment>) -> sync_group::Request {
        let entry = |(member_id, assignment): (String, Assignment)| sync_group::Assignment {
            member_id,
            assignment: assignment
                .encode(CONSUMER_PROTOCOL_VERSION)
                .expect("topic names are at most 249 bytes"),
        };
        sync_group::Request {
            group_id: self.options.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: self.protocol.clone(),
            assignments: assignments.into_iter().map(entry).collect(),
        }
    }

    fn offsets_request(&self, partitions: &[PartitionKey]) -> offset_fetch::Request {
        let topic = |(name, partition_indexes): (&str, Vec<i32>)| offset_fetch::Topic {
            name: name.to_owned(),
            partition_indexes,
        };
        let topics = admin::by_topic(partitions).into_iter().map(topic);
        offset_fetch::Request {
            group_id: self.options.group.clone(),
            topics: Some(topics.collect()),
            ..Default::default()
        }
    }

    fn commit_request(
        &self,
        offsets: &BTreeMap<PartitionKey, Committed>,
    ) -> offset_commit::Request {
        offset_commit::Request {
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            ..admin::commit_offsets(&self.options.group, offsets)
        }
    }

    /// Revokes the assignment while its offsets can still be committed.
    pub(super) fn revoke(&mut self) {
        let partitions = std::mem::take(&mut self.assignment);
        if !partitions.is_empty() {
            self.events.push_back(GroupEvent::Revoked(partitions));
        }
    }

    /// Reports that a request could not be sent or will get no usable response.
    pub fn handle_failure(&mut self, now: Monotonic, id: RequestId) {
        if self.take(id).is_some() {
            self.rediscover_coordinator(now);
        }
    }

    /// Completes the request in flight and returns its kind, or returns `None` if `id` does not
    /// match.
    pub(super) fn take(&mut self, id: RequestId) -> Option<RequestKind> {
        let (_, kind) = self.in_flight.take_if(|(in_flight, _)| *in_flight == id)?;
        Some(kind)
    }

    pub(super) fn rediscover_coordinator(&mut self, now: Monotonic) {
        self.coordinator = None;
        self.pause(now);
    }

    pub(super) fn pause(&mut self, now: Monotonic) {
        self.paused_until = now.after(self.options.retry_backoff);
    }

    /// Wraps a broker error with the name of this member's group.
    pub fn refused(&self, refusal: BrokerError) -> Error {
        Error::refused(&self.options.group, refusal)
    }
}

/// A request to the coordinator, or to any node if `node` is `None`.
pub type GroupRequest = ClientRequest<RequestBody, Option<NodeId>>;

#[derive(Clone, Debug)]
pub enum RequestBody {
    FindCoordinator(find_coordinator::Request),
    JoinGroup(join_group::Request),
    SyncGroup(sync_group::Request),
    OffsetFetch(offset_fetch::Request),
    OffsetCommit(offset_commit::Request),
    Heartbeat(heartbeat::Request),
    LeaveGroup(leave_group::Request),
}

/// The API of the request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    FindCoordinator,
    JoinGroup,
    SyncGroup,
    OffsetFetch,
    OffsetCommit,
    Heartbeat,
    LeaveGroup,
}

impl RequestBody {
    /// Encodes the request for a caller that drives its own connection.
    pub fn encode(&self, connection: &mut Connection) -> Result<Outgoing, Error> {
        let version_max = self.version_max();
        match self {
            Self::FindCoordinator(body) => connection.request_at_most(body, version_max),
            Self::JoinGroup(body) => connection.request_at_most(body, version_max),
            Self::SyncGroup(body) => connection.request_at_most(body, version_max),
            Self::OffsetFetch(body) => connection.request_at_most(body, version_max),
            Self::OffsetCommit(body) => connection.request_at_most(body, version_max),
            Self::Heartbeat(body) => connection.request_at_most(body, version_max),
            Self::LeaveGroup(body) => connection.request_at_most(body, version_max),
        }
    }

    fn kind(&self) -> RequestKind {
        match self {
            Self::FindCoordinator(_) => RequestKind::FindCoordinator,
            Self::JoinGroup(_) => RequestKind::JoinGroup,
            Self::SyncGroup(_) => RequestKind::SyncGroup,
            Self::OffsetFetch(_) => RequestKind::OffsetFetch,
            Self::OffsetCommit(_) => RequestKind::OffsetCommit,
            Self::Heartbeat(_) => RequestKind::Heartbeat,
            Self::LeaveGroup(_) => RequestKind::LeaveGroup,
        }
    }

    /// Returns the highest version that the request may be sent in. Later versions identify groups,
    /// members or topics in different fields.
    fn version_max(&self) -> i16 {
        match self {
            Self::FindCoordinator(_) => 3,
            Self::OffsetFetch(_) => 7,
            Self::OffsetCommit(_) => 9,
            Self::LeaveGroup(_) => 2,
            Self::JoinGroup(_) | Self::SyncGroup(_) | Self::Heartbeat(_) => i16::MAX,
        }
    }
}
