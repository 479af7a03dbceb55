//! Handles the group coordinator's responses.

use types::{CollectMap, ErrorCode, Monotonic};
use wire::consumer_protocol::Subscription;
use wire::messages::offset_commit::GENERATION_NONE;
use wire::messages::{
    find_coordinator, heartbeat, join_group, leave_group, offset_commit, offset_fetch, sync_group,
};

use super::machine::{GroupEvent, Member, Phase, RequestKind};
use crate::admin::{self, PartitionKey};
use crate::connection::ClientResponse;
use crate::error::{BrokerError, Error};
use crate::request::RequestId;

impl Member {
    /// Returns why the member has no coordinator, if a broker has said so. It keeps trying.
    pub fn lookup_refusal(&self) -> Option<&BrokerError> {
        self.lookup_refusal.as_ref()
    }

    /// Handles the response to a request. If the response is malformed, returns the error and
    /// treats the request as failed.
    pub fn handle_response(
        &mut self,
        now: Monotonic,
        id: RequestId,
        received: &ClientResponse,
    ) -> Result<(), Error> {
        let Some(kind) = self.take(id) else {
            return Ok(());
        };
        let result = self.decode_response(now, kind, received);
        if result.is_err() {
            self.rediscover_coordinator(now);
        }
        result
    }

    fn decode_response(
        &mut self,
        now: Monotonic,
        kind: RequestKind,
        received: &ClientResponse,
    ) -> Result<(), Error> {
        match kind {
            RequestKind::FindCoordinator => {
                let response = received.decode::<find_coordinator::Request>()?;
                let found = admin::coordinator_found(response);
                self.lookup_refusal = found.clone().err();
                match found {
                    Ok(node) => self.coordinator = Some(node),
                    Err(refusal) => self.handle_error(now, refusal),
                }
            }
            RequestKind::JoinGroup => {
                self.handle_join(now, received.decode::<join_group::Request>()?);
            }
            RequestKind::SyncGroup => {
                self.handle_sync(now, &received.decode::<sync_group::Request>()?);
            }
            RequestKind::OffsetFetch => {
                self.handle_offsets(now, received.decode::<offset_fetch::Request>()?);
            }
            RequestKind::OffsetCommit => {
                self.handle_commit(now, received.decode::<offset_commit::Request>()?);
            }
            RequestKind::Heartbeat => {
                let response = received.decode::<heartbeat::Request>()?;
                self.heartbeat_next = now.after(self.options.heartbeat_interval);
                self.check(now, response.error_code);
            }
            RequestKind::LeaveGroup => {
                received.decode::<leave_group::Request>()?;
                self.phase = Phase::Left;
            }
        }
        Ok(())
    }

    fn handle_join(&mut self, now: Monotonic, response: join_group::Response) {
        if response.error_code == ErrorCode::MemberIdRequired.code() {
            self.id = response.member_id;
            return;
        }
        if !self.check(now, response.error_code) {
            return;
        }
        let leads = response.leader == response.member_id;
        self.id = response.member_id;
        self.generation = response.generation_id;
        self.commit = None; // invariant 3
        self.protocol = response.protocol_name;
        if matches!(self.phase, Phase::Joining) {
            // A member whose subscription cannot be decoded is assigned no partitions.
            let member = |member: join_group::Member| {
                let subscription = Subscription::decode(&member.metadata).unwrap_or_default();
                (member.member_id, subscription.topics)
            };
            let assigns = leads && !response.skip_assignment;
            self.phase = if assigns {
                Phase::Assigning(response.members.into_iter().map(member).collect_map())
            } else {
                Phase::Syncing
            };
        }
    }

    fn handle_sync(&mut self, now: Monotonic, response: &sync_group::Response) {
        let is_syncing = matches!(self.phase, Phase::Assigning(_) | Phase::Syncing);
        if !self.check(now, response.error_code) || !is_syncing {
            return;
        }
        self.heartbeat_next = now.after(self.options.heartbeat_interval);
        let partitions = admin::assigned_partitions(&response.assignment);
        if partitions.is_empty() {
            self.phase = Phase::Stable;
        } else {
            self.phase = Phase::FetchingOffsets(partitions);
            if !self.options.fetches_offsets {
                self.handle_offsets(now, offset_fetch::Response::default());
            }
        }
    }

    fn handle_offsets(&mut self, now: Monotonic, response: offset_fetch::Response) {
        let Phase::FetchingOffsets(partitions) = &self.phase else {
            return;
        };
        let fetched = admin::committed_offsets(response);
        let refusal = match &fetched {
            Ok(results) => results.values().find_map(|result| result.as_ref().err()),
            Err(refusal) => Some(refusal),
        };
        if let Some(refusal) = refusal.cloned() {
            self.handle_error(now, refusal);
            return;
        }
        let mut fetched = fetched.unwrap_or_default();
        let with_offset = |key: &PartitionKey| {
            let committed = fetched.remove(key).and_then(Result::ok);
            (key.clone(), committed)
        };
        let assigned = partitions.iter().map(with_offset).collect();
        self.assignment.clone_from(partitions);
        self.phase = Phase::Stable;
        self.events.push_back(GroupEvent::Assigned(assigned));
    }

    fn handle_commit(&mut self, now: Monotonic, response: offset_commit::Response) {
        let results = admin::offsets_committed(response);
        let refusals = results.values().filter_map(|result| result.as_ref().err());
        let is_about_membership =
            |refusal: &&BrokerError| refusal.known().is_some_and(is_membership_error);
        let refusal = refusals.clone().find(is_about_membership).cloned();
        self.events.push_back(GroupEvent::Committed(results));
        if let Some(refusal) = refusal {
            self.handle_error(now, refusal);
        }
    }

    /// Returns whether `code` means success. Otherwise, handles the error and returns `false`.
    fn check(&mut self, now: Monotonic, code: i16) -> bool {
        match BrokerError::check(code, None) {
            Ok(()) => true,
            Err(refusal) => {
                self.handle_error(now, refusal);
                false
            }
        }
    }

    fn handle_error(&mut self, now: Monotonic, refusal: BrokerError) {
        use ErrorCode as Code;
        self.refusal = Some(refusal.clone());
        match refusal.known() {
            Some(Code::CoordinatorNotAvailable | Code::NotCoordinator) => {
                self.rediscover_coordinator(now);
            }
            Some(Code::RebalanceInProgress) if self.is_busy && self.has_assignment() => {}
            Some(Code::RebalanceInProgress) => {
                self.revoke();
                self.rejoin();
            }
            Some(code @ (Code::IllegalGeneration | Code::UnknownMemberId)) => {
                if code == Code::UnknownMemberId {
                    self.id.clear();
                }
                self.was_removed |= self.generation != GENERATION_NONE;
                self.lose();
            }
            _ if refusal.is_retriable() => self.pause(now),
            _ => {
                self.lose();
                self.phase = Phase::Left;
                self.events.push_back(GroupEvent::Failed(refusal));
            }
        }
    }

    /// Drops out of the current generation. The partitions may already belong to another member.
    fn lose(&mut self) {
        let partitions = std::mem::take(&mut self.assignment);
        if !partitions.is_empty() {
            self.events.push_back(GroupEvent::Lost(partitions));
        }
        self.generation = GENERATION_NONE;
        self.commit = None; // invariant 3
        self.rejoin();
    }

    fn rejoin(&mut self) {
        // A leaving member is finished once the coordinator has removed it from the generation.
        if !matches!(self.phase, Phase::Leaving) {
            self.phase = Phase::Joining;
        } else if self.generation == GENERATION_NONE {
            self.phase = Phase::Left;
        }
    }
}

/// Returns whether a commit error concerns the membership or the coordinator rather than a
/// partition.
fn is_membership_error(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::IllegalGeneration
            | ErrorCode::UnknownMemberId
            | ErrorCode::RebalanceInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
    )
}
