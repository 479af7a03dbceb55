//! Random names of clusters and data directories.

use std::fmt;

use types::TopicId;

/// A random identity of 16 bytes, shown as a topic id is.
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
