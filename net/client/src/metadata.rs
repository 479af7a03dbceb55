//! The client's cache of brokers, topics, partitions and leaders.

use std::collections::BTreeMap;

use types::{CollectMap, LeaderEpoch, NodeId, TopicId};
use wire::messages::metadata;

use crate::error::BrokerError;

/// The cluster state from the most recent Metadata responses.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    pub cluster_id: Option<String>,
    /// The node that accepts admin requests.
    pub controller: Option<NodeId>,
    pub brokers: BTreeMap<NodeId, Endpoint>,
    pub topics: BTreeMap<String, Topic>,
    /// The error for each requested topic that is missing from `topics`.
    pub refused: BTreeMap<String, BrokerError>,
}

/// The advertised address of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Topic {
    /// Zero if the broker does not support topic IDs.
    pub id: TopicId,
    pub internal: bool,
    /// Sorted by partition index.
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Debug)]
pub struct Partition {
    pub index: i32,
    pub leader: Option<NodeId>,
    pub leader_epoch: Option<LeaderEpoch>,
    /// The assigned replicas, with the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The ISR.
    pub in_sync: Vec<NodeId>,
}

/// Builds a Metadata request for the named topics, or for all topics if `names` is `None`.
pub fn request(names: Option<&[&str]>, allow_auto_topic_creation: bool) -> metadata::Request {
    let topic = |name: &&str| metadata::RequestTopic {
        name: Some((*name).to_owned()),
        ..Default::default()
    };
    metadata::Request {
        topics: names.map(|names| names.iter().map(topic).collect()),
        allow_auto_topic_creation,
        ..Default::default()
    }
}

impl Metadata {
    /// Applies a Metadata response. The broker list is replaced, and topics that are not in the
    /// response are kept.
    pub fn update(&mut self, response: metadata::Response) {
        self.cluster_id = response.cluster_id;
        self.controller = node(response.controller_id);
        self.brokers = response
            .brokers
            .into_iter()
            .filter_map(endpoint)
            .collect_map();
        for topic in response.topics {
            let Some(name) = topic.name else { continue };
            if let Some(refusal) = BrokerError::of(topic.error_code, None) {
                self.topics.remove(&name);
                self.refused.insert(name, refusal);
            } else {
                self.refused.remove(&name);
                let known = Topic::of(topic.topic_id, topic.is_internal, topic.partitions);
                self.topics.insert(name, known);
            }
        }
    }

    pub fn partition(&self, topic: &str, index: i32) -> Option<&Partition> {
        let partitions = &self.topics.get(topic)?.partitions;
        let position = partitions.binary_search_by_key(&index, |partition| partition.index);
        position.ok().and_then(|position| partitions.get(position))
    }

    /// Returns the leader of a partition, if it has one and its address is known.
    pub fn leader(&self, topic: &str, index: i32) -> Option<NodeId> {
        let leader = self.partition(topic, index)?.leader?;
        self.brokers.contains_key(&leader).then_some(leader)
    }

    pub fn name_of(&self, id: TopicId) -> Option<&str> {
        let mut topics = self.topics.iter();
        topics
            .find(|(_, topic)| topic.id == id)
            .map(|(name, _)| name.as_str())
    }
}

impl Topic {
    fn of(id: TopicId, internal: bool, entries: Vec<metadata::Partition>) -> Self {
        let nodes = |ids: Vec<i32>| ids.into_iter().map(NodeId).collect();
        let mut partitions: Vec<_> = entries
            .into_iter()
            .map(|partition| Partition {
                index: partition.partition_index,
                leader: node(partition.leader_id),
                leader_epoch: LeaderEpoch::new(partition.leader_epoch),
                replicas: nodes(partition.replica_nodes),
                in_sync: nodes(partition.isr_nodes),
            })
            .collect();
        partitions.sort_by_key(|partition| partition.index);
        Self {
            id,
            internal,
            partitions,
        }
    }
}

fn node(id: i32) -> Option<NodeId> {
    (id >= 0).then_some(NodeId(id))
}

/// Returns `None` for a broker with an invalid port, since it cannot be reached.
fn endpoint(broker: metadata::Broker) -> Option<(NodeId, Endpoint)> {
    let endpoint = Endpoint {
        host: broker.host,
        port: u16::try_from(broker.port).ok()?,
        rack: broker.rack,
    };
    Some((NodeId(broker.node_id), endpoint))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(node_id: i32, port: i32) -> metadata::Broker {
        metadata::Broker {
            node_id,
            host: "here".into(),
            port,
            ..Default::default()
        }
    }

    fn topic(name: &str, error_code: i16, leaders: &[i32]) -> metadata::Topic {
        let partition = |(index, &leader_id)| metadata::Partition {
            partition_index: i32::try_from(index).unwrap(),
            leader_id,
            ..Default::default()
        };
        metadata::Topic {
            error_code,
            name: Some(name.into()),
            topic_id: TopicId([7; 16]),
            partitions: leaders.iter().enumerate().map(partition).rev().collect(),
            ..Default::default()
        }
    }

    #[test]
    fn only_reachable_leaders_are_returned() {
        let mut metadata = Metadata::default();
        metadata.update(metadata::Response {
            brokers: vec![broker(1, 9092), broker(2, 70_000)],
            controller_id: 1,
            topics: vec![topic("t", 0, &[1, 2, -1])],
            ..Default::default()
        });
        assert_eq!(metadata.leader("t", 0), Some(NodeId(1)));
        assert_eq!(metadata.leader("t", 1), None, "the port is invalid");
        assert_eq!(metadata.leader("t", 2), None, "there is no leader");
        assert_eq!(metadata.leader("t", 3), None);
        assert_eq!(metadata.leader("u", 0), None);
        assert_eq!(metadata.name_of(TopicId([7; 16])), Some("t"));
    }

    #[test]
    fn a_deleted_topic_is_removed_and_its_error_is_kept() {
        let mut metadata = Metadata::default();
        metadata.update(metadata::Response {
            topics: vec![topic("t", 0, &[1]), topic("u", 0, &[1])],
            ..Default::default()
        });
        metadata.update(metadata::Response {
            topics: vec![topic("t", 3, &[])],
            ..Default::default()
        });
        assert_eq!(metadata.topics.keys().collect::<Vec<_>>(), ["u"]);
        assert_eq!(metadata.refused["t"].code, 3);
    }
}
