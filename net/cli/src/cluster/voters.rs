//! The checks of `riverrun cluster health` that concern the controller quorum.

use std::time::Duration;

use client::admin::{Quorum, QuorumMember};
use client::blocking::{Admin, Cluster};
use types::NodeId;

use super::problem::Problem;
use crate::failure::Failure;

/// The time that members have to confirm the controller's log. Kafka's fetch twice per second.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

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
            Err(client::Error::UnsupportedApi { .. }) => {
                let voters = Vec::new();
                let is_missing = cluster.metadata().controller.is_none();
                let problems =
                    Vec::from_iter(is_missing.then_some(Problem::NoController { voters }));
                return Ok(Self {
                    problems,
                    members: 0,
                });
            }
            quorum => quorum?,
        };
        let members = first.voters.len() + first.observers.len();
        let deadline = cluster.now().after(CONFIRMATION_TIMEOUT);
        let mut problems = quorum_problems(&first, &first, reported);
        // A voter that has only just stopped still looks current, so wait for a newer confirmation.
        while matches!(problems.first(), Some(Problem::VoterBehind { .. }))
            && cluster.now() < deadline
        {
            cluster.pause();
            let remaining = quorum_problems(&first, &Admin::new(cluster).quorum()?, reported);
            problems = remaining
                .into_iter()
                .filter(|it| problems.contains(it) || matches!(it, Problem::NoController { .. }))
                .collect();
        }
        Ok(Self { problems, members })
    }
}

/// Reports the voters that have not had the controller's whole log since the `first` description.
fn quorum_problems(first: &Quorum, latest: &Quorum, reported: &[NodeId]) -> Vec<Problem> {
    let leader = latest
        .voters
        .iter()
        .find(|it| Some(it.node) == latest.leader);
    // Only the controller knows its own progress. Any other node merely remembers a leader.
    if leader.is_none_or(|it| it.log_end.is_none()) {
        let voters = latest.voters.iter().map(|it| it.node).collect();
        return vec![Problem::NoController { voters }];
    }
    let is_behind = |voter: &&QuorumMember| {
        let leader_before = first.voters.iter().find(|it| Some(it.node) == first.leader);
        let began = leader_before.and_then(|it| it.caught_up);
        Some(voter.node) != latest.leader && voter.caught_up <= began
    };
    let behind = latest.voters.iter().filter(is_behind).map(|it| it.node);
    let behind = behind.filter(|node| !reported.contains(node));
    behind.map(|node| Problem::VoterBehind { node }).collect()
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
        for third in [Some(95), None] {
            let latest = quorum([Some(200), Some(190), third]);
            assert_eq!(quorum_problems(&first, &latest, &[]), behind);
            assert_eq!(quorum_problems(&first, &latest, &[NodeId(3)]), []);
        }
    }

    #[test]
    fn a_remembered_leader_is_no_controller() {
        let remembered = quorum([None; 3]);
        let voters = [1, 2, 3].map(NodeId).to_vec();
        assert_eq!(
            quorum_problems(&remembered, &remembered, &[]),
            [Problem::NoController { voters }]
        );
    }
}
