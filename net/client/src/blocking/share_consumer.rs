//! A blocking consumer that is a member of a share group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use types::{ByteCount, ErrorCode, Monotonic, NodeId, TopicId};
use wire::api::ApiKey;
use wire::messages::share_acknowledge::{EPOCH_CLOSE, EPOCH_OPEN};
use wire::messages::{share_fetch, share_group_heartbeat};

use super::admin::Admin;
use super::cluster::{Cluster, Peer};
use super::retries::Retries;
use crate::admin::milliseconds;
use crate::error::{BrokerError, Error};
use crate::security::entropy;
use crate::share::{Acknowledgements, Delivery, PartitionId, Verdict};

/// The heartbeat interval of a member without partitions. Kafka assigns none in the first response.
const UNASSIGNED_INTERVAL: Duration = Duration::from_millis(250);

/// The number of times that a lock is renewed within its duration.
const RENEWALS: u32 = 3;

#[derive(Clone, Debug)]
pub struct ShareOptions {
    pub group: String,
    pub topics: Vec<String>,
    /// Whether the broker may round the number of records up to the end of a batch.
    pub is_batch_optimized: bool,
    /// The size limit of a response. The first batch may exceed it.
    pub fetch_size: ByteCount,
}

/// The totals of a [`ShareConsumer`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareTotals {
    /// The records whose acceptance a broker has confirmed.
    pub accepted: u64,
    /// The size of the fetched batches.
    pub bytes: u64,
}

/// A member of a share group that runs on the caller's thread, and sends heartbeats only while it
/// is polled or [kept alive](Self::keep_alive).
///
/// It asks one broker at a time, and never fetches ahead. A record that it acquired without need
/// would lose one of its delivery attempts when the consumer closes.
#[derive(Debug)]
pub struct ShareConsumer {
    cluster: Cluster,
    options: ShareOptions,
    member: String,
    epoch: i32,
    heartbeat_next: Monotonic,
    assigned: BTreeSet<PartitionId>,
    is_metadata_stale: bool,
    sessions: BTreeMap<NodeId, Session>,
    /// The broker of the last fetch, to which `acks` belong.
    last: Option<NodeId>,
    acks: Acknowledgements,
    /// The number of fetches since the last one that had records.
    empty_count: usize,
    /// The group's lock duration, and the time at which the locks were last taken or renewed.
    lock_duration: Duration,
    locked_at: Monotonic,
    totals: ShareTotals,
    ack_failure: Option<Error>,
}

#[derive(Debug, Default)]
struct Session {
    /// The epoch of the next request.
    epoch: i32,
    partitions: BTreeSet<PartitionId>,
}

impl ShareConsumer {
    /// Fails if the cluster has no share groups. The member joins when it is first polled.
    pub fn new(mut cluster: Cluster, options: ShareOptions) -> Result<Self, Error> {
        cluster.version(Peer::Any, ApiKey::ShareGroupHeartbeat)?;
        let random = entropy();
        Ok(Self {
            cluster,
            options,
            // Kafka's clients use a UUID, in the same form as a topic ID.
            member: TopicId(std::array::from_fn(|it| random[it])).to_string(),
            epoch: 0,
            heartbeat_next: Monotonic::ZERO,
            assigned: BTreeSet::new(),
            is_metadata_stale: true,
            sessions: BTreeMap::new(),
            last: None,
            acks: Acknowledgements::default(),
            empty_count: 0,
            lock_duration: Duration::ZERO,
            locked_at: Monotonic::ZERO,
            totals: ShareTotals::default(),
            ack_failure: None,
        })
    }

    pub fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    pub fn totals(&self) -> ShareTotals {
        self.totals
    }

    /// Returns why acknowledgements have failed since the last call. Their records may be delivered
    /// again.
    pub fn take_ack_failure(&mut self) -> Option<Error> {
        self.ack_failure.take()
    }

    /// Notes a verdict on a record of the last poll. The next poll sends it.
    pub fn acknowledge(&mut self, delivery: &Delivery, verdict: Verdict) {
        self.acks.add(delivery, verdict);
    }

    /// Keeps the membership, and the locks of the last poll's records that have no verdict yet.
    /// Also sends the verdicts before their locks end. Fails if the locks cannot be renewed.
    pub fn keep_alive<'a>(
        &mut self,
        unfinished: impl Iterator<Item = &'a Delivery>,
    ) -> Result<(), Error> {
        // The next poll meets a lasting error again.
        drop(self.heartbeat());
        let is_due = self.cluster.now().since(self.locked_at) >= self.lock_duration / RENEWALS;
        let Some(node) = self.last.filter(|_| is_due) else {
            return Ok(());
        };
        // A refused renewal must not take the verdicts with it.
        if !self.acks.is_empty() {
            self.send_acks(node, false);
        }
        unfinished.for_each(|it| self.acks.renew(it));
        if self.acks.is_empty() {
            return Ok(());
        }
        let Some(partitions) = self.sessions.get(&node).map(|it| it.partitions.clone()) else {
            self.acks = Acknowledgements::default();
            return Err(Error::NotConnected);
        };
        let earlier = self.ack_failure.take();
        self.locked_at = self.cluster.now();
        let sent = self.fetch(node, partitions, 0, Duration::ZERO).map(drop);
        std::mem::replace(&mut self.ack_failure, earlier).map_or(sent, Err)
    }

    /// Acquires up to `records_max` records from the next broker, and waits up to `wait` if no
    /// broker has had any. An empty result follows any failure that may pass.
    pub fn poll(&mut self, records_max: i32, wait: Duration) -> Result<Vec<Delivery>, Error> {
        match self.try_poll(records_max, wait) {
            Err(error) if may_pass(&error) => {
                self.is_metadata_stale = true;
                self.cluster.pause();
                Ok(Vec::new())
            }
            result => result,
        }
    }

    fn try_poll(&mut self, records_max: i32, wait: Duration) -> Result<Vec<Delivery>, Error> {
        self.heartbeat()?;
        let mut leaders = self.leaders()?;
        let mut following = leaders.keys().copied().filter(|it| Some(*it) > self.last);
        let next = following.next().or_else(|| leaders.keys().next().copied());
        if let Some(last) = self
            .last
            .filter(|it| Some(*it) != next && !self.acks.is_empty())
        {
            self.send_acks(last, false);
        }
        // A session keeps its partitions, and is replaced when they change.
        let outdated =
            (self.sessions.iter()).filter(|it| leaders.get(it.0) != Some(&it.1.partitions));
        for node in outdated.map(|it| *it.0).collect::<Vec<_>>() {
            self.send_acks(node, true);
        }
        let count = u32::try_from(leaders.len()).unwrap_or(u32::MAX);
        let Some((node, partitions)) = next.and_then(|it| leaders.remove_entry(&it)) else {
            self.cluster.pause();
            return Ok(Vec::new());
        };
        // Waiting at one broker would hold up the records of the others.
        let is_idle = self.empty_count >= leaders.len();
        let wait = if is_idle {
            wait / count
        } else {
            Duration::ZERO
        };
        (self.last, self.empty_count) = (Some(node), self.empty_count + 1);
        self.locked_at = self.cluster.now();
        let deliveries = self.fetch(node, partitions, records_max, wait)?;
        if !deliveries.is_empty() {
            self.empty_count = 0;
        }
        Ok(deliveries)
    }

    /// Sends a heartbeat if one is due, and returns whether the member has partitions.
    pub fn heartbeat(&mut self) -> Result<bool, Error> {
        if self.cluster.now() < self.heartbeat_next {
            return Ok(!self.assigned.is_empty());
        }
        // After a failure, the records of the known partitions are still fetched meanwhile.
        self.heartbeat_next = self.cluster.now().after(UNASSIGNED_INTERVAL);
        let response = match self.send_heartbeat(self.epoch) {
            Err(Error::Refused { refusal, .. }) if self.epoch > 0 && is_unknown(&refusal) => {
                self.epoch = 0;
                self.send_heartbeat(0)?
            }
            response => response?,
        };
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            self.assigned.clear();
            for topic in assignment.topic_partitions {
                let ids = topic.partitions.iter().map(|it| (topic.topic_id, *it));
                self.assigned.extend(ids);
            }
            self.is_metadata_stale = true;
        }
        if !self.assigned.is_empty() {
            let interval = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
            self.heartbeat_next = self.cluster.now().after(Duration::from_millis(interval));
        }
        Ok(!self.assigned.is_empty())
    }

    fn send_heartbeat(&mut self, epoch: i32) -> Result<share_group_heartbeat::Response, Error> {
        let request = share_group_heartbeat::Request {
            group_id: self.options.group.clone(),
            member_id: self.member.clone(),
            member_epoch: epoch,
            rack_id: None,
            // With the topics, a request gets the assignment even if a response has been lost.
            subscribed_topic_names: (epoch >= 0).then(|| self.options.topics.clone()),
        };
        let check = |it: share_group_heartbeat::Response| {
            BrokerError::check(it.error_code, it.error_message.clone()).map(|()| it)
        };
        Admin::new(&mut self.cluster).call_coordinator(&request.group_id, &request, i16::MAX, check)
    }

    /// Returns the assigned partitions that have a leader.
    fn leaders(&mut self) -> Result<BTreeMap<NodeId, BTreeSet<PartitionId>>, Error> {
        if self.is_metadata_stale {
            let topics: Vec<&str> = self.options.topics.iter().map(String::as_str).collect();
            self.cluster.refresh(Some(&topics), false)?;
            self.is_metadata_stale = false;
        }
        let (metadata, mut leaders) = (self.cluster.metadata(), BTreeMap::<_, BTreeSet<_>>::new());
        for id in &self.assigned {
            match (metadata.name_of(id.0)).and_then(|it| metadata.leader(it, id.1)) {
                Some(node) => _ = leaders.entry(node).or_default().insert(*id),
                None => self.is_metadata_stale = true,
            }
        }
        Ok(leaders)
    }

    fn fetch(
        &mut self,
        node: NodeId,
        partitions: BTreeSet<PartitionId>,
        records_max: i32,
        wait: Duration,
    ) -> Result<Vec<Delivery>, Error> {
        // The session is put back only after a success, so a failure starts a new one.
        let session = self.sessions.remove(&node).unwrap_or_default();
        let mut acks = Acknowledgements::default();
        if self.last == Some(node) {
            std::mem::swap(&mut acks, &mut self.acks);
        }
        if session.epoch == EPOCH_OPEN && !acks.is_empty() {
            // Their session was lost while the caller had the records.
            acks = Acknowledgements::default();
            self.ack_failure = Some(Error::NotConnected);
        }
        let mut request = share_fetch::Request {
            group_id: Some(self.options.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: session.epoch,
            max_wait_ms: milliseconds(wait),
            min_bytes: 1,
            max_bytes: i32::try_from(self.options.fetch_size.0).unwrap_or(i32::MAX),
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: i8::from(!self.options.is_batch_optimized),
            topics: acks.topics(partitions.difference(&session.partitions).copied()),
            ..Default::default()
        };
        if records_max == 0 && acks.has_renewal() {
            request.is_renew_ack = true;
            request.min_bytes = 0;
            request.max_bytes = 0;
        }
        // A session refuses a repeated request, so the next poll opens a new one instead.
        let fetch = |cluster: &mut Cluster| cluster.call(Peer::Node(node), &request);
        let response = self.cluster.with_retries(Retries::Never, fetch);
        let response = response.and_then(|it| {
            self.check(it.error_code, it.error_message.clone())
                .map(|()| it)
        });
        let response = match response {
            Err(error) if (may_pass(&error) || records_max == 0) && !acks.is_empty() => {
                (self.ack_failure, self.is_metadata_stale) = (Some(error), true);
                return Ok(Vec::new());
            }
            response => response?,
        };
        if session.epoch != EPOCH_CLOSE {
            let epoch = session.epoch.checked_add(1).unwrap_or(EPOCH_OPEN + 1);
            self.sessions.insert(node, Session { epoch, partitions });
        }
        if let Ok(duration @ 1..) = u64::try_from(response.acquisition_lock_timeout_ms) {
            self.lock_duration = Duration::from_millis(duration);
        }
        self.receive(response, acks)
    }

    /// Returns the records of a response to a request that has carried `acks`.
    fn receive(
        &mut self,
        response: share_fetch::Response,
        mut acks: Acknowledgements,
    ) -> Result<Vec<Delivery>, Error> {
        let (mut deliveries, mut failure) = (Vec::new(), None);
        for topic in response.responses {
            let id = topic.topic_id;
            let name = Arc::<str>::from(self.cluster.metadata().name_of(id).unwrap_or_default());
            for it in topic.partitions {
                let accepted = acks.take_accepted((id, it.partition_index));
                self.confirm(accepted, it.acknowledge_error_code);
                self.totals.bytes += it.records.len() as u64;
                let subject = |refusal| {
                    Error::refused(format!("{name} partition {}", it.partition_index), refusal)
                };
                let checked = BrokerError::check(it.error_code, it.error_message.clone());
                match (checked.map_err(subject)).and_then(|()| self.acks.receive((id, &name), &it))
                {
                    Ok(received) => deliveries.extend(received),
                    Err(_) if matches!(failure, Some(Error::Records { .. })) => {}
                    Err(error) => failure = Some(error),
                }
            }
        }
        self.is_metadata_stale |= failure.is_some();
        // A broker repeats its errors, but not corrupt records, which it has locked.
        let failure =
            failure.filter(|it| deliveries.is_empty() || matches!(it, Error::Records { .. }));
        failure.map_or(Ok(deliveries), Err)
    }

    /// Sends a broker's acknowledgements in a fetch for no records, and closes its session if asked.
    fn send_acks(&mut self, node: NodeId, closes: bool) {
        if let Some(session) = self.sessions.get_mut(&node) {
            session.epoch = if closes { EPOCH_CLOSE } else { session.epoch };
            let partitions = session.partitions.clone();
            // A failure that concerns acknowledgements is left in `ack_failure`.
            drop(self.fetch(node, partitions, 0, Duration::ZERO));
        }
    }

    /// Counts the outcome for a partition. `accepted` is `None` if it had no acknowledgements.
    fn confirm(&mut self, accepted: Option<u64>, code: i16) {
        match (accepted, self.check(code, None)) {
            (Some(count), Ok(())) => self.totals.accepted += count,
            (Some(_), Err(error)) => self.ack_failure = Some(error),
            (None, _) => {}
        }
    }

    fn check(&self, code: i16, message: Option<String>) -> Result<(), Error> {
        BrokerError::check(code, message).map_err(|it| Error::refused(&self.options.group, it))
    }

    /// Sends the last acknowledgements, releases the other records and leaves the group. Fails if
    /// an acknowledgement has failed.
    pub fn close(mut self) -> Result<(), Error> {
        let nodes: Vec<NodeId> = self.sessions.keys().copied().collect();
        for node in nodes {
            self.send_acks(node, true);
        }
        if self.epoch > 0 {
            // Otherwise the coordinator removes the member after its session timeout.
            drop(self.send_heartbeat(-1));
        }
        self.ack_failure.map_or(Ok(()), Err)
    }
}

/// Returns whether the coordinator has forgotten the member.
fn is_unknown(refusal: &BrokerError) -> bool {
    use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
    matches!(
        refusal.known(),
        Some(FencedMemberEpoch | GroupIdNotFound | UnknownMemberId)
    )
}

fn may_pass(error: &Error) -> bool {
    match error {
        Error::Refused { refusal, .. } => {
            refusal.is_retriable() && refusal.known() != Some(ErrorCode::CorruptMessage)
        }
        Error::Broken { .. } | Error::TimedOut { .. } => true,
        _ => error.is_node_unreachable(),
    }
}
