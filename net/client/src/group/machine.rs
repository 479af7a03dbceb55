//! The state of a group member, and the requests that it sends in each phase.

use std::collections::{BTreeMap, VecDeque};

use types::{Monotonic, NodeId};
use wire::consumer_protocol::{Assignment, PROTOCOL_TYPE, Subscription};
use wire::messages::offset_commit::GENERATION_NONE;
use wire::messages::{heartbeat, join_group, leave_group, offset_commit, offset_fetch, sync_group};

use super::assignor;
use super::options::MemberOptions;
use super::order::{Asked, Order, OrderId, OrderRequest};
use crate::admin::{self, Committed, Place, PlaceResults};
use crate::error::{BrokerError, Error};
use crate::metadata::Metadata;

/// The consumer protocol version to send. It is the first with owned partitions, and every client
/// can read it.
const CONSUMER_PROTOCOL_VERSION: i16 = 1;

/// A membership event for the caller to handle.
#[derive(Debug)]
pub enum GroupEvent {
    /// These partitions are now assigned to the member. Each has its committed offset, if there is
    /// one.
    Assigned(Vec<(Place, Option<Committed>)>),
    /// These partitions are being revoked. Their offsets can still be committed.
    Revoked(Vec<Place>),
    /// These partitions were lost, and their offsets can no longer be committed.
    Lost(Vec<Place>),
    /// A commit has completed.
    Committed(PlaceResults<()>),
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
    Locating(Vec<Place>),
    /// The member has its assignment and is sending heartbeats.
    Reading,
    Leaving,
    Out,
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
    pub(super) places: Vec<Place>,
    pub(super) commit: Option<BTreeMap<Place, Committed>>,
    pub(super) events: VecDeque<GroupEvent>,
    pub(super) under_way: Option<(OrderId, Asked)>,
    pub(super) paused_until: Monotonic,
    pub(super) heartbeat_next: Monotonic,
    order_next: u64,
}

impl Member {
    /// Creates a member that has not joined the group yet.
    pub fn new(options: MemberOptions) -> Self {
        Self {
            options,
            phase: Phase::Joining,
            coordinator: None,
            id: String::new(),
            generation: GENERATION_NONE,
            protocol: None,
            places: Vec::new(),
            commit: None,
            events: VecDeque::new(),
            under_way: None,
            paused_until: Monotonic::ZERO,
            heartbeat_next: Monotonic::ZERO,
            order_next: 0,
        }
    }

    pub fn next_event(&mut self) -> Option<GroupEvent> {
        self.events.pop_front()
    }

    /// Returns the partitions currently assigned to this member.
    pub fn places(&self) -> &[Place] {
        &self.places
    }

    /// Returns whether the member has its assignment for this generation, even an empty one, and
    /// the caller has handled all events.
    pub fn has_part(&self) -> bool {
        matches!(self.phase, Phase::Reading) && self.events.is_empty()
    }

    /// Returns the topics that must be in the metadata passed to [`Self::poll`]. The list is empty
    /// unless this member is the leader and is about to compute the assignment.
    pub fn topics_wanted(&self) -> Vec<&str> {
        let Phase::Assigning(members) = &self.phase else {
            return Vec::new();
        };
        let mut topics: Vec<&str> = members.values().flatten().map(String::as_str).collect();
        topics.sort_unstable();
        topics.dedup();
        topics
    }

    /// Queues offsets to be committed, replacing any that have not been sent yet.
    pub fn commit(&mut self, offsets: BTreeMap<Place, Committed>) {
        self.commit = (self.generation != GENERATION_NONE).then_some(offsets); // invariant 3
    }

    /// Returns whether a commit is queued or in flight.
    pub fn is_committing(&self) -> bool {
        let under_way = self.under_way.map(|(_, asked)| asked);
        self.commit.is_some() || under_way == Some(Asked::Commit)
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
    pub fn held_up(&self) -> Option<(&str, &str)> {
        let is_held_up = matches!(self.under_way, Some((_, Asked::Join | Asked::Sync)));
        let can_leave = !self.id.is_empty() && self.options.instance_id.is_none();
        (is_held_up && can_leave).then_some((&self.options.group, &self.id))
    }

    /// Returns whether the member has left or failed, and will send no more requests.
    pub fn is_out(&self) -> bool {
        matches!(self.phase, Phase::Out)
    }

    /// Returns the next request to send, if one is due.
    pub fn poll(&mut self, now: Monotonic, metadata: &Metadata) -> Option<Order> {
        let waits = self.under_way.is_some() || !self.events.is_empty(); // invariants 1, 2
        if waits || now < self.paused_until || self.is_out() {
            return None;
        }
        if matches!(self.phase, Phase::Leaving) && self.has_nothing_to_say() {
            self.phase = Phase::Out;
            return None;
        }
        if self.coordinator.is_none() {
            let request = admin::find_coordinator(&self.options.group, 0);
            return Some(self.order(OrderRequest::Coordinator(request)));
        }
        let request = match self.commit.take() {
            Some(offsets) => Some(OrderRequest::Commit(self.commit_request(&offsets))),
            None => self.request(now, metadata),
        };
        request.map(|request| self.order(request))
    }

    /// Returns whether a leaving member can stop without sending another request.
    fn has_nothing_to_say(&self) -> bool {
        let is_unknown = self.id.is_empty() || self.options.instance_id.is_some();
        self.commit.is_none() && is_unknown
    }

    fn request(&self, now: Monotonic, metadata: &Metadata) -> Option<OrderRequest> {
        Some(match &self.phase {
            Phase::Joining => OrderRequest::Join(self.join_request()),
            Phase::Assigning(members) => {
                OrderRequest::Sync(self.sync_request(assignor::assign(members, metadata)))
            }
            Phase::Syncing => OrderRequest::Sync(self.sync_request(BTreeMap::new())),
            Phase::Locating(places) => OrderRequest::Offsets(self.offsets_request(places)),
            Phase::Reading if now >= self.heartbeat_next => {
                OrderRequest::Heartbeat(heartbeat::Request {
                    group_id: self.options.group.clone(),
                    generation_id: self.generation,
                    member_id: self.id.clone(),
                    group_instance_id: self.options.instance_id.clone(),
                })
            }
            Phase::Leaving => OrderRequest::Leave(leave_group::Request {
                group_id: self.options.group.clone(),
                member_id: self.id.clone(),
                ..Default::default()
            }),
            Phase::Reading | Phase::Out => return None,
        })
    }

    fn order(&mut self, request: OrderRequest) -> Order {
        let id = OrderId(self.order_next);
        self.order_next += 1;
        self.under_way = Some((id, request.kind()));
        Order {
            id,
            node: self.coordinator,
            version_max: request.version_max(),
            request,
        }
    }

    fn join_request(&self) -> join_group::Request {
        let subscription = Subscription {
            topics: self.options.topics.clone(),
            ..Default::default()
        };
        let metadata = subscription
            .encode(CONSUMER_PROTOCOL_VERSION)
            .expect("topics have names of at most 249 bytes");
        join_group::Request {
            group_id: self.options.group.clone(),
            session_timeout_ms: admin::milliseconds(self.options.session_timeout),
            rebalance_timeout_ms: admin::milliseconds(self.options.rebalance_timeout),
            member_id: self.id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: vec![join_group::Protocol {
                name: assignor::NAME.to_owned(),
                metadata,
            }],
            reason: None,
        }
    }

    fn sync_request(&self, parts: BTreeMap<String, Assignment>) -> sync_group::Request {
        let assignment = |(member_id, part): (String, Assignment)| sync_group::Assignment {
            member_id,
            assignment: part
                .encode(CONSUMER_PROTOCOL_VERSION)
                .expect("topics have names of at most 249 bytes"),
        };
        sync_group::Request {
            group_id: self.options.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: self.protocol.clone(),
            assignments: parts.into_iter().map(assignment).collect(),
        }
    }

    fn offsets_request(&self, places: &[Place]) -> offset_fetch::Request {
        let topic = |(name, partition_indexes): (&str, Vec<i32>)| offset_fetch::Topic {
            name: name.to_owned(),
            partition_indexes,
        };
        let topics = admin::by_topic(places).into_iter().map(topic);
        offset_fetch::Request {
            group_id: self.options.group.clone(),
            topics: Some(topics.collect()),
            ..Default::default()
        }
    }

    fn commit_request(&self, offsets: &BTreeMap<Place, Committed>) -> offset_commit::Request {
        offset_commit::Request {
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            ..admin::commit_offsets(&self.options.group, offsets)
        }
    }

    /// Revokes the assignment while its offsets can still be committed.
    pub(super) fn revoke(&mut self) {
        let places = std::mem::take(&mut self.places);
        if !places.is_empty() {
            self.events.push_back(GroupEvent::Revoked(places));
        }
    }

    /// Reports that a request could not be sent or will get no usable response.
    pub fn failed(&mut self, now: Monotonic, id: OrderId) {
        if self.take(id).is_some() {
            self.look_for_coordinator(now);
        }
    }

    /// Completes the request in flight and returns its kind, or returns `None` if `id` does not
    /// match.
    pub(super) fn take(&mut self, id: OrderId) -> Option<Asked> {
        let (_, asked) = self.under_way.take_if(|(under_way, _)| *under_way == id)?;
        Some(asked)
    }

    pub(super) fn look_for_coordinator(&mut self, now: Monotonic) {
        self.coordinator = None;
        self.pause(now);
    }

    pub(super) fn pause(&mut self, now: Monotonic) {
        self.paused_until = now.after(self.options.retry_pause);
    }

    /// Wraps a broker error with the name of this member's group.
    pub fn refused(&self, refusal: BrokerError) -> Error {
        Error::refused(&self.options.group, refusal)
    }
}
