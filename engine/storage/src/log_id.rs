//! The IDs of logs, clusters and data directories.

use std::fmt;

use types::{Incarnation, PartitionIndex, TopicId, TopicPartition};

/// Identifies one incarnation of a partition's log on this node.
///
/// The metadata log allocates incarnations and never reuses them, so the files and journal frames
/// of a deleted log cannot be mistaken for those of its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    pub partition: TopicPartition,
    pub incarnation: Incarnation,
}

impl LogId {
    /// Returns the name of the log's directory: `<topic id, 32 hex>-<partition>-<incarnation>`.
    pub fn directory_name(&self) -> String {
        let topic = u128::from_be_bytes(self.partition.topic.0);
        let partition = self.partition.partition;
        format!("{topic:032x}-{partition}-{}", self.incarnation)
    }

    /// Parses the name of a log's directory. Returns `None` for any other name.
    pub fn from_directory_name(name: &str) -> Option<Self> {
        let mut parts = name.splitn(3, '-');
        let topic = u128::from_str_radix(parts.next()?, 16).ok()?;
        let partition = PartitionIndex::new(parts.next()?.parse().ok()?)?;
        let incarnation = Incarnation(parts.next()?.parse().ok()?);
        let id = Self {
            partition: TopicPartition {
                topic: TopicId(topic.to_be_bytes()),
                partition,
            },
            incarnation,
        };
        // Accept only the canonical name, not `+1` or upper case.
        (id.directory_name() == name).then_some(id)
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.partition, self.incarnation)
    }
}

/// A random 16-byte ID of a cluster or data directory, displayed like a topic ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity(pub [u8; 16]);

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        TopicId(self.0).fmt(f)
    }
}

impl Identity {
    pub(crate) fn random() -> Self {
        loop {
            if let Some(id) = TopicId::from_random(runtime::random_bytes()) {
                return Self(id.0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_directory_names_are_parsed() {
        let id = LogId {
            partition: TopicPartition {
                topic: TopicId([0xab; 16]),
                partition: PartitionIndex::new(17).unwrap(),
            },
            incarnation: Incarnation(42),
        };
        let name = id.directory_name();
        assert_eq!(name, format!("{}-17-42", "ab".repeat(16)));
        assert_eq!(LogId::from_directory_name(&name), Some(id));
        for other in [
            "",
            "x-1-2",
            "00-1-2",
            &name.to_uppercase(),
            &format!("{name}-1"),
        ] {
            assert_eq!(LogId::from_directory_name(other), None, "{other}");
        }
    }
}
