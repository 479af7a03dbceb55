//! Moves of partitions to other brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use types::NodeId;
use wire::messages::{
    alter_partition_reassignments as alter, list_partition_reassignments as list,
};

use super::results::{Place, PlaceResults, milliseconds};
use crate::error::BrokerError;

/// A partition on its way to other brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    pub place: Place,
    /// All brokers that have it meanwhile, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The brokers that get it.
    pub adding: Vec<NodeId>,
    /// The brokers that lose it.
    pub removing: Vec<NodeId>,
}

impl Reassignment {
    /// Returns the replicas that the partition has when the move is complete.
    pub fn target(&self) -> Vec<NodeId> {
        let replicas = self.replicas.iter().copied();
        replicas
            .filter(|node| !self.removing.contains(node))
            .collect()
    }
}

/// Where partitions shall be, the preferred leader first; `None` gives up a move that is under way.
pub type Targets = BTreeMap<Place, Option<Vec<NodeId>>>;

/// Orders partitions to be moved.
pub fn reassign(targets: &Targets, timeout: Duration) -> alter::Request {
    let mut topics: Vec<alter::Topic> = Vec::new();
    for ((topic, partition), nodes) in targets {
        if topics.last().is_none_or(|last| last.name != *topic) {
            topics.push(alter::Topic {
                name: topic.clone(),
                ..Default::default()
            });
        }
        let last = topics.last_mut().expect("it was pushed");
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

/// Reads which partitions are moved.
///
/// *Errors*: why none is.
pub fn reassigned(response: alter::Response) -> Result<PlaceResults<()>, BrokerError> {
    BrokerError::check(response.error_code, response.error_message)?;
    let mut results = PlaceResults::new();
    for topic in response.responses {
        for partition in topic.partitions {
            let place = (topic.name.clone(), partition.partition_index);
            let checked = BrokerError::check(partition.error_code, partition.error_message);
            results.insert(place, checked);
        }
    }
    Ok(results)
}

/// Asks for all moves under way.
pub fn list_reassignments(timeout: Duration) -> list::Request {
    list::Request {
        timeout_ms: milliseconds(timeout),
        topics: None,
    }
}

/// Reads the moves under way.
pub fn reassignments(response: list::Response) -> Result<Vec<Reassignment>, BrokerError> {
    BrokerError::check(response.error_code, response.error_message)?;
    let nodes = |ids: Vec<i32>| ids.into_iter().map(NodeId).collect();
    let mut moves = Vec::new();
    for topic in response.topics {
        for partition in topic.partitions {
            moves.push(Reassignment {
                place: (topic.name.clone(), partition.partition_index),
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
    fn moves_are_ordered_by_topic_in_every_version() {
        let place = |topic: &str, partition| (topic.to_owned(), partition);
        let nodes = vec![NodeId(2), NodeId(3)];
        let targets = [place("a", 0), place("a", 1), place("b", 0)];
        let targets = targets.map(|place| (place, Some(nodes.clone()))).into();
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
