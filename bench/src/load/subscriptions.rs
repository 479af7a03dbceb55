//! Makes each subscription a consumer group, whose members join, send heartbeats and commit the
//! offsets that the `tail` threads have reached.
//!
//! One thread runs all members in rounds. In a round, it sends one request for each member and then
//! reads the responses. Every member belongs to this process, so the assignment never changes and
//! consumers need not pause for a rebalance.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use types::ErrorCode;
use wire::Call;
use wire::api::ApiKey;
use wire::consumer_protocol::{self, PROTOCOL_TYPE, TopicPartitions};
use wire::messages::{
    delete_groups, find_coordinator, heartbeat, join_group, leave_group, offset_commit, sync_group,
};

use super::cluster::{self, Cluster};
use crate::batches;
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::interrupt;
use crate::topic::Topic;
use crate::workload::Workload;

/// The defaults of Kafka's consumer.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
const SESSION_TIMEOUT_MS: i32 = 45_000;

/// Members rejoin within one heartbeat interval, so a short rebalance timeout is enough.
const REBALANCE_TIMEOUT_MS: i32 = 15_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// The time limit for the groups to become stable before a run, and the pause between attempts.
const READY_TIMEOUT: Duration = Duration::from_mins(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

const ASSIGNOR: &str = "roundrobin";

/// The offsets that one consumer has reached. Consumers are numbered by topic, then by
/// subscription, and then within their subscription.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) consumer: usize,
    pub(crate) offsets: Vec<(i32, i64)>,
}

#[derive(Debug)]
struct Member<'a> {
    group: String,
    topic: &'a Topic,
    connection: Option<Connection>,
    id: String,
    generation: i32,
    is_stable: bool,
    /// The members that the coordinator listed for the group's leader.
    listed: Vec<String>,
    uncommitted: BTreeMap<i32, i64>,
}

/// The members of all groups of a run. Dropping this leaves and deletes the groups.
#[derive(Debug)]
pub(crate) struct Groups<'a> {
    cluster: &'a Cluster,
    /// The members of one group are adjacent.
    members: Vec<Member<'a>>,
    group_size: usize,
    commit_interval: Duration,
    /// The last retriable error.
    failure: Option<Error>,
}

impl<'a> Groups<'a> {
    /// Creates the workload's groups and waits until all of them are stable.
    pub(crate) fn join(
        cluster: &'a Cluster,
        topics: &'a [Topic],
        workload: &Workload,
    ) -> Result<Self, Error> {
        let (run, group_size) = (clock::wall().0, usize::from(workload.consumers.get()));
        let mut members = Vec::new();
        for topic in topics {
            for subscription in 0..workload.subscriptions {
                members.extend((0..group_size).map(|_| Member {
                    group: format!("{}-sub-{subscription}-{run}", topic.name),
                    topic,
                    connection: None,
                    id: String::new(),
                    generation: -1,
                    is_stable: false,
                    listed: Vec::new(),
                    uncommitted: BTreeMap::new(),
                }));
            }
        }
        let commit_interval = Duration::from_millis(workload.consumer.commit_interval_ms.into());
        let mut groups = Self {
            cluster,
            members,
            group_size,
            commit_interval,
            failure: None,
        };
        let deadline = clock::now().after(READY_TIMEOUT);
        while !groups.repair()? {
            interrupt::check()?;
            if clock::now() >= deadline {
                let (count, seconds) = (groups.members.len() / group_size, READY_TIMEOUT.as_secs());
                return Err(groups.failure.take().unwrap_or(Error::RebalanceTimeout {
                    groups: count,
                    seconds,
                }));
            }
            clock::sleep(RETRY_INTERVAL);
        }
        Ok(groups)
    }

    /// Commits offsets and keeps the groups alive until all consumers have finished.
    pub(crate) fn run(&mut self, progress: &Receiver<Progress>) -> Result<(), Error> {
        let (mut heartbeat_at, mut commit_at) = (clock::now(), clock::now());
        loop {
            let first = match progress.recv_timeout(RETRY_INTERVAL) {
                Err(RecvTimeoutError::Disconnected) => return self.commit(),
                received => received.ok(),
            };
            for it in first.into_iter().chain(progress.try_iter()) {
                self.members[it.consumer].uncommitted.extend(it.offsets);
            }
            let now = clock::now();
            if now >= heartbeat_at {
                heartbeat_at = now.after(HEARTBEAT_INTERVAL);
                self.heartbeat()?;
                self.repair()?;
            }
            if now >= commit_at {
                commit_at = now.after(self.commit_interval);
                self.commit()?;
            }
        }
    }

    /// Reconnects and rejoins where necessary, and returns whether all members are then stable.
    fn repair(&mut self) -> Result<bool, Error> {
        for group in self.members.chunks_mut(self.group_size) {
            if let Err(error) = connect(self.cluster, group) {
                self.failure = Some(retriable(error)?);
            }
            if group.iter().any(|it| !it.is_stable) {
                for member in group {
                    member.is_stable = false;
                    member.generation = -1;
                }
            }
        }
        let on_join = |member: &mut Member<'_>, response: join_group::Response| {
            if matches!(
                ErrorCode::from_wire(response.error_code),
                Some(ErrorCode::MemberIdRequired)
            ) {
                member.id = response.member_id;
                return 0;
            }
            if response.error_code == 0 {
                (member.id, member.generation) = (response.member_id, response.generation_id);
                member.listed = response
                    .members
                    .into_iter()
                    .map(|it| it.member_id)
                    .collect();
            }
            response.error_code
        };
        // A coordinator waits for every member that has an ID, so all get one before any joins.
        self.round(|_, it| it.id.is_empty().then(|| it.join_request()), on_join)?;
        self.round(
            |_, it| (it.generation < 0).then(|| it.join_request()),
            on_join,
        )?;
        let ids: Vec<_> = self.members.iter().map(|it| it.id.clone()).collect();
        let size = self.group_size;
        let sync = |index: usize, it: &mut Member<'_>| {
            let ids = &ids[index - index % size..][..size];
            (!it.is_stable && it.generation >= 0).then(|| it.sync_request(ids))
        };
        self.round(sync, |member, response| {
            member.is_stable = response.error_code == 0;
            response.error_code
        })?;
        let is_whole = |group: &[Member<'_>]| {
            group
                .iter()
                .all(|it| it.is_stable && it.generation == group[0].generation)
        };
        let mut are_all_whole = true;
        for group in self.members.chunks_mut(size) {
            if !is_whole(group) {
                (group[0].is_stable, are_all_whole) = (false, false);
            }
        }
        Ok(are_all_whole)
    }

    fn heartbeat(&mut self) -> Result<(), Error> {
        let request = |_, it: &mut Member<'_>| {
            it.is_stable.then(|| heartbeat::Request {
                group_id: it.group.clone(),
                generation_id: it.generation,
                member_id: it.id.clone(),
                group_instance_id: None,
            })
        };
        self.round(request, |_, response| response.error_code)
    }

    fn commit(&mut self) -> Result<(), Error> {
        let request = |_, it: &mut Member<'_>| {
            (it.is_stable && !it.uncommitted.is_empty()).then(|| it.commit_request())
        };
        self.round(request, |_, response| {
            let partitions = response.topics.iter().flat_map(|it| &it.partitions);
            partitions
                .map(|it| it.error_code)
                .find(|&code| code != 0)
                .unwrap_or(0)
        })
    }

    /// Sends each connected member's request, if it has one, and then handles the responses.
    /// `handle` returns the response's error code.
    fn round<C: Call>(
        &mut self,
        request: impl Fn(usize, &mut Member<'_>) -> Option<C>,
        handle: impl Fn(&mut Member<'_>, C::Response) -> i16,
    ) -> Result<(), Error> {
        let mut sent = Vec::new();
        for (index, member) in self.members.iter_mut().enumerate() {
            if member.connection.is_some()
                && let Some(request) = request(index, member)
                && let Some(connection) = &mut member.connection
            {
                sent.push((index, connection.send(&request)));
            }
        }
        for (index, sending) in sent {
            let member = &mut self.members[index];
            let connection = member
                .connection
                .as_mut()
                .expect("the member sent a request");
            let response = sending.and_then(|()| connection.receive::<C>());
            let code = response.map(|response| handle(member, response));
            match code
                .as_ref()
                .ok()
                .and_then(|&code| ErrorCode::from_wire(code))
            {
                Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration) => {
                    member.is_stable = false;
                }
                Some(ErrorCode::UnknownMemberId) => {
                    (member.id, member.is_stable) = (String::new(), false);
                }
                _ => {
                    if let Err(error) = code.and_then(|code| Error::check(C::KEY, code)) {
                        member.connection = None;
                        self.failure = Some(retriable(error)?);
                    }
                }
            }
        }
        Ok(())
    }
}

impl Drop for Groups<'_> {
    fn drop(&mut self) {
        let leave = |_, it: &mut Member<'_>| {
            Some(leave_group::Request {
                group_id: it.group.clone(),
                members: vec![leave_group::Member {
                    member_id: it.id.clone(),
                    ..Default::default()
                }],
                ..Default::default()
            })
        };
        let size = self.group_size;
        let delete = |index: usize, it: &mut Member<'_>| {
            index.is_multiple_of(size).then(|| delete_groups::Request {
                groups_names: vec![it.group.clone()],
            })
        };
        // A group that is left behind expires by itself.
        drop(self.round(leave, |_, _| 0));
        drop(self.round(delete, |_, _| 0));
    }
}

impl Member<'_> {
    fn join_request(&self) -> join_group::Request {
        let subscription = consumer_protocol::Subscription {
            topics: vec![self.topic.name.clone()],
            ..Default::default()
        };
        join_group::Request {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: self.id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: vec![join_group::Protocol {
                name: ASSIGNOR.to_owned(),
                metadata: subscription
                    .encode(0)
                    .expect("a topic name fits every version"),
            }],
            ..Default::default()
        }
    }

    /// Builds a SyncGroup request. The leader assigns the partitions that the `tail` threads read.
    fn sync_request(&self, ids: &[String]) -> sync_group::Request {
        let listed = ids
            .iter()
            .enumerate()
            .filter(|(_, id)| self.listed.contains(id));
        let assignments = listed.map(|(index, id)| {
            let assignment = consumer_protocol::Assignment {
                assigned_partitions: vec![TopicPartitions {
                    topic: self.topic.name.clone(),
                    partitions: partitions_of(self.topic, ids.len(), index),
                }],
                user_data: None,
            };
            sync_group::Assignment {
                member_id: id.clone(),
                assignment: assignment
                    .encode(0)
                    .expect("a topic name fits every version"),
            }
        });
        sync_group::Request {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: None,
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: Some(ASSIGNOR.to_owned()),
            assignments: assignments.collect(),
        }
    }

    fn commit_request(&mut self) -> offset_commit::Request {
        let partition = |(partition_index, committed_offset)| offset_commit::Partition {
            partition_index,
            committed_offset,
            ..Default::default()
        };
        offset_commit::Request {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![offset_commit::Topic {
                name: self.topic.name.clone(),
                topic_id: self.topic.id,
                partitions: std::mem::take(&mut self.uncommitted)
                    .into_iter()
                    .map(partition)
                    .collect(),
            }],
            ..Default::default()
        }
    }
}

/// Returns the partitions of one of a subscription's consumers. Consumers beyond the partition
/// count stay idle.
pub(crate) fn partitions_of(topic: &Topic, consumers: usize, index: usize) -> Vec<i32> {
    if index >= usize::try_from(topic.partitions).unwrap_or_default() {
        return Vec::new();
    }
    batches::assigned_partitions(topic.partitions, consumers, index)
}

/// Connects the members of a group that have no connection to its coordinator.
fn connect(cluster: &Cluster, group: &mut [Member<'_>]) -> Result<(), Error> {
    if group.iter().all(|it| it.connection.is_some()) {
        return Ok(());
    }
    let mut connection = cluster.try_connect().ok_or(Error::Disconnected)?;
    let mut request = find_coordinator::Request::default();
    if connection.version(ApiKey::FindCoordinator)? >= 4 {
        request.coordinator_keys = vec![group[0].group.clone()];
    } else {
        request.key.clone_from(&group[0].group);
    }
    let response = connection.call(&request)?;
    let (code, host, port) = match response.coordinators.into_iter().next() {
        Some(it) => (it.error_code, it.host, it.port),
        None => (response.error_code, response.host, response.port),
    };
    Error::check(ApiKey::FindCoordinator, code)?;
    let address = cluster::address(&host, port);
    for member in group.iter_mut().filter(|it| it.connection.is_none()) {
        member.connection = Some(Connection::open_with_timeout(&address, RESPONSE_TIMEOUT)?);
    }
    Ok(())
}

fn retriable(error: Error) -> Result<Error, Error> {
    if cluster::is_retriable(&error) {
        Ok(error)
    } else {
        Err(error)
    }
}
