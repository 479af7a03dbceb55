//! Divides the partitions of each topic among its subscribers.

use std::collections::BTreeMap;

use types::CollectMap;
use wire::consumer_protocol::{Assignment, TopicPartitions};

use crate::metadata::Metadata;

/// A way to divide partitions. Subscribers take their shares in the order of their IDs, and the
/// first ones get one extra if the partitions do not divide evenly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Each subscriber gets a contiguous range, as with Kafka's `RangeAssignor`.
    Range,
    /// Each of n subscribers gets every n-th partition. For a single topic, this matches Kafka's
    /// `RoundRobinAssignor`.
    RoundRobin,
}

impl Assignor {
    /// Returns the protocol name that members send in JoinGroup.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
        }
    }
}

/// Computes the assignment of every member. Unknown topics are skipped.
pub(super) fn assign(
    assignor: Assignor,
    members: &BTreeMap<String, Vec<String>>,
    metadata: &Metadata,
) -> BTreeMap<String, Assignment> {
    let mut subscribers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (member, topics) in members {
        for topic in topics {
            subscribers.entry(topic).or_default().push(member);
        }
    }
    let none = |member: &String| (member.clone(), Assignment::default());
    let mut assignments: BTreeMap<String, Assignment> = members.keys().map(none).collect_map();
    for (topic, subscribers) in subscribers {
        let Some(known) = metadata.topics.get(topic) else {
            continue;
        };
        let mut left = known.partitions.iter().map(|it| it.index);
        for (index, member) in subscribers.iter().enumerate() {
            let partitions: Vec<i32> = match assignor {
                Assignor::Range => {
                    // Rounding up gives the larger ranges to the first members.
                    let count = left.len().div_ceil(subscribers.len() - index);
                    left.by_ref().take(count).collect()
                }
                Assignor::RoundRobin => left
                    .clone()
                    .skip(index)
                    .step_by(subscribers.len())
                    .collect(),
            };
            if let Some(assignment) = assignments
                .get_mut(*member)
                .filter(|_| !partitions.is_empty())
            {
                assignment.assigned_partitions.push(TopicPartitions {
                    topic: topic.to_owned(),
                    partitions,
                });
            }
        }
    }
    assignments
}

#[cfg(test)]
mod tests {
    use wire::messages::metadata;

    use super::*;

    fn topic(name: &str, count: i32) -> metadata::Topic {
        let partition = |partition_index| metadata::Partition {
            partition_index,
            ..Default::default()
        };
        metadata::Topic {
            name: Some(name.into()),
            partitions: (0..count).map(partition).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn every_partition_is_assigned_to_one_member() {
        let mut metadata = Metadata::default();
        metadata.update(metadata::Response {
            topics: vec![topic("t", 7), topic("u", 2)],
            ..Default::default()
        });
        let topics = |topics: &[&str]| topics.iter().map(|&it| it.to_owned()).collect();
        let members = BTreeMap::from([
            ("a".to_owned(), topics(&["t", "u", "unknown"])),
            ("b".to_owned(), topics(&["t", "u"])),
            ("c".to_owned(), topics(&["t", "u"])),
            ("d".to_owned(), topics(&[])),
        ]);
        let assignments = assign(Assignor::Range, &members, &metadata);
        let of = |member: &str| {
            let assignment = &assignments[member].assigned_partitions;
            let assignment = assignment
                .iter()
                .map(|it| (it.topic.as_str(), it.partitions.clone()));
            assignment.collect::<Vec<_>>()
        };
        assert_eq!(of("a"), [("t", vec![0, 1, 2]), ("u", vec![0])]);
        assert_eq!(of("b"), [("t", vec![3, 4]), ("u", vec![1])]);
        assert_eq!(of("c"), [("t", vec![5, 6])]);
        assert_eq!(of("d"), []);
        let dealt = assign(Assignor::RoundRobin, &members, &metadata);
        let of_t = |member: &str| dealt[member].assigned_partitions[0].partitions.clone();
        assert_eq!(
            ["a", "b", "c"].map(of_t),
            [vec![0, 3, 6], vec![1, 4], vec![2, 5]]
        );
    }
}
