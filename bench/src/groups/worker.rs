//! One thread's share of the groups, with their connections and the event loop that drives them.

use std::collections::VecDeque;
use std::time::Duration;

use types::Monotonic;
use wire::Call;
use wire::api::ApiKey;
use wire::messages::{heartbeat, join_group, leave_group, sync_group};

use super::group::{Group, NextRequest, Request, Response};
use super::phase::RebalanceStats;
use crate::batches;
use crate::clock;
use crate::connection::{Connection, EncodedRequest};
use crate::error::Error;
use crate::poller::Poller;
use crate::threads;

/// The time to wait for groups to become stable, or empty.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(2);

/// A set of groups that one thread drives.
#[derive(Debug)]
pub(crate) struct Worker {
    /// Its tokens are indexes into `members`.
    pub(crate) poller: Poller,
    pub(crate) groups: Vec<ConnectedGroup>,
    /// The owner of each connection, indexed by poller token.
    members: Vec<MemberKey>,
    /// A reusable buffer for the poller's results.
    ready: Vec<usize>,
    /// Delayed requests. All have the same delay, so the queue is sorted by due time.
    delayed: VecDeque<(Monotonic, MemberKey, Request)>,
}

/// A group and its members' connections.
#[derive(Debug)]
pub(crate) struct ConnectedGroup {
    pub(crate) group: Group,
    /// Indexed by member.
    pub(crate) connections: Vec<MemberConnection>,
}

/// Identifies a member by its group's index and its index in that group.
#[derive(Clone, Copy, Debug)]
struct MemberKey {
    group_index: usize,
    member: usize,
}

impl Worker {
    /// Divides the groups among one worker per core, and opens a connection for every member.
    pub(crate) fn connect_all(
        broker: &str,
        names: &[String],
        size: usize,
    ) -> Result<Vec<Self>, Error> {
        let count = threads::cores().min(names.len());
        let mut workers = Vec::new();
        for first in 0..count {
            let mut worker = Self {
                poller: Poller::new()?,
                groups: Vec::new(),
                members: Vec::new(),
                ready: Vec::new(),
                delayed: VecDeque::new(),
            };
            for name in names.iter().skip(first).step_by(count) {
                worker.groups.push(ConnectedGroup {
                    group: Group::new(name.clone(), size),
                    connections: Vec::new(),
                });
                for connection in batches::connect(broker, size)? {
                    worker.add_member(worker.groups.len() - 1, connection)?;
                }
            }
            workers.push(worker);
        }
        Ok(workers)
    }

    /// Adds the connection for a group's next member.
    pub(crate) fn add_member(
        &mut self,
        group_index: usize,
        connection: Connection,
    ) -> Result<(), Error> {
        let connections = &mut self.group_mut(group_index).connections;
        let member = connections.len();
        let outgoing = connection.outgoing.clone();
        connections.push(MemberConnection::new(connection));
        self.poller.add(&outgoing, self.members.len())?;
        self.members.push(MemberKey {
            group_index,
            member,
        });
        Ok(())
    }

    /// Joins every member and waits until all groups are stable. Latencies are measured from `due`.
    ///
    /// Fails with [`Error::RebalanceTimeout`] after two minutes.
    pub(crate) fn join(&mut self, due: Monotonic) -> Result<RebalanceStats, Error> {
        let mut stats = RebalanceStats::new(due);
        for group_index in 0..self.groups.len() {
            let requests = self.group_mut(group_index).group.join();
            self.send(group_index, requests, &mut stats)?;
        }
        self.wait_until_stable(due, &mut stats)?;
        Ok(stats)
    }

    /// Joins one more member to the first group and waits until the group is stable again. The
    /// member's connection must already have been added.
    ///
    /// Fails with [`Error::RebalanceTimeout`] after two minutes.
    pub(crate) fn join_one_more(&mut self, due: Monotonic) -> Result<RebalanceStats, Error> {
        let mut stats = RebalanceStats::new(due);
        let requests = self.group_mut(0).group.join_one_more();
        self.send(0, requests, &mut stats)?;
        self.wait_until_stable(due, &mut stats)?;
        Ok(stats)
    }

    /// Makes every member leave its group.
    ///
    /// Fails with [`Error::RebalanceTimeout`] after two minutes.
    pub(crate) fn leave(&mut self) -> Result<(), Error> {
        let now = clock::now();
        let mut ignored = RebalanceStats::new(now);
        for group_index in 0..self.groups.len() {
            let requests = self.group_mut(group_index).group.leave();
            self.send(group_index, requests, &mut ignored)?;
        }
        let deadline = now.after(SETTLE_TIMEOUT);
        while let left @ 1.. = self.count(|group| !group.is_empty()) {
            self.poll(deadline, left, &mut ignored, |_, _, _| ())?;
        }
        Ok(())
    }

    fn wait_until_stable(
        &mut self,
        due: Monotonic,
        stats: &mut RebalanceStats,
    ) -> Result<(), Error> {
        let deadline = due.after(SETTLE_TIMEOUT);
        let mut left = self.groups.len();
        while left > 0 {
            self.poll(deadline, left, stats, |group, member, stats| {
                if group.is_member_stable(member) {
                    let is_last = group.is_stable();
                    stats.record_stable(clock::now(), is_last);
                    left -= usize::from(is_last);
                }
            })?;
        }
        Ok(())
    }

    /// Waits for responses, handles them, and sends the follow-up requests.
    fn poll(
        &mut self,
        deadline: Monotonic,
        left: usize,
        stats: &mut RebalanceStats,
        mut on_response: impl FnMut(&Group, usize, &mut RebalanceStats),
    ) -> Result<(), Error> {
        let mut ready = std::mem::take(&mut self.ready);
        let until = self.delayed.front().map_or(deadline, |(due, ..)| *due);
        self.poller.wait(until.min(deadline), &mut ready)?;
        let now = clock::now();
        if now >= deadline {
            return Err(Error::RebalanceTimeout {
                groups: left,
                seconds: SETTLE_TIMEOUT.as_secs(),
            });
        }
        for token in ready.drain(..) {
            let key = self.members.get(token);
            let MemberKey {
                group_index,
                member,
            } = *key.expect("tokens are member indexes");
            let ConnectedGroup { group, connections } = self.group_mut(group_index);
            let connection = connections
                .get_mut(member)
                .expect("every member has a connection");
            let requests = group.handle_response(member, connection.receive()?)?;
            on_response(group, member, stats);
            self.send(group_index, requests, stats)?;
        }
        self.ready = ready;
        while let Some((_, key, request)) = self.delayed.pop_front_if(|(due, ..)| *due <= now) {
            self.send_now(key, &request, stats)?;
        }
        Ok(())
    }

    fn send(
        &mut self,
        group_index: usize,
        requests: Vec<NextRequest>,
        stats: &mut RebalanceStats,
    ) -> Result<(), Error> {
        for next in requests {
            let member = next.member;
            let key = MemberKey {
                group_index,
                member,
            };
            if next.pause.is_zero() {
                self.send_now(key, &next.request, stats)?;
            } else {
                let due = clock::now().after(next.pause);
                self.delayed.push_back((due, key, next.request));
            }
        }
        Ok(())
    }

    fn send_now(
        &mut self,
        key: MemberKey,
        request: &Request,
        stats: &mut RebalanceStats,
    ) -> Result<(), Error> {
        stats.requests.count(request);
        let connections = &mut self.group_mut(key.group_index).connections;
        let connection = connections.get_mut(key.member);
        connection
            .expect("every member has a connection")
            .send(request)
    }

    fn group_mut(&mut self, index: usize) -> &mut ConnectedGroup {
        self.groups
            .get_mut(index)
            .expect("the group index is valid")
    }

    fn count(&self, is_counted: impl Fn(&Group) -> bool) -> usize {
        let groups = self.groups.iter().map(|it| &it.group);
        groups.filter(|group| is_counted(group)).count()
    }
}

/// Makes the members of all groups leave, with one thread per worker.
pub(crate) fn leave_all(workers: Vec<Worker>) -> Result<(), Error> {
    threads::run(workers, |mut worker| worker.leave(), || Ok(()))?;
    Ok(())
}

/// A member's connection, which has at most one request in flight.
#[derive(Debug)]
pub(crate) struct MemberConnection {
    pub(crate) connection: Connection,
    /// The API of the request in flight.
    in_flight: Option<ApiKey>,
    correlation_id: i32,
}

impl MemberConnection {
    /// Wraps a connection that has no request in flight.
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            connection,
            in_flight: None,
            correlation_id: 0,
        }
    }

    /// Sends a request. The previous response must have been received.
    pub(crate) fn send(&mut self, request: &Request) -> Result<(), Error> {
        match request {
            Request::Join(request) => self.send_call(request),
            Request::Sync(request) => self.send_call(request),
            Request::Heartbeat(request) => self.send_call(request),
            Request::Leave(request) => self.send_call(request),
        }
    }

    /// Reads the response, blocking until it is complete.
    ///
    /// Fails with [`Error::Disconnected`] if no request is in flight, because the socket can then
    /// only be readable at EOF.
    pub(crate) fn receive(&mut self) -> Result<Response, Error> {
        match self.in_flight.take() {
            Some(ApiKey::JoinGroup) => self.decode::<join_group::Request>().map(Response::Join),
            Some(ApiKey::SyncGroup) => self.decode::<sync_group::Request>().map(Response::Sync),
            Some(ApiKey::LeaveGroup) => self.decode::<leave_group::Request>().map(Response::Leave),
            Some(_) => self.decode::<heartbeat::Request>().map(Response::Heartbeat),
            None => Err(Error::Disconnected),
        }
    }

    fn send_call<C: Call>(&mut self, request: &C) -> Result<(), Error> {
        self.in_flight = Some(C::KEY);
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let version = self.connection.version(C::KEY)?;
        let mut outgoing = EncodedRequest::of(request, version)?;
        outgoing.send(&mut self.connection.outgoing, self.correlation_id)
    }

    fn decode<C: Call>(&mut self) -> Result<C::Response, Error> {
        let version = self.connection.version(C::KEY)?;
        let incoming = &mut self.connection.incoming;
        incoming.receive::<C, _>(version, self.correlation_id, Ok)
    }
}
