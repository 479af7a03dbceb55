//! A blocking consumer that is a member of a consumer group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Monotonic, Offset};

use super::admin::Admin;
use super::cluster::{Cluster, Peer};
use super::consumer::Consumer;
use super::exchange::{CallId, ClusterOptions, Event};
use crate::admin::{Committed, LeavingMember, PartitionKey};
use crate::consumer::{ConsumedRecord, ConsumerOptions, Reset, Start};
use crate::error::{BrokerError, Error};
use crate::group::{GroupEvent, GroupRequest, Member, MemberOptions, RequestBody};
use crate::request::RequestId;

/// The longest wait for records before the group membership is serviced again.
const DRIVE_INTERVAL: Duration = Duration::from_millis(10);

/// The interval between automatic commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// The time allowed for the final commit and for leaving the group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// A group consumer that runs on the caller's thread. Heartbeats are only sent while the caller
/// polls for records or calls [`Self::keep_alive`], so a caller that does neither within the
/// session timeout is removed from the group.
///
/// A record counts as consumed once the caller requests the next one. Consumed offsets are
/// committed on a rebalance, every five seconds, and on close.
#[derive(Debug)]
pub struct GroupConsumer {
    consumer: Consumer,
    /// Separate connections for the coordinator, because JoinGroup can block for a long time.
    cluster: Cluster,
    member: Member,
    in_flight: Option<(CallId, RequestId)>,
    /// The latest request that has carried a commit.
    commit_request: Option<RequestId>,
    /// The start position for partitions without a committed offset.
    start: Start,
    /// The next offset of each partition that has advanced since the last commit.
    consumed: BTreeMap<PartitionKey, Committed>,
    /// The offsets of the commit that is queued or in flight.
    committing: BTreeMap<PartitionKey, Committed>,
    /// The position after the last returned record, which does not count as consumed yet.
    returned: Option<(PartitionKey, Committed)>,
    /// The latest reset of each partition, until the caller takes it.
    resets: BTreeMap<PartitionKey, Reset>,
    /// The partitions whose position after a reset does not count as consumed yet.
    moved: BTreeSet<PartitionKey>,
    commit_next: Monotonic,
    /// The error of the last commit. The affected records will be consumed again by some member.
    commit_refusal: Option<BrokerError>,
    /// The error that [`Self::keep_alive`] has met, until the next poll returns it.
    failure: Option<Error>,
}

impl GroupConsumer {
    /// Connects to the cluster and starts joining the group. Records arrive after the first
    /// rebalance.
    pub fn connect(
        bootstrap: &[&str],
        options: &ClusterOptions,
        member: MemberOptions,
        consumer: ConsumerOptions,
        start: Start,
    ) -> Result<Self, Error> {
        let coordinator_options = ClusterOptions {
            request_timeout: options.request_timeout + member.rebalance_timeout,
            ..options.clone()
        };
        Ok(Self {
            consumer: Consumer::new(Cluster::connect(bootstrap, options.clone())?, consumer),
            cluster: Cluster::connect(bootstrap, coordinator_options)?,
            member: Member::new(member),
            in_flight: None,
            commit_request: None,
            start,
            consumed: BTreeMap::new(),
            committing: BTreeMap::new(),
            returned: None,
            resets: BTreeMap::new(),
            moved: BTreeSet::new(),
            commit_next: Monotonic::ZERO,
            commit_refusal: None,
            failure: None,
        })
    }

    /// Waits up to `wait` for the next record. Fails if a partition has failed permanently or the
    /// coordinator has rejected this member.
    pub fn next_record(&mut self, wait: Duration) -> Result<Option<ConsumedRecord>, Error> {
        self.mark_consumed();
        self.failure.take().map_or(Ok(()), Err)?;
        let until = self.cluster.now().after(wait);
        loop {
            self.drive(Duration::ZERO)?;
            let left = until.since(self.cluster.now());
            let slice = left.min(DRIVE_INTERVAL);
            let next = self.consumer.next_record(slice);
            while let Some(reset) = self.consumer.take_reset() {
                let key = (reset.topic.to_string(), reset.partition);
                self.moved.insert(key.clone());
                self.resets.insert(key, reset);
            }
            if let Some(record) = next? {
                let key = (record.topic.to_string(), record.partition);
                let next = Committed {
                    leader_epoch: record.leader_epoch,
                    ..Committed::at(record.offset.advance(1))
                };
                self.returned = Some((key, next));
                return Ok(Some(record));
            }
            self.mark_moved();
            if left.is_zero() {
                return Ok(None);
            }
            if self.consumer.is_at_end() {
                self.drive(slice)?;
            }
        }
    }

    /// Sends the heartbeats and commits that are due, and takes part in a rebalance. The last
    /// returned record does not count as consumed by this.
    pub fn keep_alive(&mut self) {
        if self.failure.is_none() {
            self.failure = self.drive(Duration::ZERO).err();
        }
    }

    /// Returns whether the last returned record is still this member's to process. Otherwise its
    /// partition was revoked meanwhile, and the next owner gets the record.
    pub fn owns_last_record(&self) -> bool {
        self.returned.is_some()
    }

    /// Makes a rebalance wait until the next poll, because the caller cannot abandon the last
    /// returned record any more.
    pub fn begin_last_record(&mut self) {
        self.member.set_busy(true);
    }

    /// Returns whether the coordinator has removed the member since the last call. The records
    /// since its last commit are then consumed again.
    pub fn take_removal(&mut self) -> bool {
        self.member.take_removal()
    }

    /// Commits the consumed offsets, including the last returned record, and leaves the group.
    /// Fails if the coordinator rejects the commit or does not confirm it in time.
    pub fn close(mut self) -> Result<(), Error> {
        self.mark_consumed();
        self.failure.take().map_or(Ok(()), Err)?;
        self.commit_refusal = None;
        if let Some((group, id)) = self.member.blocked_in_rebalance() {
            // There is nothing to commit, because the member's partitions were revoked before it
            // rejoined.
            let leaving = [LeavingMember::Id(id.to_owned())];
            let mut admin = Admin::new(self.consumer.cluster());
            return admin.remove_members(group, &leaving, "closed").map(drop);
        }
        self.member.leave();
        let until = self.cluster.now().after(LEAVE_TIMEOUT);
        while !self.member.has_left() && self.cluster.now() < until {
            self.drive(DRIVE_INTERVAL)?;
        }
        if self.member.is_committing() {
            return Err(Error::TimedOut {
                what: "the last commit of the offsets",
                limit: LEAVE_TIMEOUT,
            });
        }
        let refusal = self.commit_refusal.take();
        refusal.map_or(Ok(()), |refusal| Err(self.member.refused(refusal)))
    }

    /// Returns a reset of a position that was not in the log.
    pub fn take_reset(&mut self) -> Option<Reset> {
        self.resets.pop_first().map(|(_, reset)| reset)
    }

    /// Marks the last returned record as not consumed, so that its offset is not committed.
    pub fn discard_last_record(&mut self) {
        self.returned = None;
    }

    /// Returns whether the member has an assignment and has returned every record up to the last
    /// known high watermarks.
    pub fn is_at_end(&self) -> bool {
        self.member.has_assignment() && self.consumer.is_at_end()
    }

    /// Returns the cluster handle that is used for fetching.
    pub fn cluster(&mut self) -> &mut Cluster {
        self.consumer.cluster()
    }

    /// Returns the partitions currently assigned to this member.
    pub fn assignment(&self) -> &[PartitionKey] {
        self.member.assignment()
    }

    fn mark_consumed(&mut self) {
        self.consumed.extend(self.returned.take());
        self.member.set_busy(false);
    }

    /// Makes resets count even if no record follows them. No record may be buffered, or the commit
    /// would skip it.
    fn mark_moved(&mut self) {
        for key in std::mem::take(&mut self.moved) {
            let offset = self.consumer.fetch_offset(&key.0, key.1);
            let position = offset.and_then(Offset::new).map(Committed::at);
            self.consumed.extend(position.map(|it| (key, it)));
        }
    }

    fn commit_consumed(&mut self) {
        let consumed = std::mem::take(&mut self.consumed);
        if !consumed.is_empty() {
            if !self.member.is_committing() {
                self.committing.clear();
            }
            self.committing.extend(consumed);
            self.member.commit(self.committing.clone());
        }
        self.commit_next = self.cluster.now().after(COMMIT_INTERVAL);
    }

    /// Services the group membership, waiting up to `wait` for a response from the coordinator.
    fn drive(&mut self, wait: Duration) -> Result<(), Error> {
        let is_due = self.cluster.now() >= self.commit_next;
        if is_due && !self.member.is_committing() {
            self.commit_consumed();
        }
        self.send_requests()?;
        let mut wait = wait;
        while let Some(event) = self.cluster.receive(wait) {
            wait = Duration::ZERO;
            self.handle_event(event);
            self.handle_group_events()?;
            self.send_requests()?;
        }
        self.handle_group_events()
    }

    fn send_requests(&mut self) -> Result<(), Error> {
        let topics = self.member.topics_to_assign();
        if !topics.is_empty() {
            self.cluster.refresh(Some(&topics), false)?;
        }
        let now = self.cluster.now();
        while let Some(request) = self.member.poll(now, self.cluster.metadata()) {
            if matches!(request.body, RequestBody::OffsetCommit(_)) {
                self.commit_request = Some(request.id);
            }
            match self.send(&request) {
                Ok(call) => self.in_flight = Some((call, request.id)),
                Err(_) => self.handle_failure(request.id),
            }
        }
        Ok(())
    }

    fn send(&mut self, request: &GroupRequest) -> Result<CallId, Error> {
        let peer = request.node.map_or(Peer::Any, Peer::Node);
        let (cluster, version_max) = (&mut self.cluster, request.version_max);
        match &request.body {
            RequestBody::FindCoordinator(body) => cluster.send(peer, body, version_max),
            RequestBody::JoinGroup(body) => cluster.send(peer, body, version_max),
            RequestBody::SyncGroup(body) => cluster.send(peer, body, version_max),
            RequestBody::OffsetFetch(body) => cluster.send(peer, body, version_max),
            RequestBody::OffsetCommit(body) => cluster.send(peer, body, version_max),
            RequestBody::Heartbeat(body) => cluster.send(peer, body, version_max),
            RequestBody::LeaveGroup(body) => cluster.send(peer, body, version_max),
        }
    }

    fn handle_event(&mut self, event: Event) {
        let now = self.cluster.now();
        let matching = |call: CallId| self.in_flight.filter(|(in_flight, _)| *in_flight == call);
        match event {
            Event::Response(call, response) => {
                if let Some((_, id)) = matching(call) {
                    // If the response is malformed, the member rediscovers its coordinator.
                    let _rediscovers = self.member.handle_response(now, id, &response);
                }
            }
            Event::Failed(call, _) => {
                if let Some((_, id)) = matching(call) {
                    self.handle_failure(id);
                }
            }
        }
    }

    /// The member repeats all of its lost requests except a commit. Its generation cannot have
    /// changed meanwhile, because it sends one request at a time.
    fn handle_failure(&mut self, id: RequestId) {
        self.member.handle_failure(self.cluster.now(), id);
        if self.commit_request == Some(id) {
            self.member.commit(self.committing.clone());
        }
    }

    fn handle_group_events(&mut self) -> Result<(), Error> {
        while let Some(event) = self.member.next_event() {
            match event {
                GroupEvent::Assigned(partitions) => self.assign(partitions)?,
                GroupEvent::Revoked(partitions) => {
                    self.commit_consumed();
                    self.unassign(&partitions);
                }
                GroupEvent::Lost(partitions) => self.unassign(&partitions),
                GroupEvent::Committed(results) => {
                    self.commit_refusal = results.into_values().find_map(Result::err);
                }
                GroupEvent::Failed(refusal) => return Err(self.member.refused(refusal)),
            }
        }
        Ok(())
    }

    /// Returns why the group has no coordinator, if a broker has said so. The consumer keeps trying.
    pub fn lookup_refusal(&self) -> Option<&BrokerError> {
        self.member.lookup_refusal()
    }

    fn assign(&mut self, partitions: Vec<(PartitionKey, Option<Committed>)>) -> Result<(), Error> {
        let start = |it: Option<&Committed>| it.map_or(self.start, |it| Start::At(it.offset));
        let starts = (partitions.iter()).map(|(key, it)| (key.clone(), start(it.as_ref())));
        self.consumer.assign_all(&starts.collect::<Vec<_>>())?;
        for (key, committed) in partitions {
            if let Some(epoch) = committed.and_then(|it| it.leader_epoch) {
                self.consumer.validate(&key, epoch);
            }
        }
        Ok(())
    }

    fn unassign(&mut self, partitions: &[PartitionKey]) {
        for key in partitions {
            self.consumer.unassign(&key.0, key.1);
            self.consumed.remove(key);
            self.moved.remove(key);
            self.returned.take_if(|it| it.0 == *key);
        }
    }
}
