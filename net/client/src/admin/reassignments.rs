//! Admin requests for partition reassignments.

use std::collections::BTreeMap;
use std::time::Duration;

use types::NodeId;
use wire::messages::{
    alter_partition_reassignments as alter, list_partition_reassignments as list,
};

use super::results::{PartitionKey, PartitionResults, milliseconds};
use crate::error::BrokerError;

/// A reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    pub partition: PartitionKey,
    /// All current replicas, including those being added or removed. The preferred leader is first.
    pub replicas: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub removing: Vec<NodeId>,
}

impl Reassignment {
    /// Returns the replicas that the partition will have when the reassignment completes.
    pub fn target(&self) -> Vec<NodeId> {
        let replicas = self.replicas.iter().copied();
        replicas
            .filter(|node| !self.removing.contains(node))
            .collect()
    }
}

/// The target replicas of each partition, with the preferred leader first. `None` cancels a
/// reassignment in progress.
pub type Targets = BTreeMap<PartitionKey, Option<Vec<NodeId>>>;

/// Builds an AlterPartitionReassignments request.
pub fn reassign(targets: &Targets, timeout: Duration) -> alter::Request {
    let mut topics: Vec<alter::Topic> = Vec::new();
    for ((topic, partition), nodes) in targets {
        if topics.last().is_none_or(|last| last.name != *topic) {
            topics.push(alter::Topic {
                name: topic.clone(),
                ..Default::default()
            });
        }
        let last = topics.last_mut().expect("the topic was just pushed");
        last.partitions.push(alter::Partition {
            partition_index: *partition,
            replicas: (nodes.as_ref()).map(|nodes| nodes.iter().map(|node| node.0).collect()),
        });
    }
    alter::Request {
        timeout_ms: milliseconds(timeout),
        topics,
        ..Default::default()
    }
}

/// Parses an AlterPartitionReassignments response. Fails if it has a top-level error.
pub fn reassigned(response: alter::Response) -> Result<PartitionResults<()>, BrokerError> {
    BrokerError::check(response.error_code, response.error_message)?;
    let mut results = PartitionResults::new();
    for topic in response.responses {
        for partition in topic.partitions {
            let key = (topic.name.clone(), partition.partition_index);
            let checked = BrokerError::check(partition.error_code, partition.error_message);
            results.insert(key, checked);
        }
    }
    Ok(results)
}

/// Builds a ListPartitionReassignments request for all partitions.
pub fn list_reassignments(timeout: Duration) -> list::Request {
    list::Request {
        timeout_ms: milliseconds(timeout),
        topics: None,
    }
}

/// Parses a ListPartitionReassignments response.
pub fn reassignments(response: list::Response) -> Result<Vec<Reassignment>, BrokerError> {
    BrokerError::check(response.error_code, response.error_message)?;
    let nodes = |ids: Vec<i32>| ids.into_iter().map(NodeId).collect();
    let mut moves = Vec::new();
    for topic in response.topics {
        for partition in topic.partitions {
            moves.push(Reassignment {
                partition: (topic.name.clone(), partition.partition_index),
                replicas: nodes(partition.replicas),
                adding: nodes(partition.adding_replicas),
                removing: nodes(partition.removing_replicas),
            });
        }
    }
    Ok(moves)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::results::in_all;

    #[test]
    fn reassignments_are_grouped_by_topic_and_encode_in_every_version() {
        let key = |topic: &str, partition| (topic.to_owned(), partition);
        let nodes = vec![NodeId(2), NodeId(3)];
        let targets = [key("a", 0), key("a", 1), key("b", 0)];
        let targets = targets.map(|key| (key, Some(nodes.clone()))).into();
        let request = reassign(&targets, Duration::from_secs(1));
        in_all(&request);
        in_all(&list_reassignments(Duration::from_secs(1)));
        let counts: Vec<usize> = request
            .topics
            .iter()
            .map(|it| it.partitions.len())
            .collect();
        assert_eq!(counts, [2, 1]);
        let partition = &request.topics[0].partitions[0];
        assert_eq!(partition.replicas, Some(vec![2, 3]));
    }
}
