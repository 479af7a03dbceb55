//! One thread's share of the groups, with their connections and the event loop that drives them.

use std::collections::VecDeque;
use std::time::Duration;

use client::group::Member;
use types::Monotonic;

use super::group::{Group, NextRequest};
use super::phase::RebalanceStats;
use crate::clock;
use crate::connection::Connection;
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
    /// For each connection, the index of its group and its index in that group.
    members: Vec<(usize, usize)>,
    /// Delayed requests with their groups. All have the same delay, so they are sorted by due time.
    delayed: VecDeque<(Monotonic, usize, NextRequest)>,
}

/// A group and its members' connections.
#[derive(Debug)]
pub(crate) struct ConnectedGroup {
    pub(crate) group: Group,
    /// Indexed by member. Each has at most one request in flight.
    pub(crate) connections: Vec<Connection>,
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
                delayed: VecDeque::new(),
            };
            for name in names.iter().skip(first).step_by(count) {
                worker.groups.push(ConnectedGroup {
                    group: Group::new(name.clone()),
                    connections: Vec::new(),
                });
                (0..size).try_for_each(|_| worker.connect_member(broker))?;
            }
            workers.push(worker);
        }
        Ok(workers)
    }

    /// Opens the connection for another member of the last group.
    pub(crate) fn connect_member(&mut self, broker: &str) -> Result<(), Error> {
        let (connection, group) = (Connection::open(broker)?, self.groups.len() - 1);
        self.poller.add(connection.tcp(), self.members.len())?;
        let connections = &mut self.groups[group].connections;
        self.members.push((group, connections.len()));
        connections.push(connection);
        Ok(())
    }

    /// Joins every newly connected member and waits until all groups are stable. Each group must
    /// have such a member. Latencies are measured from `due`.
    ///
    /// Fails with [`Error::RebalanceTimeout`] after two minutes.
    pub(crate) fn join(&mut self, due: Monotonic) -> Result<RebalanceStats, Error> {
        let start = |it: &mut ConnectedGroup| it.group.grow(it.connections.len());
        self.settle(due, start, |group, member, stats| {
            let is_stable = group.is_member_stable(member);
            let is_last = is_stable && group.is_stable();
            if is_stable {
                stats.record_stable(clock::now(), is_last);
            }
            is_last
        })
    }

    /// Makes every member leave its group.
    ///
    /// Fails with [`Error::RebalanceTimeout`] after two minutes.
    pub(crate) fn leave(&mut self) -> Result<(), Error> {
        let is_empty = |group: &Group, _, _: &mut _| group.members().all(Member::has_left);
        self.settle(clock::now(), |it| it.group.leave(), is_empty)
            .map(drop)
    }

    /// Sends each group's requests from `start`, and all that follow, until `is_settled` has
    /// returned `true` for each group. It is called after every response to a member.
    fn settle(
        &mut self,
        due: Monotonic,
        start: impl Fn(&mut ConnectedGroup) -> Vec<NextRequest>,
        is_settled: impl Fn(&Group, usize, &mut RebalanceStats) -> bool,
    ) -> Result<RebalanceStats, Error> {
        let (mut stats, deadline) = (RebalanceStats::new(due), due.after(SETTLE_TIMEOUT));
        for index in 0..self.groups.len() {
            let requests = start(&mut self.groups[index]);
            self.send(index, requests, &mut stats)?;
        }
        let (mut left, mut ready) = (self.groups.len(), Vec::new());
        while left > 0 {
            let until = self.delayed.front().map_or(deadline, |(due, ..)| *due);
            self.poller.wait(until.min(deadline), &mut ready)?;
            let now = clock::now();
            if now >= deadline {
                return Err(Error::RebalanceTimeout {
                    groups: left,
                    seconds: SETTLE_TIMEOUT.as_secs(),
                });
            }
            for &token in &ready {
                let (index, member) = self.members[token];
                let ConnectedGroup { group, connections } = &mut self.groups[index];
                let requests =
                    connections[member].receive(|it| group.handle_response(member, it))?;
                left -= usize::from(is_settled(group, member, &mut stats));
                self.send(index, requests, &mut stats)?;
            }
            while let Some((_, index, next)) = self.delayed.pop_front_if(|(due, ..)| *due <= now) {
                let pause = Duration::ZERO;
                self.send(index, [NextRequest { pause, ..next }], &mut stats)?;
            }
        }
        Ok(stats)
    }

    fn send(
        &mut self,
        group: usize,
        requests: impl IntoIterator<Item = NextRequest>,
        stats: &mut RebalanceStats,
    ) -> Result<(), Error> {
        for next in requests {
            if next.pause.is_zero() {
                stats.requests.count(&next.request);
                let connection = &mut self.groups[group].connections[next.member];
                let request = next.request.encode(&mut connection.protocol)?;
                connection.write(&request)?;
            } else {
                self.delayed
                    .push_back((clock::now().after(next.pause), group, next));
            }
        }
        Ok(())
    }
}
