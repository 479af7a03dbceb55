//! The parameters of one run, drawn from its seed.

use std::time::Duration;

use types::NodeId;

use crate::harness::fault::Fault;
use crate::harness::selection::{Exclusion, Faults};
use crate::rng::Rng;

/// The `retention.ms` of topics with time-based retention.
pub(super) const RETENTION_MS: i64 = 1_200;

/// The way in which a topic's old records are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleanup {
    /// Only by DeleteRecords.
    Manual,
    Retention,
    Compaction,
}

#[derive(Clone, Debug)]
pub(super) struct TopicPlan {
    pub(super) name: String,
    pub(super) cleanup: Cleanup,
    pub(super) partitions: i32,
    pub(super) replication_factor: i16,
    /// The longest pause between two batches of one partition.
    pub(super) pause_max_ms: u64,
}

/// One or more admin requests that an operator sends concurrently with the load and the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Reassign,
    /// Removes a replica and immediately adds it back.
    AwayAndBack,
    Drain,
    ElectLeaders,
    AddPartitions,
    Recreate,
    DeleteRecords,
    MinIsr,
    Throttle,
    /// Sends a request with `validate_only` or an explicit replica assignment.
    Options,
    /// Sends read-only requests to nodes in any state.
    Query,
}

/// A fault, or maintenance that needs access to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Fault(Fault),
    /// A kill or a power failure.
    Crash,
    Burst,
    ChangeVote,
    AddNode,
    RemoveNode,
    ChangeTimeouts,
    ChangeAddress,
    StartAlone,
    RecoverQuorum,
    RestoreDisk,
    RestoreMetadata,
}

const ACTIONS: &[Action] = &[
    Action::Reassign,
    Action::AwayAndBack,
    Action::Drain,
    Action::ElectLeaders,
    Action::AddPartitions,
    Action::Recreate,
    Action::DeleteRecords,
    Action::MinIsr,
    Action::Throttle,
    Action::Options,
    Action::Query,
];

/// Each run enables a subset of these, in addition to the faults in the lists of steps below.
pub(crate) const FAULTS: Faults<Plan> = Faults {
    weights: &[(Fault::FlippedBits, 15), (Fault::BadSectors, 15)],
    exclusions: &[
        Exclusion {
            faults: Fault::is_damage,
            when: Some(|plan| plan.copies_min == 1),
            reason: "Not in runs in which a record may be synced to only one disk, because it would \
                     be lost.",
        },
        Exclusion {
            faults: |it| it == Fault::ClockJump,
            when: Some(|plan| (plan.topics.iter()).any(|it| it.cleanup == Cleanup::Retention)),
            reason: "Not in runs with retention by time, which would rightly delete records before \
                     they expire by the clients' clock.",
        },
        Exclusion {
            faults: |it| it == Fault::WrongClock,
            when: Some(|plan| (plan.topics.iter()).any(|it| it.cleanup == Cleanup::Retention)),
            reason: "Not in runs with retention by time, which rightly pauses if the operator leaves \
                     too few voters to outvote the clock.",
        },
    ],
};

/// Each step with the percentage of runs that enable it.
const STEPS: &[(Step, u64)] = &[
    (Step::Crash, 60),
    (Step::Fault(Fault::Stop), 30),
    (Step::Fault(Fault::Pause), 45),
    (Step::Fault(Fault::Partition), 45),
    (Step::Fault(Fault::SlowDisk), 15),
    (Step::Fault(Fault::Blackout), 15),
    (Step::Burst, 60),
    (Step::ChangeVote, 25),
    (Step::AddNode, 15),
    (Step::RemoveNode, 20),
    (Step::ChangeTimeouts, 12),
    (Step::ChangeAddress, 15),
    (Step::StartAlone, 8),
    (Step::RecoverQuorum, 15),
];

/// Steps that destroy data on one disk. They are enabled only in runs that keep two copies of every
/// record.
const DESTRUCTIVE_STEPS: &[(Step, u64)] = &[
    (Step::Fault(Fault::ReplacedDisk), 30),
    (Step::RestoreDisk, 60),
    (Step::RestoreMetadata, 25),
    (Step::Fault(Fault::DamagedSegment), 35),
    (Step::Fault(Fault::DeletedFiles), 25),
];

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The initial number of nodes. There is one spare host, unless there are already seven.
    pub(super) nodes: i32,
    pub(super) voters: i32,
    /// Whether the initial voters are dedicated controllers.
    pub(super) has_dedicated: bool,
    /// The latency of some links, in each direction.
    pub(super) latency: Duration,
    /// The lowest replication factor and `min.insync.replicas` that operators request.
    pub(super) copies_min: usize,
    /// `min.insync.replicas` in the nodes' configuration files.
    pub(super) min_isr: usize,
    pub(super) has_group: bool,
    /// Whether the nodes have an authorizer, and ACLs and users change.
    pub(super) has_acls: bool,
    pub(super) topics: Vec<TopicPlan>,
    pub(super) actions: Vec<Action>,
    pub(super) steps: Vec<Step>,
    /// The number of steps after which the run tries to fork the metadata.
    pub(super) fork_after: Option<u64>,
}

impl Plan {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let nodes = rng.pick(&[3, 3, 3, 3, 3, 4, 4, 4, 5, 5, 6, 7]);
        let mut layout = rng.clone().fork();
        let copies_min = rng.pick(&[1, 2]);
        let destructive = if copies_min == 2 {
            DESTRUCTIVE_STEPS
        } else {
            &[]
        };
        let steps = STEPS.iter().chain(destructive);
        let steps = steps.filter(|(_, percent)| rng.percent(*percent));
        let mut steps: Vec<Step> = steps.map(|(step, _)| *step).collect();
        if steps.is_empty() {
            steps.push(Step::Crash);
        }
        let is_distant = rng.percent(25);
        let topics = (0..rng.between(2, 3)).map(|number| TopicPlan {
            name: format!("topic-{number}"),
            cleanup: rng.pick(&[Cleanup::Manual, Cleanup::Retention, Cleanup::Compaction]),
            partitions: rng.pick(&[1, 1, 2, 3]),
            replication_factor: match rng.pick(&[1, 2, 3, 3, 3, 4]) {
                1 if copies_min == 2 => 2,
                4 if nodes == 3 => 3,
                factor => factor,
            },
            // With short pauses between batches, a distant follower never quite catches up.
            pause_max_ms: if is_distant && number == 0 { 20 } else { 150 },
        });
        let mut plan = Self {
            has_dedicated: layout.percent(25),
            topics: topics.collect(),
            nodes,
            voters: if nodes >= 5 && rng.percent(50) { 5 } else { 3 },
            latency: Duration::from_millis(if is_distant { rng.between(5, 100) } else { 0 }),
            copies_min,
            min_isr: if copies_min == 1 {
                rng.pick(&[1, 2])
            } else {
                2
            },
            has_group: rng.percent(20),
            actions: (ACTIONS.iter().copied().filter(|_| rng.percent(40))).collect(),
            has_acls: rng.clone().percent(30),
            steps,
            fork_after: None,
        };
        if layout.percent(if plan.has_dedicated { 50 } else { 15 }) {
            plan.voters = 1;
        }
        if plan.has_dedicated {
            plan.voters = plan.voters.min(3);
            plan.nodes = plan.voters + nodes.min(4);
        }
        if copies_min == 2 && layout.percent(40) {
            plan.fork_after = Some(layout.between(0, 2));
        }
        let faults = FAULTS.draw_subset(&plan, &mut layout);
        plan.steps.extend(faults.into_iter().map(Step::Fault));
        plan
    }

    pub(super) fn is_broker(&self, node: NodeId) -> bool {
        !self.has_dedicated || node.0 > self.voters
    }

    pub(super) fn hosts(&self) -> i32 {
        (self.nodes + 1).min(7)
    }

    /// Returns the values of `broker.session.timeout.ms` that suit the network's latency, the
    /// initial one first.
    pub(super) fn session_timeouts_ms(&self) -> &'static [u64] {
        if self.latency.is_zero() {
            &[1_000, 500, 3_000, 9_000]
        } else {
            &[2_000, 1_500, 9_000]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_and_action_occurs_and_disks_are_lost_only_where_records_have_two_copies() {
        let plans: Vec<Plan> = (0..300)
            .map(|seed| Plan::draw(&mut Rng::new(seed)))
            .collect();
        for (step, _) in STEPS.iter().chain(DESTRUCTIVE_STEPS) {
            assert!(plans.iter().any(|it| it.steps.contains(step)), "{step:?}");
        }
        for &fault in Fault::ALL {
            let step = Step::Fault(fault);
            assert!(plans.iter().any(|it| it.steps.contains(&step)), "{fault:?}");
        }
        for action in ACTIONS {
            assert!(
                plans.iter().any(|it| it.actions.contains(action)),
                "{action:?}"
            );
        }
        for layout in [(1, false), (1, true), (3, false), (3, true), (5, false)] {
            assert!(
                plans
                    .iter()
                    .any(|it| (it.voters, it.has_dedicated) == layout),
                "{layout:?}"
            );
        }
        let is_destructive = |plan: &&Plan| {
            DESTRUCTIVE_STEPS
                .iter()
                .any(|(it, _)| plan.steps.contains(it))
                || plan.fork_after.is_some()
        };
        for plan in plans.iter().filter(is_destructive) {
            assert_eq!(plan.min_isr, 2);
            assert!(plan.topics.iter().all(|it| it.replication_factor >= 2));
        }
    }
}
