//! Statistics of a rebalance, and their report.

use std::fmt;
use std::time::Duration;

use client::group::RequestBody;
use serde::Serialize;
use types::Monotonic;

use crate::latency::{Latencies, Percentiles};
use crate::usage::{Sample, Usage, Work};

/// The number of requests that groups sent until they were stable, by API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct RequestCounts {
    /// Includes the first requests, which have no member ID.
    pub(crate) joins: u64,
    pub(crate) syncs: u64,
    pub(crate) heartbeats: u64,
}

impl RequestCounts {
    pub(crate) fn count(&mut self, request: &RequestBody) {
        match request {
            RequestBody::JoinGroup(_) => self.joins += 1,
            RequestBody::SyncGroup(_) => self.syncs += 1,
            RequestBody::Heartbeat(_) => self.heartbeats += 1,
            _ => {}
        }
    }

    fn add(&mut self, other: Self) {
        self.joins += other.joins;
        self.syncs += other.syncs;
        self.heartbeats += other.heartbeats;
    }

    fn total(self) -> u64 {
        self.joins + self.syncs + self.heartbeats
    }
}

/// Latencies and request counts of one thread's groups until they were stable.
#[derive(Clone, Debug)]
pub(crate) struct RebalanceStats {
    due: Monotonic,
    last: Monotonic,
    groups: Latencies,
    members: Latencies,
    pub(crate) requests: RequestCounts,
}

impl RebalanceStats {
    /// Starts measuring at `due`, the time at which the groups should start to join.
    pub(crate) fn new(due: Monotonic) -> Self {
        Self {
            due,
            last: due,
            groups: Latencies::new(),
            members: Latencies::new(),
            requests: RequestCounts::default(),
        }
    }

    /// Records that a member has become stable. `is_last` is set if that makes its whole group
    /// stable.
    pub(crate) fn record_stable(&mut self, now: Monotonic, is_last: bool) {
        let latency = now.since(self.due);
        self.members.record(latency);
        if is_last {
            self.groups.record(latency);
        }
        self.last = now;
    }

    /// Adds the statistics of concurrent or later rebalances.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.groups.merge(&other.groups);
        self.members.merge(&other.members);
        self.requests.add(other.requests);
        self.last = self.last.max(other.last);
    }

    /// Summarizes the statistics, with the resource usage between the two samples.
    pub(crate) fn phase(&self, first: &Sample, last: &Sample) -> Phase {
        let work = Work {
            requests: self.requests.total(),
            bytes: 0, // Rebalances carry no records.
            payload_bytes: 0,
        };
        Phase {
            seconds: self.elapsed().as_secs_f64(),
            requests: self.requests,
            latency: self.groups.percentiles(),
            member_latency: self.members.percentiles(),
            usage: Usage::between(first, last, work),
        }
    }

    fn elapsed(&self) -> Duration {
        self.last.since(self.due)
    }
}

/// The report of one or more rebalances.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Phase {
    /// The time from the first group's due time to the last member's assignment.
    pub(crate) seconds: f64,
    #[serde(rename = "asked")]
    requests: RequestCounts,
    /// Per group, from its due time to the assignment of its last member.
    latency: Percentiles,
    /// Per member, from its group's due time to its assignment.
    member_latency: Percentiles,
    /// Resource usage. The cost per request is based on the total of `requests`.
    #[serde(flatten)]
    usage: Usage,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RequestCounts {
            joins,
            syncs,
            heartbeats,
        } = self.requests;
        writeln!(
            f,
            "stable in {:.3} s; {joins} JoinGroup, {syncs} SyncGroup, {heartbeats} Heartbeat",
            self.seconds
        )?;
        writeln!(f, "  groups     {} (since due)", self.latency)?;
        writeln!(f, "  members    {} (since due)", self.member_latency)?;
        write!(f, "{}", self.usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_latency_runs_from_the_due_time_to_the_last_member() {
        let at = |millis| Monotonic::from_start(Duration::from_millis(millis));
        let (mut one, mut other) = (RebalanceStats::new(at(100)), RebalanceStats::new(at(100)));
        one.record_stable(at(110), false);
        one.record_stable(at(150), true);
        other.record_stable(at(120), true);
        other.requests.joins = 2;
        one.merge(&other);
        assert_eq!((one.members.count(), one.groups.count()), (3, 2));
        assert!((one.groups.percentiles().max_us - 50_000.0).abs() <= 50.0);
        assert_eq!(one.elapsed(), Duration::from_millis(50));
        assert_eq!(one.requests.total(), 2);
    }
}
