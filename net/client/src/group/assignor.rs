//! The range assignor, which matches Kafka's `RangeAssignor`.

use std::collections::BTreeMap;

use wire::consumer_protocol::{Assignment, TopicPartitions};

use crate::metadata::Metadata;

/// The protocol name that members send in JoinGroup.
pub(super) const NAME: &str = "range";

/// Assigns each subscriber of a topic a contiguous range of its partitions. If they do not divide
/// evenly, the members with the lowest IDs get one extra. Unknown topics are skipped.
pub(super) fn assign(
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
    let mut assignments: BTreeMap<String, Assignment> = members.keys().map(none).collect();
    for (topic, subscribers) in subscribers {
        let Some(known) = metadata.topics.get(topic) else {
            continue;
        };
        let mut left: Vec<i32> = known.partitions.iter().map(|it| it.index).collect();
        for (index, member) in subscribers.iter().enumerate() {
            // Rounding up gives the larger ranges to the first members.
            let rest = left.split_off(left.len().div_ceil(subscribers.len() - index));
            let partitions = std::mem::replace(&mut left, rest);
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
        let assignments = assign(&members, &metadata);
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
    }
}
