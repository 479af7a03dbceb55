//! A slot in a consumer group. Successive members fill it, each from its first join until it leaves
//! or vanishes.
//!
//! ```text
//!   run: run_member ─► leave or vanish ─► pause ─► run_member ...
//!         └─► poll ─► send ─► record_response ─► poll ...
//! ```
//!
//! Between requests, a member may commit offsets or stall for longer than its session timeout.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, Committed, PartitionKey};
use client::connection::ClientResponse;
use client::group::{GroupEvent as MemberEvent, GroupRequest, Member, MemberOptions, RequestBody};
use client::metadata::{self, Metadata};
use types::{ErrorCode, Monotonic};
use wire::consumer_protocol::Assignment;
use wire::messages::{heartbeat, join_group, leave_group, offset_commit, offset_fetch, sync_group};

use super::group::{Group, MemberAssignment};
use super::offsets;
use crate::harness::context::{ClientContext, error_name, is_transient};
use crate::harness::link::{Link, LinkError, pause};
use crate::history::{GroupEvent, Mark};
use crate::rng::Rng;

/// The API version limits of dynamic members: the newest versions, the last ones without tagged
/// fields, and the last ones that can join without a member ID.
const MEMBER_VERSIONS_MAX: &[i16] = &[i16::MAX, i16::MAX, 5, 3];

/// The API version limits of static members. Older versions have no instance ID.
const STATIC_VERSIONS_MAX: &[i16] = &[i16::MAX, 8, 7];

/// The most offsets by which a position advances between two commits.
const STEP_MAX: u64 = 20;

/// A member's action while it has no request to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Commit,
    /// Sends LeaveGroup.
    Leave,
    /// Disappears without LeaveGroup.
    Vanish,
    /// Stalls for longer than the session timeout, then continues.
    Stall,
    Nothing,
}

/// A slot and the state of its current member.
pub(crate) struct MemberSlot {
    context: Rc<ClientContext>,
    group: Rc<Group>,
    number: usize,
    instance_id: Option<String>,
    rng: Rng,
    link: Option<Link>,
    metadata: Metadata,
    /// The position in each assigned partition.
    positions: BTreeMap<PartitionKey, i64>,
    /// Whether a response on this connection has shown that the coordinator has loaded its log.
    is_loaded: bool,
    /// The send time of the last successful heartbeat on this connection since the coordinator was
    /// loaded. Only such a heartbeat is certain to extend the session.
    last_heartbeat: Option<Monotonic>,
}

impl MemberSlot {
    pub(crate) fn new(
        context: &Rc<ClientContext>,
        group: &Rc<Group>,
        number: usize,
        mut rng: Rng,
    ) -> Self {
        let instance_id = rng.percent(30).then(|| format!("instance {number}"));
        Self {
            context: Rc::clone(context),
            group: Rc::clone(group),
            number,
            instance_id,
            rng,
            link: None,
            metadata: Metadata::default(),
            positions: BTreeMap::new(),
            is_loaded: false,
            last_heartbeat: None,
        }
    }

    /// Keeps the slot filled until the group ends.
    pub(crate) async fn run(mut self) {
        while !self.group.is_over() {
            self.run_member().await;
            self.clear();
            let absence_ms = self.rng.pick(&[5, 50, 500]);
            let until = runtime::now().after(Duration::from_millis(absence_ms));
            while runtime::now() < until && !self.is_finishing() && !self.group.is_over() {
                pause(&mut self.rng, 1, 10).await;
            }
            // Some members never return, so their sessions must expire.
            if self.is_finishing() && self.number > 0 && self.rng.percent(70) {
                self.group.vacate();
                return;
            }
        }
    }

    /// Returns whether the run is finishing, in which case members no longer leave.
    fn is_finishing(&self) -> bool {
        self.context.is_finishing()
    }

    fn clear(&mut self) {
        self.group.assign(self.number, None);
        self.positions.clear();
        self.link = None;
        (self.is_loaded, self.last_heartbeat) = (false, None);
    }

    /// Runs one member until it leaves or vanishes.
    async fn run_member(&mut self) {
        let mut member = Member::new(self.options());
        let versions = match self.instance_id {
            Some(_) => STATIC_VERSIONS_MAX,
            None => MEMBER_VERSIONS_MAX,
        };
        let version_max = self.rng.pick(versions);
        while !member.has_left() {
            self.take_events(&mut member);
            if self.group.is_over() {
                member.leave();
                self.take_events(&mut member);
            }
            if !self.refresh_metadata(&member).await {
                continue;
            }
            if let Some(mut outgoing) = member.poll(runtime::now(), &self.metadata) {
                outgoing.version_max = outgoing.version_max.min(version_max);
                self.send(&mut member, &outgoing).await;
                continue;
            }
            match self.draw_action() {
                Action::Commit => self.commit(&mut member),
                Action::Leave => member.leave(),
                Action::Vanish => return,
                Action::Stall => runtime::sleep(self.group.session * 3 / 2).await,
                Action::Nothing => pause(&mut self.rng, 2, 12).await,
            }
        }
    }

    fn options(&self) -> MemberOptions {
        let (session, rebalance) = (self.group.session, self.group.rebalance);
        MemberOptions {
            instance_id: self.instance_id.clone(),
            session_timeout: session,
            rebalance_timeout: rebalance,
            heartbeat_interval: session.min(rebalance) / 5,
            retry_backoff: Duration::from_millis(10),
            ..MemberOptions::new(&self.group.name(), &[&self.group.topic.name])
        }
    }

    fn draw_action(&mut self) -> Action {
        if self.group.is_over() {
            return Action::Nothing;
        }
        let drawn = self.rng.between(1, 200);
        match drawn {
            1..=60 => Action::Commit,
            61..=63 if !self.is_finishing() => Action::Leave,
            64..=66 if !self.is_finishing() => Action::Vanish,
            67..=68 if !self.is_finishing() => Action::Stall,
            _ => Action::Nothing,
        }
    }

    fn take_events(&mut self, member: &mut Member) {
        while let Some(event) = member.next_event() {
            match event {
                MemberEvent::Assigned(assigned) => {
                    let position = |committed: Option<Committed>| {
                        committed.map_or(0, |committed| committed.offset.get())
                    };
                    let assigned = assigned.into_iter();
                    self.positions = assigned.map(|(it, at)| (it, position(at))).collect();
                }
                MemberEvent::Revoked(_) => {
                    if self.rng.percent(50) {
                        self.commit(member);
                    }
                    self.drop_assignment();
                }
                MemberEvent::Lost(_) | MemberEvent::Failed(_) => self.drop_assignment(),
                MemberEvent::Committed(_) => {}
            }
        }
    }

    fn drop_assignment(&mut self) {
        self.positions.clear();
        self.group.assign(self.number, None);
    }

    /// Advances the positions and commits them.
    fn commit(&mut self, member: &mut Member) {
        let mut reached = BTreeMap::new();
        let commit = self.context.next_commit();
        for (key, position) in &mut self.positions {
            *position += self.rng.between(0, STEP_MAX).cast_signed();
            reached.insert(key.clone(), offsets::committed(*position, commit));
        }
        if !reached.is_empty() {
            member.commit(reached);
        }
    }

    /// Fetches the metadata that a group leader needs to assign partitions. Returns `false` if that
    /// failed.
    async fn refresh_metadata(&mut self, member: &Member) -> bool {
        let topics = member.topics_to_assign();
        if topics.is_empty() {
            return true;
        }
        let request = metadata::request(Some(&topics), false);
        let Ok(mut link) = self.take_link().await else {
            return false;
        };
        match link.call(&self.context, &request).await {
            Ok(response) => {
                self.metadata.update(response);
                self.link = Some(link);
                true
            }
            Err(_) => false,
        }
    }

    /// Takes the connection, or opens a new one. The caller puts it back unless it fails.
    async fn take_link(&mut self) -> Result<Link, LinkError> {
        if let Some(link) = self.link.take() {
            return Ok(link);
        }
        (self.is_loaded, self.last_heartbeat) = (false, None);
        let dialled = Link::dial(&self.context, i16::MAX).await;
        if dialled.is_err() {
            pause(&mut self.rng, 2, 30).await;
        }
        dialled
    }

    async fn send(&mut self, member: &mut Member, outgoing: &GroupRequest) {
        let Ok(mut link) = self.take_link().await else {
            member.handle_failure(runtime::now(), outgoing.id);
            return;
        };
        let (requested_at, sent) = (self.context.mark(), runtime::now());
        if let RequestBody::OffsetCommit(request) = &outgoing.body
            && let Some((_, sent)) = offsets::sent(request)
        {
            self.context.record_group_event(&self.group, sent);
        }
        let Ok(reply) = link.call_group(&self.context, outgoing).await else {
            member.handle_failure(runtime::now(), outgoing.id);
            return;
        };
        self.link = Some(link);
        let handled = self.record_response(outgoing, &reply, requested_at, sent);
        let handled =
            handled.and_then(|()| member.handle_response(runtime::now(), outgoing.id, &reply));
        if let Err(error) = handled {
            self.context
                .unexpected(format!("an invalid response: {error}"));
        }
    }

    /// Checks a response and records it in the history.
    fn record_response(
        &mut self,
        outgoing: &GroupRequest,
        reply: &ClientResponse,
        requested_at: Mark,
        sent: Monotonic,
    ) -> Result<(), client::Error> {
        match &outgoing.body {
            RequestBody::FindCoordinator(_) => {}
            RequestBody::JoinGroup(_) => {
                let response = reply.decode::<join_group::Request>()?;
                self.check_error("JoinGroup", response.error_code);
                if response.error_code == 0 {
                    let generation = response.generation_id;
                    let joined = GroupEvent::Joined {
                        requested_at,
                        generation,
                    };
                    self.context.record_group_event(&self.group, joined);
                }
            }
            RequestBody::SyncGroup(request) => {
                let response = reply.decode::<sync_group::Request>()?;
                self.check_error("SyncGroup", response.error_code);
                if response.error_code == 0 {
                    self.take_assignment(request, &response, requested_at);
                }
            }
            RequestBody::OffsetFetch(request) => {
                let response = reply.decode::<offset_fetch::Request>()?;
                self.record_offsets(request, response, requested_at);
            }
            RequestBody::OffsetCommit(request) => {
                let response = reply.decode::<offset_commit::Request>()?;
                self.record_commit(request, response);
            }
            RequestBody::Heartbeat(_) => {
                let response = reply.decode::<heartbeat::Request>()?;
                if response.error_code != 0 {
                    self.check_error("Heartbeat", response.error_code);
                } else if self.is_loaded {
                    // While the coordinator is loading, it accepts every heartbeat.
                    self.last_heartbeat = Some(sent);
                }
            }
            RequestBody::LeaveGroup(_) => {
                let response = reply.decode::<leave_group::Request>()?;
                self.check_error("LeaveGroup", response.error_code);
            }
        }
        Ok(())
    }

    fn take_assignment(
        &mut self,
        request: &sync_group::Request,
        response: &sync_group::Response,
        requested_at: Mark,
    ) {
        let assignment = Assignment::decode(&response.assignment).unwrap_or_default();
        let topics = assignment.assigned_partitions.into_iter();
        let partitions: Vec<i32> = topics.flat_map(|topic| topic.partitions).collect();
        let generation = request.generation_id;
        let owner = self.instance_id.as_ref().unwrap_or(&request.member_id);
        let synced = GroupEvent::Synced {
            requested_at,
            generation,
            owner: owner.clone(),
            partitions: partitions.clone(),
        };
        self.context.record_group_event(&self.group, synced);
        let assignment = MemberAssignment {
            generation,
            partitions,
        };
        self.group.assign(self.number, Some(assignment));
    }

    fn record_offsets(
        &self,
        request: &offset_fetch::Request,
        response: offset_fetch::Response,
        requested_at: Mark,
    ) {
        let found = match offsets::found(response) {
            Ok(found) => found,
            Err(code) => return self.report_error("OffsetFetch", code),
        };
        let wanted = request.topics.iter().flatten();
        let wanted = wanted.flat_map(|topic| &topic.partition_indexes);
        let seen = wanted.map(|partition| (*partition, found.get(partition).copied()));
        let offsets = seen.collect();
        let seen = GroupEvent::OffsetsSeen {
            requested_at,
            offsets,
        };
        self.context.record_group_event(&self.group, seen);
    }

    fn record_commit(
        &mut self,
        request: &offset_commit::Request,
        response: offset_commit::Response,
    ) {
        let Some((commit, _)) = offsets::sent(request) else {
            return;
        };
        for ((_, partition), result) in admin::offsets_committed(response) {
            let code = result.map_or_else(|refusal| refusal.code, |()| 0);
            self.check_error("OffsetCommit", code);
            if code == 0 {
                let acknowledged = GroupEvent::CommitAcknowledged { commit, partition };
                self.context.record_group_event(&self.group, acknowledged);
            }
        }
    }

    /// Reports an error code as unexpected unless the member's history explains it.
    fn check_error(&mut self, what: &str, code: i16) {
        let known = ErrorCode::from_wire(code);
        match known {
            Some(ErrorCode::None) => self.is_loaded = true,
            Some(ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress) => {}
            // The session may have expired, or the group may have moved to a new generation. A join
            // whose connection broke may also have replaced this static member.
            Some(
                ErrorCode::UnknownMemberId
                | ErrorCode::IllegalGeneration
                | ErrorCode::FencedInstanceId,
            ) if !self.is_session_alive() => {}
            _ => self.report_error(what, code),
        }
    }

    /// Returns whether the member cannot have been removed, because a heartbeat on this connection
    /// succeeded within both timeouts.
    fn is_session_alive(&self) -> bool {
        let timeout = self.group.session.min(self.group.rebalance);
        let last_heartbeat = self.last_heartbeat;
        last_heartbeat.is_some_and(|last_heartbeat| runtime::now() < last_heartbeat.after(timeout))
    }

    fn report_error(&self, what: &str, code: i16) {
        if !is_transient(code) && !self.group.topic.is_doomed() {
            let (group, slot, code) = (self.group.name(), self.number, error_name(code));
            let age = self
                .last_heartbeat
                .map(|last_heartbeat| runtime::now().since(last_heartbeat));
            let times = (self.group.session, self.group.rebalance);
            self.context.unexpected(format!(
                "{what} of {group}, slot {slot}: {code}; last heartbeat {age:?} ago, timeouts {times:?}"
            ));
        }
    }
}
