//! Client-supplied names, validated once when they are parsed, and the text of an address.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::limits::TOPIC_NAME_LENGTH_MAX;

/// A valid topic name: 1 to 249 characters from `a-z A-Z 0-9 . _ -`, and not `.` or `..`.
///
/// The rules are those of Kafka's `Topic.validate`. The name is cheap to clone and can be shared
/// between shards.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName(Arc<str>);

impl TopicName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::borrow::Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// The reason a topic name is invalid. Its `Display` text is sent to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopicName {
    #[error("a topic name cannot be empty")]
    Empty,
    #[error("a topic name cannot be '.' or '..'")]
    Dots,
    /// The name is longer than 249 bytes.
    #[error("a topic name can have at most {TOPIC_NAME_LENGTH_MAX} characters, not {length}")]
    TooLong { length: usize },
    /// The name has a character outside `a-z A-Z 0-9 . _ -`.
    #[error("a topic name can contain only letters, digits, '.', '_' and '-', not {found:?}")]
    Character {
        /// The first such character.
        found: char,
    },
}

impl FromStr for TopicName {
    type Err = InvalidTopicName;

    fn from_str(text: &str) -> Result<Self, InvalidTopicName> {
        if text.is_empty() {
            return Err(InvalidTopicName::Empty);
        }
        if text == "." || text == ".." {
            return Err(InvalidTopicName::Dots);
        }
        if text.len() > TOPIC_NAME_LENGTH_MAX {
            return Err(InvalidTopicName::TooLong { length: text.len() });
        }
        let is_illegal = |c: &char| !(c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'));
        if let Some(found) = text.chars().find(is_illegal) {
            return Err(InvalidTopicName::Character { found });
        }
        Ok(Self(Arc::from(text)))
    }
}

/// A client ID that is safe for logs and metrics: at most 64 characters, with control characters
/// replaced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(Arc<str>);

impl ClientId {
    /// Truncates `text` and replaces its control characters with `?`.
    pub fn sanitised(text: &str) -> Self {
        let clean: String = text
            .chars()
            .take(64)
            .map(|c| if c.is_control() { '?' } else { c })
            .collect();
        Self(Arc::from(clean))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn host_and_port(host: &str, port: impl fmt::Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_name_rules_match_kafka() {
        for good in ["a", "A.b_c-9", "...", &"x".repeat(249)] {
            assert!(good.parse::<TopicName>().is_ok(), "{good}");
        }
        assert_eq!("".parse::<TopicName>(), Err(InvalidTopicName::Empty));
        assert_eq!("..".parse::<TopicName>(), Err(InvalidTopicName::Dots));
        let long = "x".repeat(250);
        assert_eq!(
            long.parse::<TopicName>(),
            Err(InvalidTopicName::TooLong { length: 250 })
        );
        assert_eq!(
            "a/b".parse::<TopicName>(),
            Err(InvalidTopicName::Character { found: '/' })
        );
    }

    #[test]
    fn client_ids_are_printable() {
        assert_eq!(ClientId::sanitised("a\nb").as_str(), "a?b");
        assert_eq!(ClientId::sanitised(&"y".repeat(100)).as_str().len(), 64);
    }
}
