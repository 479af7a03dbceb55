//! Definitions for mirror topics that the broker and the copier share.

use std::fmt;
use std::str::FromStr;

use crate::{ProducerId, TopicId};

/// The topic config that makes a topic a mirror. Its value is a [`Source`]. It can only be set when
/// the topic is created, and setting it to the empty string promotes the topic.
pub const SOURCE_KEY: &str = "mirror.source";

/// The bit that is set in the producer ID of every copied batch. No cluster allocates so many IDs,
/// so a producer that starts after a promotion never gets the ID of a copied one.
pub const COPIED_PRODUCER_BIT: i64 = 1 << 52;

/// The longest cluster ID of a source, in bytes. Kafka generates 22 but accepts any string.
const CLUSTER_ID_SIZE_MAX: usize = 255;

impl ProducerId {
    /// Returns the ID that this producer's batches have in a mirror, or in a mirror of a mirror.
    #[must_use]
    pub fn copied(self) -> Self {
        Self(self.0 | COPIED_PRODUCER_BIT)
    }

    /// Returns whether this is the ID of a producer of another cluster.
    pub fn is_copied(self) -> bool {
        self.0 >= 0 && self.0 & COPIED_PRODUCER_BIT != 0
    }
}

/// The topic that a mirror copies. Its text is `CLUSTER_ID/TOPIC_ID`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub cluster_id: String,
    pub topic_id: TopicId,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster_id, self.topic_id)
    }
}

/// The text is not a [`Source`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the source of a mirror must be a cluster ID and a topic ID, separated by a slash")]
pub struct InvalidSource;

impl FromStr for Source {
    type Err = InvalidSource;

    fn from_str(text: &str) -> Result<Self, InvalidSource> {
        let (cluster_id, topic_id) = text.rsplit_once('/').ok_or(InvalidSource)?;
        if !(1..=CLUSTER_ID_SIZE_MAX).contains(&cluster_id.len())
            || cluster_id.contains(char::is_control)
        {
            return Err(InvalidSource);
        }
        Ok(Self {
            cluster_id: cluster_id.to_owned(),
            topic_id: topic_id.parse().map_err(|_| InvalidSource)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_survives_its_text_even_if_the_cluster_id_has_a_slash() {
        let source = Source {
            cluster_id: "eu/west".to_owned(),
            topic_id: TopicId([0; 16]),
        };
        assert_eq!(source.to_string(), "eu/west/AAAAAAAAAAAAAAAAAAAAAA");
        assert_eq!(source.to_string().parse(), Ok(source));
    }

    #[test]
    fn a_source_needs_both_ids() {
        let id = TopicId::ZERO;
        let long = format!("{}/{id}", "c".repeat(256));
        for text in ["", "c", "c/", "c/orders", &format!("/{id}"), &long] {
            assert_eq!(text.parse::<Source>(), Err(InvalidSource), "{text}");
        }
    }

    #[test]
    fn copying_a_producer_id_twice_changes_it_once() {
        let copied = ProducerId(7).copied();
        assert!(copied.is_copied() && !ProducerId(7).is_copied() && !ProducerId(-1).is_copied());
        assert_eq!(copied.copied(), copied);
    }
}
