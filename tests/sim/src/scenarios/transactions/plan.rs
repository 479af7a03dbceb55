//! The choices that hold for a whole run. Each seed enables a random subset of the operator's
//! actions, so that rare combinations are common in some runs.

use super::topics::{
    self, COMPACTED, JOB_TOPICS, PLAIN, PURGED, Partition, RECREATED, UNREPLICATED,
};
use crate::harness::tuning::Tuning;
use crate::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    DeleteRecords,
    Recreate,
    MovePartition,
    MoveCoordinator,
    /// Deletes records, and then moves their partition and the coordinators.
    Drain,
}

/// What the members of the run's group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Commits {
    Plain,
    Transactional,
}

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) copiers: u32,
    /// The number of copiers that have a second instance with the same transactional ID.
    pub(crate) rivals: u32,
    /// The longest pause between two transactions that are not back to back.
    pub(crate) idle_max_ms: u64,
    /// The share of writes after which a transaction stays open for a while.
    pub(crate) linger_percent: u64,
    /// The share of batches that are damaged on their first way to the broker.
    pub(crate) damage_percent: u64,
    pub(crate) group: Option<Commits>,
    /// The topics that transactions write to.
    pub(crate) topics: Vec<&'static str>,
    /// Whether the run has share groups, and their topics.
    pub(crate) has_queues: bool,
    /// `None` unless the run has a store.
    pub(crate) tuning: Option<Tuning>,
    /// The node that has the only replica of [`UNREPLICATED`].
    pub(crate) unreplicated_on: Option<i32>,
    pub(crate) actions: Vec<Action>,
    pub(crate) request_timeouts_ms: &'static [u64],
}

impl Plan {
    /// Draws the plan for a run whose own operators place the replicas.
    pub(crate) fn for_guest(rng: &mut Rng) -> Self {
        let copiers = rng.pick(&[1, 2, 3]);
        let groups = [
            None,
            None,
            Some(Commits::Plain),
            Some(Commits::Transactional),
        ];
        Self {
            copiers,
            rivals: rng.pick(&[1, copiers]),
            idle_max_ms: 300,
            linger_percent: rng.pick(&[0, 10]),
            damage_percent: 0,
            group: rng.pick(&groups),
            topics: vec![PLAIN, COMPACTED, PURGED],
            has_queues: false,
            tuning: None,
            unreplicated_on: None,
            actions: vec![Action::DeleteRecords],
            request_timeouts_ms: &[1_500],
        }
    }

    /// Draws the plan for a transactions run on this many nodes.
    pub(crate) fn for_nodes(nodes: i32, rng: &mut Rng) -> Self {
        let mut actions = vec![Action::DeleteRecords, Action::Recreate];
        if nodes > 1 {
            actions.extend([
                Action::MovePartition,
                Action::MoveCoordinator,
                Action::Drain,
            ]);
        }
        actions.retain(|_| rng.percent(45));
        let all: Vec<i32> = (1..=nodes).collect();
        let unreplicated_on = (nodes > 1 && rng.percent(45)).then(|| rng.pick(&all));
        let mut topics = vec![PLAIN, COMPACTED, PURGED];
        topics.extend(actions.contains(&Action::Recreate).then_some(RECREATED));
        topics.extend(unreplicated_on.map(|_| UNREPLICATED));
        Self {
            copiers: rng.pick(&[2, 3, 4]),
            rivals: rng.pick(&[0, 0, 1]),
            idle_max_ms: rng.pick(&[300, 1_500]),
            linger_percent: rng.pick(&[15, 50]),
            damage_percent: rng.clone().pick(&[0, 15]),
            group: rng.percent(25).then_some(Commits::Transactional),
            topics,
            has_queues: false,
            tuning: None,
            unreplicated_on,
            actions,
            // The second is longer than a request waits in the coordinator, as in real clients.
            request_timeouts_ms: &[1_500, 7_000, 7_000],
        }
    }

    /// Like [`Self::for_nodes`], for a queues run. It spends less time on transactions.
    pub(crate) fn with_queues(nodes: i32, rng: &mut Rng) -> Self {
        Self {
            copiers: rng.pick(&[1, 2]),
            group: None,
            has_queues: true,
            ..Self::for_nodes(nodes, rng)
        }
    }

    pub(crate) fn is_tiered(&self, topic: &str) -> bool {
        self.tuning.is_some() && topics::may_be_tiered(topic)
    }

    /// Returns whether a download may keep a topic's records from being delivered for a while.
    pub(crate) fn has_slow_reads(&self, topic: &str) -> bool {
        self.is_tiered(topic) && self.tuning.is_some_and(|it| !it.is_prompt)
    }

    /// Returns the node that has the topics with a single replica.
    pub(crate) fn sole_node(&self) -> i32 {
        self.unreplicated_on.unwrap_or(1)
    }

    pub(crate) fn all_topics(&self) -> Vec<&'static str> {
        let jobs = JOB_TOPICS.into_iter().filter(|_| self.has_queues);
        self.topics.iter().copied().chain(jobs).collect()
    }

    /// Returns the partitions that transactions write to.
    pub(crate) fn partitions(&self) -> Vec<Partition> {
        let topics = self.topics.iter().copied();
        topics.flat_map(topics::partitions).collect()
    }
}
