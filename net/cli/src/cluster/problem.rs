//! The problems that `riverrun cluster health` reports.

use std::fmt;

use broker::SpaceLevel;
use client::admin::LogDirectory;
use client::metadata;
use runtime::DiskSpace;
use serde_json::{Value, json};
use types::{ByteCount, NodeId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The cluster has no active controller.
    NoController { voters: Vec<NodeId> },
    /// A voter is down, or does not keep up with the controller.
    VoterBehind { node: NodeId },
    /// A broker is registered but fenced.
    Fenced { node: NodeId, fault: Option<Fault> },
    /// A node is active, but cannot do all of its work.
    NodeFault { node: NodeId, fault: Fault },
    /// A request to a broker failed.
    Unreachable { node: NodeId, reason: String },
    /// A log directory is offline.
    LogDirectory {
        node: NodeId,
        path: String,
        reason: String,
    },
    /// The volume of a log directory is almost full.
    DiskFull {
        node: NodeId,
        path: String,
        free: ByteCount,
    },
    /// A topic has too few replicas, because it was created when the cluster was smaller.
    FewReplicas {
        topic: String,
        replicas: usize,
        /// The replication factor that the topic would get now.
        wanted: usize,
    },
    /// No copier keeps a mirror up to date.
    StaleMirror { topic: String },
    /// A problem with a single partition.
    Partition {
        topic: String,
        partition: i32,
        problem: PartitionProblem,
        /// The cause, if a replica reported one.
        reason: Option<String>,
    },
}

/// The reason why a node cannot work, as the brokers report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// A stable name, such as `hung_disk`.
    pub(crate) cause: String,
    pub(crate) reason: String,
}

/// A problem with a partition, in order of decreasing severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartitionProblem {
    /// The partition has no leader, so it cannot be read or written.
    Leaderless,
    /// A replica cannot read or write part of its log.
    Faulty,
    /// The ISR is smaller than `min.insync.replicas`, so writes with `acks=all` are rejected.
    UnderMinInSync {
        in_sync: usize,
        /// The effective `min.insync.replicas`.
        wanted: usize,
    },
    /// Some replicas are not in sync.
    UnderReplicated { in_sync: usize, replicas: usize },
}

/// Checks a directory of a broker whose `disk.reserve.bytes` is `reserve`.
pub(super) fn directory_problem(
    node: NodeId,
    directory: LogDirectory,
    reserve: ByteCount,
) -> Option<Problem> {
    let path = directory.path;
    if let Some(fault) = directory.fault {
        let reason = fault.to_string();
        return Some(Problem::LogDirectory { node, path, reason });
    }
    let free = directory.free_size?;
    let total = directory.volume_size.unwrap_or(free);
    let level = SpaceLevel::of(DiskSpace { total, free }, reserve);
    (level == SpaceLevel::Full).then_some(Problem::DiskFull { node, path, free })
}

pub(super) fn partition_problems(
    partition: &metadata::Partition,
    min_in_sync: Option<usize>,
) -> Vec<PartitionProblem> {
    if partition.leader.is_none() {
        // The ISR size is meaningless without a leader.
        return vec![PartitionProblem::Leaderless];
    }
    let (in_sync, replicas) = (partition.in_sync.len(), partition.replicas.len());
    let too_few = min_in_sync.filter(|&wanted| in_sync < wanted);
    let too_few = too_few.map(|wanted| PartitionProblem::UnderMinInSync { in_sync, wanted });
    let missing =
        (in_sync < replicas).then_some(PartitionProblem::UnderReplicated { in_sync, replicas });
    too_few.into_iter().chain(missing).collect()
}

impl Problem {
    pub(crate) fn to_json(&self) -> Value {
        let kind = self.kind();
        match self {
            Self::NoController { voters } => {
                json!({ "kind": kind, "voters": voters.iter().map(|it| it.0).collect::<Vec<_>>() })
            }
            Self::StaleMirror { topic } => json!({ "kind": kind, "topic": topic }),
            Self::VoterBehind { node } => json!({ "kind": kind, "voter": node.0 }),
            Self::Fenced { node, fault: None } => json!({ "kind": kind, "broker": node.0 }),
            Self::Fenced {
                node,
                fault: Some(Fault { cause, reason }),
            }
            | Self::NodeFault {
                node,
                fault: Fault { cause, reason },
            } => json!({ "kind": kind, "broker": node.0, "cause": cause, "reason": reason }),
            Self::Unreachable { node, reason } => {
                json!({ "kind": kind, "broker": node.0, "reason": reason })
            }
            Self::LogDirectory { node, path, reason } => {
                json!({ "kind": kind, "broker": node.0, "path": path, "reason": reason })
            }
            Self::DiskFull { node, path, free } => {
                json!({ "kind": kind, "broker": node.0, "path": path, "free_bytes": free.0 })
            }
            Self::FewReplicas {
                topic,
                replicas,
                wanted,
            } => {
                json!({ "kind": kind, "topic": topic, "replicas": replicas, "wanted": wanted })
            }
            Self::Partition {
                topic,
                partition,
                reason: None,
                ..
            } => json!({ "kind": kind, "topic": topic, "partition": partition }),
            Self::Partition {
                topic,
                partition,
                reason,
                ..
            } => {
                json!({ "kind": kind, "topic": topic, "partition": partition, "reason": reason })
            }
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::NoController { .. } => "no_controller",
            Self::VoterBehind { .. } => "voter_behind",
            Self::Fenced { .. } => "broker_fenced",
            Self::NodeFault { .. } => "node_fault",
            Self::Unreachable { .. } => "broker_unreachable",
            Self::LogDirectory { .. } => "log_directory_offline",
            Self::DiskFull { .. } => "log_directory_full",
            Self::FewReplicas { .. } => "few_replicas",
            Self::StaleMirror { .. } => "mirror_stale",
            Self::Partition { problem, .. } => match problem {
                PartitionProblem::Leaderless => "leaderless",
                PartitionProblem::Faulty => "partition_faulty",
                PartitionProblem::UnderMinInSync { .. } => "under_min_in_sync",
                PartitionProblem::UnderReplicated { .. } => "under_replicated",
            },
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoController { voters } if voters.is_empty() => {
                f.write_str("the cluster has no controller")
            }
            Self::NoController { voters } => {
                let voters: Vec<String> = voters.iter().map(NodeId::to_string).collect();
                write!(
                    f,
                    "the cluster has no controller: it needs a majority of the voters {}",
                    voters.join(", ")
                )
            }
            Self::VoterBehind { node } => {
                write!(f, "voter {node} is down or does not follow the controller")
            }
            Self::Fenced { node, fault } => {
                write!(f, "broker {node} is not active")?;
                (fault.as_ref()).map_or(Ok(()), |it| write!(f, ": {}", it.reason))
            }
            Self::StaleMirror { topic } => {
                write!(f, "the copier of the mirror {topic} has stopped or lags")
            }
            Self::NodeFault { node, fault } => write!(f, "node {node}: {}", fault.reason),
            Self::Unreachable { node, reason } => write!(f, "broker {node}: {reason}"),
            Self::LogDirectory { node, path, reason } => {
                write!(
                    f,
                    "broker {node}: log directory {path} is offline: {reason}"
                )
            }
            Self::DiskFull { node, path, free } => {
                write!(
                    f,
                    "broker {node}: log directory {path} has only {free} free"
                )
            }
            Self::FewReplicas {
                topic,
                replicas,
                wanted,
            } => write!(
                f,
                "{topic} has a replication factor of {replicas}, not {wanted}: \
                 riverrun topic reassign {topic} --replication {wanted}"
            ),
            Self::Partition {
                topic,
                partition,
                problem,
                reason,
            } => {
                write!(f, "{topic} partition {partition}: {problem}")?;
                reason.as_ref().map_or(Ok(()), |why| write!(f, ": {why}"))
            }
        }
    }
}

impl fmt::Display for PartitionProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leaderless => f.write_str("no leader"),
            Self::Faulty => f.write_str("part of it cannot be read or written"),
            Self::UnderMinInSync { in_sync, wanted } => {
                write!(f, "{in_sync} in sync, min.insync.replicas is {wanted}")
            }
            Self::UnderReplicated { in_sync, replicas } => {
                write!(f, "{in_sync} of {replicas} replicas in sync")
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn partition(leader: Option<i32>, replicas: i32, in_sync: i32) -> metadata::Partition {
        metadata::Partition {
            index: 0,
            leader: leader.map(NodeId),
            leader_epoch: None,
            replicas: (0..replicas).map(NodeId).collect(),
            in_sync: (0..in_sync).map(NodeId).collect(),
        }
    }

    #[test]
    fn a_partition_is_healthy_with_a_leader_and_a_full_isr() {
        let under_replicated =
            |in_sync, replicas| PartitionProblem::UnderReplicated { in_sync, replicas };
        let under_min = |in_sync, wanted| PartitionProblem::UnderMinInSync { in_sync, wanted };
        for (leader, replicas, in_sync, min, want) in [
            (Some(0), 3, 3, Some(2), vec![]),
            (Some(0), 1, 1, None, vec![]),
            (Some(0), 3, 2, Some(2), vec![under_replicated(2, 3)]),
            (
                Some(0),
                3,
                1,
                Some(2),
                vec![under_min(1, 2), under_replicated(1, 3)],
            ),
            (Some(0), 1, 1, Some(2), vec![under_min(1, 2)]),
            (Some(0), 3, 1, None, vec![under_replicated(1, 3)]),
            (None, 3, 0, Some(2), vec![PartitionProblem::Leaderless]),
        ] {
            assert_eq!(
                partition_problems(&partition(leader, replicas, in_sync), min),
                want
            );
        }
    }

    #[test]
    fn a_directory_is_healthy_if_online_and_not_full() {
        let directory = |free: Option<ByteCount>, fault: Option<types::ErrorCode>| LogDirectory {
            logs: std::collections::BTreeMap::new(),
            path: "/data".into(),
            fault: fault.map(Into::into),
            log_count: 1,
            logs_size: ByteCount(7),
            volume_size: Some(ByteCount::mib(100)),
            free_size: free,
        };
        let reserve = ByteCount::mib(48);
        let kind = |directory| directory_problem(NodeId(1), directory, reserve).map(|it| it.kind());
        assert_eq!(kind(directory(None, None)), None, "an older broker");
        assert_eq!(kind(directory(Some(reserve), None)), None);
        let below = directory(Some(ByteCount::mib(47)), None);
        assert_eq!(kind(below), Some("log_directory_full"));
        let full = directory(Some(ByteCount(0)), None);
        let problem = directory_problem(NodeId(1), full, reserve).unwrap();
        assert_eq!(
            problem.to_json(),
            json!({ "kind": "log_directory_full", "broker": 1, "path": "/data", "free_bytes": 0 })
        );
        let message = problem.to_string();
        assert!(
            message.starts_with("broker 1: log directory /data has only 0"),
            "{message}"
        );
        let offline = directory(
            Some(ByteCount(0)),
            Some(types::ErrorCode::KafkaStorageError),
        );
        assert_eq!(kind(offline), Some("log_directory_offline"));
    }

    #[test]
    fn a_problem_has_a_message_and_a_json_kind() {
        let problem = Problem::Partition {
            topic: "t".into(),
            partition: 3,
            problem: PartitionProblem::Leaderless,
            reason: None,
        };
        assert_eq!(problem.to_string(), "t partition 3: no leader");
        assert_eq!(
            problem.to_json(),
            json!({ "kind": "leaderless", "topic": "t", "partition": 3 })
        );
    }
}
