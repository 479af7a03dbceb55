//! Decides when the members of one group send their requests, without I/O. The client's [`Member`]
//! implements the protocol.
//!
//! A member of an incomplete generation learns from a heartbeat that it must rejoin. It sends one
//! as soon as another member is joining, and repeats it after a short pause until the broker
//! reports the rebalance. The 3 s interval of real consumers would dominate the measurement, while
//! no pause at all would flood the broker with heartbeats.

use std::time::Duration;

use client::connection::ClientResponse;
use client::group::{Member, MemberOptions, RequestBody};
use client::metadata::Metadata;
use client::request::RequestId;
use types::{ErrorCode, Monotonic, NodeId, TopicId};
use wire::api::ApiKey;
use wire::messages::leave_group;

use crate::error::Error;
use crate::topic::{self, Topic};

/// Longer than any run, so that members need no periodic heartbeats.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_mins(10);

/// The pause before repeating a heartbeat that did not report a rebalance.
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(5);

/// The topic that members subscribe to. Brokers do not check that it exists.
const TOPIC: &str = "bench-groups";

/// Members never wait for a timer, so their clock can stand still.
const NOW: Monotonic = Monotonic::ZERO;

/// A request that a member must send next.
#[derive(Clone, Debug)]
pub(crate) struct NextRequest {
    /// The index of the member.
    pub(crate) member: usize,
    pub(crate) request: RequestBody,
    /// The delay before sending.
    pub(crate) pause: Duration,
}

/// A group and its members, which are indexed from 0.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: String,
    members: Vec<MemberState>,
    /// Has one partition for each member.
    metadata: Metadata,
    /// The generation that contains all members, known once the leader has its JoinGroup response.
    full_generation: Option<i32>,
}

#[derive(Debug)]
struct MemberState {
    member: Member,
    in_flight: Option<RequestId>,
    /// Set during a JoinGroup request with a member ID, which starts a rebalance.
    is_joining: bool,
}

impl Group {
    pub(crate) fn new(id: String) -> Self {
        Self {
            id,
            members: Vec::new(),
            metadata: Metadata::default(),
            full_generation: None,
        }
    }

    pub(crate) fn members(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.members.iter().map(|it| &it.member)
    }

    /// Returns whether a member has its assignment in a generation that contains all members.
    pub(crate) fn is_member_stable(&self, index: usize) -> bool {
        let generation = self.members[index].member.membership().1;
        self.is_idle(index) && self.full_generation == Some(generation)
    }

    /// Returns whether every member is stable.
    pub(crate) fn is_stable(&self) -> bool {
        (0..self.members.len()).all(|index| self.is_member_stable(index))
    }

    /// Adds members until there are `size`, and returns their first JoinGroup requests. Existing
    /// members send heartbeats once a new one has an ID.
    pub(crate) fn grow(&mut self, size: usize) -> Vec<NextRequest> {
        self.full_generation = None;
        self.metadata = topic::metadata(&[Topic {
            name: TOPIC.to_owned(),
            id: TopicId::ZERO,
            partitions: i32::try_from(size).unwrap_or(i32::MAX),
            replicas: 1,
            is_temporary: false,
        }]);
        let options = MemberOptions {
            session_timeout: SESSION_TIMEOUT,
            // A member with an assignment sends a heartbeat whenever it is polled.
            heartbeat_interval: Duration::ZERO,
            // Every member is connected to the coordinator, whatever its ID.
            coordinator: Some(NodeId(0)),
            fetches_offsets: false,
            ..MemberOptions::new(&self.id, &[TOPIC])
        };
        let new = self.members.len()..size;
        self.members.resize_with(size, || MemberState {
            member: Member::new(options.clone()),
            in_flight: None,
            is_joining: false,
        });
        new.filter_map(|index| self.poll(index)).collect()
    }

    /// Returns a LeaveGroup request for every member.
    pub(crate) fn leave(&mut self) -> Vec<NextRequest> {
        let all = 0..self.members.len();
        let leave = |index: usize| {
            self.members[index].member.leave();
            self.poll(index)
        };
        all.filter_map(leave).collect()
    }

    /// Handles a response to member `index`, and returns the next requests of that member and of
    /// others.
    ///
    /// Fails on any error code that is not part of a normal rebalance.
    pub(crate) fn handle_response(
        &mut self,
        index: usize,
        response: &ClientResponse,
    ) -> Result<Vec<NextRequest>, Error> {
        let it = &mut self.members[index];
        let id = it.in_flight.take().expect("a response has a request");
        it.is_joining = false;
        it.member.handle_response(NOW, id, response)?;
        // The client's member ignores the result of leaving.
        if response.key == ApiKey::LeaveGroup {
            let left = response.decode::<leave_group::Request>()?;
            Error::check(response.key, left.error_code)?;
        }
        if let Some(refusal) = it.member.take_refusal()
            && refusal.known() != Some(ErrorCode::RebalanceInProgress)
        {
            Error::check(response.key, refusal.code)?;
        }
        while it.member.next_event().is_some() {}
        let has_assignment = it.member.has_assignment();
        if has_assignment
            && (self.is_member_stable(index) || !self.members.iter().any(|it| it.is_joining))
        {
            return Ok(Vec::new());
        }
        let mut requests = Vec::from_iter(self.poll(index));
        if has_assignment && response.key == ApiKey::Heartbeat {
            requests[0].pause = HEARTBEAT_PAUSE;
        }
        if self.members[index].is_joining && response.key == ApiKey::JoinGroup {
            for other in 0..self.members.len() {
                if self.is_idle(other) && !self.is_member_stable(other) {
                    requests.extend(self.poll(other));
                }
            }
        }
        Ok(requests)
    }

    fn is_idle(&self, index: usize) -> bool {
        let it = &self.members[index];
        it.in_flight.is_none() && it.member.has_assignment()
    }

    fn poll(&mut self, index: usize) -> Option<NextRequest> {
        let size = self.members.len();
        let it = &mut self.members[index];
        while it.member.next_event().is_some() {}
        let request = it.member.poll(NOW, &self.metadata)?;
        it.in_flight = Some(request.id);
        match &request.body {
            RequestBody::JoinGroup(join) => it.is_joining = !join.member_id.is_empty(),
            RequestBody::SyncGroup(sync) if sync.assignments.len() == size => {
                self.full_generation = Some(sync.generation_id);
            }
            _ => {}
        }
        Some(NextRequest {
            member: index,
            request: request.body,
            pause: Duration::ZERO,
        })
    }
}

#[cfg(test)]
mod tests {
    use wire::Message;
    use wire::messages::{heartbeat, join_group, sync_group};

    use super::*;

    fn encoded<M: Message>(message: &M) -> ClientResponse {
        let version = M::KEY.api().served.max;
        ClientResponse {
            correlation_id: 0,
            key: M::KEY,
            version,
            body: message.encode(version).unwrap().into_bytes(),
        }
    }

    /// Returns a JoinGroup response for member `m{index}`. Only the leader's response lists
    /// `members`.
    fn join_response(
        code: i16,
        generation_id: i32,
        index: usize,
        members: &[usize],
    ) -> ClientResponse {
        let names = members.iter().map(|index| join_group::Member {
            member_id: format!("m{index}"),
            ..Default::default()
        });
        encoded(&join_group::Response {
            error_code: code,
            generation_id,
            leader: if members.is_empty() { "other" } else { "m0" }.to_owned(),
            member_id: format!("m{index}"),
            members: names.collect(),
            ..Default::default()
        })
    }

    fn sync_response(error_code: i16) -> ClientResponse {
        encoded(&sync_group::Response {
            error_code,
            ..Default::default()
        })
    }

    fn heartbeat_response(error_code: i16) -> ClientResponse {
        encoded(&heartbeat::Response {
            error_code,
            ..Default::default()
        })
    }

    /// Summarizes each request as its member, its kind and whether it is delayed.
    fn summarize(requests: &[NextRequest]) -> Vec<String> {
        let requests = requests.iter().map(|next| {
            let kind = match &next.request {
                RequestBody::JoinGroup(join) => format!("join as {:?}", join.member_id),
                RequestBody::SyncGroup(sync) => {
                    format!("sync {} assignments", sync.assignments.len())
                }
                RequestBody::Heartbeat(request) => {
                    format!("heartbeat in {}", request.generation_id)
                }
                RequestBody::LeaveGroup(_) => "leave".to_owned(),
                other => panic!("{other:?}"),
            };
            let later = if next.pause.is_zero() { "" } else { " later" };
            format!("{}: {kind}{later}", next.member)
        });
        requests.collect()
    }

    /// Feeds responses to a group and checks the requests that follow each one.
    fn play(group: &mut Group, responses: Vec<(usize, ClientResponse, &[&str])>) {
        for (index, response, want) in responses {
            let context = format!("{index}: {response:?}");
            let requests = group.handle_response(index, &response).unwrap();
            assert_eq!(summarize(&requests), want, "{context}");
        }
    }

    #[test]
    fn members_that_join_together_share_one_generation() {
        let mut group = Group::new("g".to_owned());
        let first = group.grow(2);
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
        assert_eq!(group.members[1].member.membership(), ("m1", 1));
    }

    #[test]
    fn an_early_member_heartbeats_and_rejoins_when_another_joins() {
        let mut group = Group::new("g".to_owned());
        group.grow(2);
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
        let mut group = Group::new("g".to_owned());
        group.grow(2);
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
        let mut group = Group::new("g".to_owned());
        group.grow(1);
        play(
            &mut group,
            vec![
                (0, join_response(79, -1, 0, &[]), &["0: join as \"m0\""]),
                (0, join_response(0, 1, 0, &[0]), &["0: sync 1 assignments"]),
                (0, sync_response(0), &[]),
            ],
        );
        assert!(group.is_stable());
        assert_eq!(summarize(&group.grow(2)), ["1: join as \"\""]);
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
        let mut group = Group::new("g".to_owned());
        group.grow(2);
        play(
            &mut group,
            vec![
                (
                    0,
                    join_response(0, 1, 0, &[0, 1]),
                    &["0: sync 2 assignments"],
                ),
                (1, join_response(0, 1, 1, &[]), &["1: sync 0 assignments"]),
                (0, sync_response(0), &[]),
                (1, sync_response(0), &[]),
            ],
        );
        assert_eq!(summarize(&group.leave()), ["0: leave", "1: leave"]);
        for index in 0..2 {
            assert!(!group.members().all(Member::has_left));
            let left = encoded(&leave_group::Response::default());
            play(&mut group, vec![(index, left, &[])]);
        }
        assert!(group.members().all(Member::has_left));
    }

    #[test]
    fn a_refused_leave_fails_the_run() {
        let mut group = Group::new("g".to_owned());
        group.grow(1);
        play(
            &mut group,
            vec![
                (0, join_response(0, 1, 0, &[0]), &["0: sync 1 assignments"]),
                (0, sync_response(0), &[]),
            ],
        );
        assert_eq!(summarize(&group.leave()), ["0: leave"]);
        let refused = encoded(&leave_group::Response {
            error_code: 25,
            ..Default::default()
        });
        assert!(matches!(
            group.handle_response(0, &refused),
            Err(Error::Rejected {
                key: ApiKey::LeaveGroup,
                code: 25
            })
        ));
    }

    #[test]
    fn an_unexpected_error_code_fails_the_run() {
        let mut group = Group::new("g".to_owned());
        group.grow(1);
        let result = group.handle_response(0, &join_response(81, -1, 0, &[]));
        assert!(matches!(
            result,
            Err(Error::Rejected {
                key: ApiKey::JoinGroup,
                code: 81
            })
        ));
    }
}
