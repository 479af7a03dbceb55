//! Topic references, and the zero-copy topic iterators shared by the Produce and Fetch views.

use std::borrow::Cow;
use std::fmt;

use types::ids::TopicId;

use crate::primitive::{Layout, Reader, Writer};
use crate::{Malformed, Unencodable};

/// A topic, identified by name in older API versions and by ID in newer ones (KIP-516).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicRef<'a> {
    Name(Cow<'a, str>),
    Id(TopicId),
}

impl<'a> TopicRef<'a> {
    /// Decodes a topic name, or a topic ID from version `first_with_id` on.
    pub(crate) fn decode(
        reader: &mut Reader<'a>,
        layout: Layout,
        first_with_id: i16,
    ) -> Result<Self, Malformed> {
        if layout.version >= first_with_id {
            reader.array().map(|bytes| Self::Id(TopicId(bytes)))
        } else {
            reader.string(layout.flexible).map(Self::Name)
        }
    }

    /// Encodes the topic in the form in which it was decoded.
    pub(crate) fn encode(&self, writer: &mut Writer, layout: Layout) -> Result<(), Unencodable> {
        match self {
            Self::Name(name) => writer.nullable_string(Some(name), layout.flexible),
            Self::Id(id) => {
                writer.bytes(&id.0);
                Ok(())
            }
        }
    }

    /// Returns the minimum encoded size, in bytes.
    pub(crate) fn size_min(layout: Layout, first_with_id: i16) -> usize {
        match (layout.version >= first_with_id, layout.flexible) {
            (true, _) => 16,
            (false, true) => 1,
            (false, false) => 2,
        }
    }
}

impl fmt::Display for TopicRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Id(id) => id.fmt(f),
        }
    }
}
