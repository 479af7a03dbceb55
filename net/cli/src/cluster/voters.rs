//! The checks of `riverrun cluster health` that concern the controller quorum.

use std::time::Duration;

use client::admin::{Quorum, QuorumMember};
use client::blocking::{Admin, Cluster};
use types::NodeId;

use super::problem::Problem;
use crate::failure::Failure;

/// The time that members have to confirm the controller's log. Kafka's fetch twice per second.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The lag of a riverrun voter that has responded to the latest heartbeat. It is far below the pause
/// between two descriptions.
const LAG_CURRENT_MS: i64 = 25;

/// The state of the quorum.
#[derive(Debug, Default)]
pub(super) struct QuorumHealth {
    pub(super) problems: Vec<Problem>,
    pub(super) members: usize,
}

impl QuorumHealth {
    /// Checks that there is a controller, and that every voter follows it. The `reported` nodes are
    /// already known to be down.
    pub(super) fn of(cluster: &mut Cluster, reported: &[NodeId]) -> Result<Self, Failure> {
        let first = match Admin::new(cluster).quorum() {
            Err(client::Error::UnsupportedApi { .. }) => return Ok(Self::of_metadata(cluster)),
            quorum => quorum?,
        };
        let members = first.voters.len() + first.observers.len();
        let deadline = cluster.now().after(CONFIRMATION_TIMEOUT);
        let mut problems = quorum_problems(None, &first, reported);
        let mut previous = first;
        // A voter that has only just stopped still looks current, so wait for a newer confirmation.
        while matches!(problems.first(), Some(Problem::VoterBehind { .. }))
            && cluster.now() < deadline
        {
            cluster.pause();
            let latest = Admin::new(cluster).quorum()?;
            let mut remaining = quorum_problems(Some(&previous), &latest, reported);
            remaining
                .retain(|it| problems.contains(it) || matches!(it, Problem::NoController { .. }));
            (problems, previous) = (remaining, latest);
        }
        Ok(Self { problems, members })
    }

    /// Checks only that the metadata names a controller.
    pub(super) fn of_metadata(cluster: &Cluster) -> Self {
        let voters = Vec::new();
        let is_missing = cluster.metadata().controller.is_none();
        Self {
            problems: Vec::from_iter(is_missing.then_some(Problem::NoController { voters })),
            members: 0,
        }
    }
}

/// Reports the voters that have not confirmed the controller's whole log since the `previous`
/// description.
fn quorum_problems(
    previous: Option<&Quorum>,
    latest: &Quorum,
    reported: &[NodeId],
) -> Vec<Problem> {
    let leader = latest.leader.and_then(|node| voter(latest, node));
    let voters = latest.voters.iter().map(|it| it.node);
    // Only the controller knows its own progress. Any other node merely remembers a leader.
    if leader.is_none_or(|it| it.log_end.is_none()) {
        let voters = voters.collect();
        return vec![Problem::NoController { voters }];
    }
    // The timestamps of a busy controller drift, but only a confirmation makes a lag shrink.
    let has_confirmed = |node| {
        previous
            .zip(lag_ms(latest, node))
            .is_some_and(|(previous, lag)| {
                lag <= LAG_CURRENT_MS || lag_ms(previous, node).is_none_or(|before| lag < before)
            })
    };
    voters
        .filter(|&node| Some(node) != latest.leader && !reported.contains(&node))
        .filter(|&node| !has_confirmed(node))
        .map(|node| Problem::VoterBehind { node })
        .collect()
}

fn voter(quorum: &Quorum, node: NodeId) -> Option<&QuorumMember> {
    quorum.voters.iter().find(|it| it.node == node)
}

/// Returns the time since a voter last had the controller's whole log.
fn lag_ms(quorum: &Quorum, node: NodeId) -> Option<i64> {
    let now = voter(quorum, quorum.leader?)?.caught_up?;
    Some(now.0.saturating_sub(voter(quorum, node)?.caught_up?.0))
}

#[cfg(test)]
mod tests {
    use types::TimestampMs;

    use super::*;

    /// Describes a quorum that node 1 leads, from the time at which each voter was caught up.
    fn quorum(caught_up: [Option<i64>; 3]) -> Quorum {
        let member = |(node, time): (i32, Option<i64>)| QuorumMember {
            node: NodeId(node),
            directory: [0; 16],
            log_end: time.map(|_| 7),
            caught_up: time.map(TimestampMs),
        };
        Quorum {
            leader: Some(NodeId(1)),
            voters: (1..).zip(caught_up).map(member).collect(),
            ..Quorum::default()
        }
    }

    #[test]
    fn a_voter_must_confirm_the_log_during_the_check() {
        let first = quorum([Some(100), Some(90), Some(95)]);
        let behind = [Problem::VoterBehind { node: NodeId(3) }];
        for third in [Some(95), Some(150), None] {
            let latest = quorum([Some(200), Some(195), third]);
            assert_eq!(quorum_problems(Some(&first), &latest, &[]), behind);
            assert_eq!(quorum_problems(Some(&first), &latest, &[NodeId(3)]), []);
        }
    }

    #[test]
    fn a_remembered_leader_is_no_controller() {
        let remembered = quorum([None; 3]);
        let voters = [1, 2, 3].map(NodeId).to_vec();
        assert_eq!(
            quorum_problems(None, &remembered, &[]),
            [Problem::NoController { voters }]
        );
    }
}
