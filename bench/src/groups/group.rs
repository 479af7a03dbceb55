//! The client side of the group protocol for all members of one group, without I/O.
//!
//! ```text
//! Unjoined ──► AwaitingId ──► Joining ──► Syncing ──► Stable
//!                                ▲           │ the generation lacks a member
//!                                │           ▼
//!                          Heartbeating ◄─► Partial
//! ```
//!
//! MEMBER_ID_REQUIRED (KIP-394) gives a new member its ID, and REBALANCE_IN_PROGRESS sends a member
//! back to `Joining`. Requests follow the same order as in Kafka's consumer.
//!
//! A member of an incomplete generation learns from a heartbeat that it must rejoin. It sends one
//! as soon as another member is joining, and repeats it after a short pause until the broker
//! reports the rebalance. The 3 s interval of real consumers would dominate the measurement, while
//! no pause at all would flood the broker with heartbeats.

use std::time::Duration;

use bytes::Bytes;
use types::ErrorCode;
use wire::api::ApiKey;
use wire::consumer_protocol::{Assignment, PROTOCOL_TYPE, Subscription, TopicPartitions};
use wire::messages::{heartbeat, join_group, leave_group, sync_group};

use crate::error::Error;

/// Longer than any run, so that members need no periodic heartbeats.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_mins(10);

/// The time that the coordinator waits for a member to rejoin.
const REBALANCE_TIMEOUT: Duration = Duration::from_mins(1);

/// The pause before repeating a heartbeat that did not report a rebalance.
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(5);

/// The topic that members subscribe to. Brokers do not check that it exists.
const TOPIC: &str = "bench-groups";

/// The only assignor that members offer.
const ASSIGNOR: &str = "range";

const CONSUMER_PROTOCOL_VERSION: i16 = 0;

/// A request that a member sends to the coordinator.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Request {
    Join(join_group::Request),
    Sync(sync_group::Request),
    Heartbeat(heartbeat::Request),
    Leave(leave_group::Request),
}

/// The coordinator's response to a [`Request`].
#[derive(Clone, Debug)]
pub(crate) enum Response {
    Join(join_group::Response),
    Sync(sync_group::Response),
    Heartbeat(heartbeat::Response),
    Leave(leave_group::Response),
}

/// A request that a member must send next.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NextRequest {
    /// The index of the member.
    pub(crate) member: usize,
    pub(crate) request: Request,
    /// The delay before sending.
    pub(crate) pause: Duration,
}

impl NextRequest {
    /// Creates a request to be sent without delay.
    fn now(member: usize, request: Request) -> Self {
        Self {
            member,
            request,
            pause: Duration::ZERO,
        }
    }
}

/// A group and its members, which are indexed from 0.
#[derive(Debug)]
pub(crate) struct Group {
    id: String,
    members: Vec<Member>,
    /// The generation that contains all members, known once the leader has its JoinGroup response.
    full_generation: Option<i32>,
}

#[derive(Clone, Debug)]
struct Member {
    /// Empty until the coordinator assigns an ID.
    id: String,
    generation: i32,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unjoined,
    AwaitingId,
    Joining,
    Syncing,
    Partial,
    Heartbeating,
    Stable,
    Leaving,
}

impl Member {
    const NEW: Self = Self {
        id: String::new(),
        generation: -1,
        state: State::Unjoined,
    };
}

impl Group {
    /// Creates a group of `size` members that have not joined yet.
    pub(crate) fn new(id: String, size: usize) -> Self {
        Self {
            id,
            members: vec![Member::NEW; size],
            full_generation: None,
        }
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Returns a member's ID and generation.
    pub(crate) fn membership(&self, index: usize) -> Option<(&str, i32)> {
        let member = self.members.get(index)?;
        Some((&member.id, member.generation))
    }

    /// Returns whether a member has its assignment in a generation that contains all members.
    pub(crate) fn is_member_stable(&self, index: usize) -> bool {
        let member = self.members.get(index);
        member.is_some_and(|member| member.state == State::Stable)
    }

    /// Returns whether every member is stable.
    pub(crate) fn is_stable(&self) -> bool {
        self.members.iter().all(|it| it.state == State::Stable)
    }

    /// Returns whether every member has left.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.iter().all(|it| it.state == State::Unjoined)
    }

    /// Returns the first JoinGroup request of every member.
    pub(crate) fn join(&mut self) -> Vec<NextRequest> {
        let members = 0..self.members.len();
        members
            .map(|index| self.first_join_request(index))
            .collect()
    }

    /// Adds a member and returns its first JoinGroup request. The other members send heartbeats
    /// once it has an ID.
    pub(crate) fn join_one_more(&mut self) -> Vec<NextRequest> {
        self.full_generation = None;
        for member in &mut self.members {
            member.state = State::Partial;
        }
        self.members.push(Member::NEW);
        vec![self.first_join_request(self.members.len() - 1)]
    }

    /// Returns a LeaveGroup request for every member.
    pub(crate) fn leave(&mut self) -> Vec<NextRequest> {
        self.full_generation = None;
        let leaving = self.members.iter_mut().enumerate().map(|(index, member)| {
            member.state = State::Leaving;
            let request = leave_group::Request {
                group_id: self.id.clone(),
                members: vec![leave_group::Member {
                    member_id: member.id.clone(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            NextRequest::now(index, Request::Leave(request))
        });
        leaving.collect()
    }

    /// Handles a response to member `index`, and returns the next requests of that member and of
    /// others.
    ///
    /// Fails on any error code that is not part of a normal rebalance.
    pub(crate) fn handle_response(
        &mut self,
        index: usize,
        response: Response,
    ) -> Result<Vec<NextRequest>, Error> {
        match response {
            Response::Join(response) => self.on_join(index, &response),
            Response::Sync(response) => {
                self.on_sync_or_heartbeat(index, ApiKey::SyncGroup, response.error_code)
            }
            Response::Heartbeat(response) => {
                self.on_sync_or_heartbeat(index, ApiKey::Heartbeat, response.error_code)
            }
            Response::Leave(response) => {
                let codes = response.members.iter().map(|member| member.error_code);
                for code in std::iter::once(response.error_code).chain(codes) {
                    Error::check(ApiKey::LeaveGroup, code)?;
                }
                *self.member(index) = Member::NEW;
                Ok(Vec::new())
            }
        }
    }

    fn on_join(
        &mut self,
        index: usize,
        response: &join_group::Response,
    ) -> Result<Vec<NextRequest>, Error> {
        let size = self.members.len();
        let member = self.member(index);
        match ErrorCode::from_wire(response.error_code) {
            Some(ErrorCode::MemberIdRequired) => {
                member.id.clone_from(&response.member_id);
                let mut requests = vec![self.join_request(index)];
                let partial = self.in_state(State::Partial);
                requests.extend(
                    partial
                        .into_iter()
                        .map(|index| self.heartbeat_request(index)),
                );
                return Ok(requests);
            }
            Some(ErrorCode::RebalanceInProgress) => return Ok(vec![self.join_request(index)]),
            _ => Error::check(ApiKey::JoinGroup, response.error_code)?,
        }
        member.id.clone_from(&response.member_id);
        member.generation = response.generation_id;
        member.state = State::Syncing;
        let mut assignments = Vec::new();
        if response.leader == response.member_id {
            assignments = assign(&response.members)?;
            if assignments.len() == size {
                self.full_generation = Some(response.generation_id);
            }
        }
        let request = sync_group::Request {
            group_id: self.id.clone(),
            generation_id: response.generation_id,
            member_id: response.member_id.clone(),
            group_instance_id: None,
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: Some(ASSIGNOR.to_owned()),
            assignments,
        };
        Ok(vec![NextRequest::now(index, Request::Sync(request))])
    }

    /// Handles a SyncGroup or Heartbeat response. The next step depends on whether the member's
    /// generation is still current and contains all members.
    fn on_sync_or_heartbeat(
        &mut self,
        index: usize,
        key: ApiKey,
        code: i16,
    ) -> Result<Vec<NextRequest>, Error> {
        if ErrorCode::from_wire(code) == Some(ErrorCode::RebalanceInProgress) {
            return Ok(vec![self.join_request(index)]);
        }
        Error::check(key, code)?;
        let full_generation = self.full_generation;
        let is_any_joining = !self.in_state(State::Joining).is_empty();
        let member = self.member(index);
        if full_generation == Some(member.generation) {
            member.state = State::Stable;
            return Ok(Vec::new());
        }
        if !is_any_joining {
            member.state = State::Partial;
            return Ok(Vec::new());
        }
        let pause = match key {
            ApiKey::Heartbeat => HEARTBEAT_PAUSE,
            _ => Duration::ZERO,
        };
        Ok(vec![NextRequest {
            pause,
            ..self.heartbeat_request(index)
        }])
    }

    /// Returns a member's first JoinGroup request, which has no member ID.
    fn first_join_request(&mut self, index: usize) -> NextRequest {
        let next = self.join_request(index);
        self.member(index).state = State::AwaitingId;
        next
    }

    fn join_request(&mut self, index: usize) -> NextRequest {
        let member = self.member(index);
        member.state = State::Joining;
        let member_id = member.id.clone();
        let subscription = Subscription {
            topics: vec![TOPIC.to_owned()],
            ..Default::default()
        };
        let metadata = subscription.encode(CONSUMER_PROTOCOL_VERSION);
        let request = join_group::Request {
            group_id: self.id.clone(),
            session_timeout_ms: millis(SESSION_TIMEOUT),
            rebalance_timeout_ms: millis(REBALANCE_TIMEOUT),
            member_id,
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: vec![join_group::Protocol {
                name: ASSIGNOR.to_owned(),
                metadata: metadata.expect("one short topic name fits every version"),
            }],
            ..Default::default()
        };
        NextRequest::now(index, Request::Join(request))
    }

    fn heartbeat_request(&mut self, index: usize) -> NextRequest {
        let group_id = self.id.clone();
        let member = self.member(index);
        member.state = State::Heartbeating;
        let request = heartbeat::Request {
            group_id,
            generation_id: member.generation,
            member_id: member.id.clone(),
            group_instance_id: None,
        };
        NextRequest::now(index, Request::Heartbeat(request))
    }

    fn member(&mut self, index: usize) -> &mut Member {
        let member = self.members.get_mut(index);
        member.expect("the member index is valid")
    }

    fn in_state(&self, state: State) -> Vec<usize> {
        let members = self.members.iter().enumerate();
        let members = members.filter(|(_, member)| member.state == state);
        members.map(|(index, _)| index).collect()
    }
}

/// Assigns one partition to each member.
fn assign(members: &[join_group::Member]) -> Result<Vec<sync_group::Assignment>, Error> {
    let assignment_for = |(partition, member): (i32, &join_group::Member)| {
        let assignment = Assignment {
            assigned_partitions: vec![TopicPartitions {
                topic: TOPIC.to_owned(),
                partitions: vec![partition],
            }],
            user_data: None,
        };
        let assignment: Bytes = assignment.encode(CONSUMER_PROTOCOL_VERSION)?;
        Ok(sync_group::Assignment {
            member_id: member.member_id.clone(),
            assignment,
        })
    };
    (0..).zip(members).map(assignment_for).collect()
}

fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a JoinGroup response for member `m{index}`. Only the leader's response lists
    /// `members`.
    fn join_response(code: i16, generation_id: i32, index: usize, members: &[usize]) -> Response {
        let names = members.iter().map(|index| join_group::Member {
            member_id: format!("m{index}"),
            ..Default::default()
        });
        Response::Join(join_group::Response {
            error_code: code,
            generation_id,
            leader: if members.is_empty() { "other" } else { "m0" }.to_owned(),
            member_id: format!("m{index}"),
            members: names.collect(),
            ..Default::default()
        })
    }

    fn sync_response(error_code: i16) -> Response {
        Response::Sync(sync_group::Response {
            error_code,
            ..Default::default()
        })
    }

    fn heartbeat_response(error_code: i16) -> Response {
        Response::Heartbeat(heartbeat::Response {
            error_code,
            ..Default::default()
        })
    }

    /// Summarizes each request as its member, its kind and whether it is delayed.
    fn summarize(requests: &[NextRequest]) -> Vec<String> {
        let requests = requests.iter().map(|next| {
            let kind = match &next.request {
                Request::Join(join) => format!("join as {:?}", join.member_id),
                Request::Sync(sync) => format!("sync {} assignments", sync.assignments.len()),
                Request::Heartbeat(request) => format!("heartbeat in {}", request.generation_id),
                Request::Leave(_) => "leave".to_owned(),
            };
            let later = if next.pause.is_zero() { "" } else { " later" };
            format!("{}: {kind}{later}", next.member)
        });
        requests.collect()
    }

    /// Feeds responses to a group and checks the requests that follow each one.
    fn play(group: &mut Group, responses: Vec<(usize, Response, &[&str])>) {
        for (index, response, want) in responses {
            let context = format!("{index}: {response:?}");
            let requests = group.handle_response(index, response).unwrap();
            assert_eq!(summarize(&requests), want, "{context}");
        }
    }

    #[test]
    fn members_that_join_together_share_one_generation() {
        let mut group = Group::new("g".to_owned(), 2);
        let first = group.join();
        assert_eq!(summarize(&first), ["0: join as \"\"", "1: join as \"\""]);
        play(
            &mut group,
            vec![
                (0, join_response(79, -1, 0, &[]), &["0: join as \"m0\""]),
                (1, join_response(79, -1, 1, &[]), &["1: join as \"m1\""]),
                (
                    0,
                    join_response(0, 1, 0, &[0, 1]),
                    &["0: sync 2 assignments"],
                ),
                (1, join_response(0, 1, 1, &[]), &["1: sync 0 assignments"]),
                (0, sync_response(0), &[]),
            ],
        );
        assert!(group.is_member_stable(0) && !group.is_member_stable(1) && !group.is_stable());
        play(&mut group, vec![(1, sync_response(0), &[])]);
        assert!(group.is_stable());
        assert_eq!(group.membership(1), Some(("m1", 1)));
    }

    #[test]
    fn an_early_member_heartbeats_and_rejoins_when_another_joins() {
        let mut group = Group::new("g".to_owned(), 2);
        group.join();
        play(
            &mut group,
            vec![
                (0, join_response(79, -1, 0, &[]), &["0: join as \"m0\""]),
                (0, join_response(0, 1, 0, &[0]), &["0: sync 1 assignments"]),
                // No other member has an ID yet, so there is no reason for a heartbeat.
                (0, sync_response(0), &[]),
                (
                    1,
                    join_response(79, -1, 1, &[]),
                    &["1: join as \"m1\"", "0: heartbeat in 1"],
                ),
                (0, heartbeat_response(0), &["0: heartbeat in 1 later"]),
                (0, heartbeat_response(27), &["0: join as \"m0\""]),
                (
                    0,
                    join_response(0, 2, 0, &[0, 1]),
                    &["0: sync 2 assignments"],
                ),
                (1, join_response(0, 2, 1, &[]), &["1: sync 0 assignments"]),
                (1, sync_response(0), &[]),
                (0, sync_response(0), &[]),
            ],
        );
        assert!(group.is_stable());
    }

    #[test]
    fn a_rebalance_during_sync_makes_the_member_rejoin() {
        let mut group = Group::new("g".to_owned(), 2);
        group.join();
        play(
            &mut group,
            vec![
                (0, join_response(79, -1, 0, &[]), &["0: join as \"m0\""]),
                (0, join_response(0, 1, 0, &[0]), &["0: sync 1 assignments"]),
                (1, join_response(79, -1, 1, &[]), &["1: join as \"m1\""]),
                (0, sync_response(27), &["0: join as \"m0\""]),
            ],
        );
        assert!(!group.is_member_stable(0));
    }

    #[test]
    fn existing_members_heartbeat_once_a_new_member_has_an_id() {
        let mut group = Group::new("g".to_owned(), 1);
        group.join();
        play(
            &mut group,
            vec![
                (0, join_response(79, -1, 0, &[]), &["0: join as \"m0\""]),
                (0, join_response(0, 1, 0, &[0]), &["0: sync 1 assignments"]),
                (0, sync_response(0), &[]),
            ],
        );
        assert!(group.is_stable());
        assert_eq!(summarize(&group.join_one_more()), ["1: join as \"\""]);
        assert!(!group.is_member_stable(0));
        play(
            &mut group,
            vec![(
                1,
                join_response(79, -1, 1, &[]),
                &["1: join as \"m1\"", "0: heartbeat in 1"],
            )],
        );
    }

    #[test]
    fn a_group_is_empty_when_all_have_left() {
        let mut group = Group::new("g".to_owned(), 2);
        assert_eq!(summarize(&group.leave()), ["0: leave", "1: leave"]);
        for index in 0..2 {
            assert!(!group.is_empty());
            let left = Response::Leave(leave_group::Response::default());
            play(&mut group, vec![(index, left, &[])]);
        }
        assert!(group.is_empty());
    }

    #[test]
    fn an_unexpected_error_code_fails_the_run() {
        let mut group = Group::new("g".to_owned(), 1);
        group.join();
        let result = group.handle_response(0, join_response(81, -1, 0, &[]));
        assert!(matches!(
            result,
            Err(Error::Rejected {
                key: ApiKey::JoinGroup,
                code: 81
            })
        ));
    }
}
