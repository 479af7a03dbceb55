//! Admin requests for the metadata quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{CollectMap, NodeId, TimestampMs};
use wire::messages::{add_raft_voter, describe_quorum as quorum, remove_raft_voter};

use super::cluster::node;
use super::results::milliseconds;
use crate::error::BrokerError;

/// The state of the quorum as seen by its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    /// The active controller, or `None` if there is currently no leader.
    pub leader: Option<NodeId>,
    pub epoch: i32,
    pub high_watermark: i64,
    pub voters: Vec<QuorumMember>,
    /// The nodes that replicate the metadata log but do not vote.
    pub observers: Vec<QuorumMember>,
    /// The listeners of each node. Older clusters do not report them.
    pub listeners: BTreeMap<NodeId, Vec<NodeListener>>,
}

/// A voter or observer of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumMember {
    pub node: NodeId,
    /// The ID of the node's metadata directory, or all zeros if it was not reported.
    pub directory: [u8; 16],
    /// The node's log end offset, if the leader knows it.
    pub log_end: Option<i64>,
    /// The last time the node was caught up with the leader.
    pub caught_up: Option<TimestampMs>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeListener {
    pub name: String,
    pub host: String,
    pub port: u16,
}

pub fn describe_quorum() -> quorum::Request {
    quorum::Request {
        topics: vec![quorum::Topic {
            topic_name: quorum::METADATA_TOPIC.to_owned(),
            partitions: vec![quorum::Partition { partition_index: 0 }],
        }],
    }
}

/// Builds an AddRaftVoter request that promotes an observer to a voter.
pub fn add_voter(member: &QuorumMember, timeout: Duration) -> add_raft_voter::Request {
    add_raft_voter::Request {
        timeout_ms: milliseconds(timeout),
        voter_id: member.node.0,
        voter_directory_id: member.directory,
        ..Default::default()
    }
}

/// Builds a RemoveRaftVoter request.
pub fn remove_voter(member: &QuorumMember) -> remove_raft_voter::Request {
    remove_raft_voter::Request {
        voter_id: member.node.0,
        voter_directory_id: member.directory,
        ..Default::default()
    }
}

/// Parses a DescribeQuorum response.
pub fn quorum_described(response: quorum::Response) -> Result<Quorum, BrokerError> {
    BrokerError::check(response.error_code, response.error_message)?;
    let mut partitions = response.topics.into_iter().flat_map(|it| it.partitions);
    let Some(partition) = partitions.next() else {
        return Ok(Quorum::default());
    };
    BrokerError::check(partition.error_code, partition.error_message)?;
    let members = |replicas: Vec<quorum::Replica>| replicas.iter().map(member).collect();
    let nodes = response.nodes.into_iter();
    Ok(Quorum {
        leader: node(partition.leader_id),
        epoch: partition.leader_epoch,
        high_watermark: partition.high_watermark,
        voters: members(partition.current_voters),
        observers: members(partition.observers),
        listeners: nodes
            .map(|it| {
                (
                    NodeId(it.node_id),
                    it.listeners.into_iter().map(listener).collect(),
                )
            })
            .collect_map(),
    })
}

fn member(replica: &quorum::Replica) -> QuorumMember {
    let known = |number: i64| (number >= 0).then_some(number);
    QuorumMember {
        node: NodeId(replica.replica_id),
        directory: replica.replica_directory_id,
        log_end: known(replica.log_end_offset),
        caught_up: known(replica.last_caught_up_timestamp).map(TimestampMs),
    }
}

fn listener(it: quorum::Listener) -> NodeListener {
    NodeListener {
        name: it.name,
        host: it.host,
        port: it.port,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::results::in_all;

    #[test]
    fn a_member_that_never_fetched_has_no_log_end() {
        in_all(&describe_quorum());
        let replica = |replica_id, log_end_offset| quorum::Replica {
            replica_id,
            log_end_offset,
            ..Default::default()
        };
        let partition = quorum::PartitionResult {
            leader_id: 2,
            current_voters: vec![replica(2, 7), replica(3, -1)],
            ..Default::default()
        };
        let response = quorum::Response {
            topics: vec![quorum::TopicResult {
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let described = quorum_described(response).unwrap();
        assert_eq!(described.leader, Some(NodeId(2)));
        let ends: Vec<_> = described.voters.iter().map(|it| it.log_end).collect();
        assert_eq!(ends, [Some(7), None]);
        assert_eq!(described.voters[0].caught_up, None);
    }
}
