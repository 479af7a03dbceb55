//! A zero-copy view of a Fetch request.

use bytes::Bytes;
use types::size::ByteCount;

use super::message::{Partition, ReplicaState, Request, TOPIC_ID_VERSION};
use crate::Malformed;
use crate::messages::topic::{PartitionEntry, TopicArray, Topics};
use crate::primitive::{Layout, Reader, Text};
use crate::schema::{Message, Structure, layout};

/// A Fetch request that is read in place from its frame. [`Self::parse`] validates the whole body,
/// so iterating over it cannot fail.
#[derive(Clone, Debug)]
pub struct RequestView {
    body: Bytes,
    layout: Layout,
    replica: ReplicaState,
    max_wait_ms: i32,
    min_bytes: i32,
    max_bytes: i32,
    isolation_level: i8,
    session_id: i32,
    session_epoch: i32,
    topics: TopicArray<Partition>,
    forgotten: TopicArray<i32>,
    rack_id: Option<Text>,
}

impl RequestView {
    /// Validates a request body in one pass, without allocating or copying. Trailing bytes are
    /// ignored. Fails if the body is malformed or the version is not supported.
    pub fn parse(body: Bytes, version: i16) -> Result<Self, Malformed> {
        let mut reader = Reader::new(&body, ByteCount::ZERO);
        let layout = layout(Request::KEY.api(), version)
            .ok_or_else(|| reader.malformed("a supported version"))?;
        let mut replica = ReplicaState::default();
        if version <= 14 {
            replica.replica_id = reader.int32()?;
        }
        let max_wait_ms = reader.int32()?;
        let min_bytes = reader.int32()?;
        let max_bytes = reader.int32()?;
        let isolation_level = reader.int8()?;
        let (mut session_id, mut session_epoch) = (0, -1);
        if version >= 7 {
            session_id = reader.int32()?;
            session_epoch = reader.int32()?;
        }
        let topics = TopicArray::parse(&mut reader, layout)?;
        let forgotten = if version >= 7 {
            TopicArray::parse(&mut reader, layout)?
        } else {
            TopicArray::empty(&reader)
        };
        let mut rack_id = None;
        if version >= 11 {
            let text = reader.nullable_text(layout.flexible)?;
            let text = text.ok_or_else(|| reader.malformed("a string, not null"))?;
            rack_id = Some(text).filter(|it| !it.is_empty());
        }
        read_tagged_fields(&mut reader, layout, &mut replica)?;
        Ok(Self {
            body,
            layout,
            replica,
            max_wait_ms,
            min_bytes,
            max_bytes,
            isolation_level,
            session_id,
            session_epoch,
            topics,
            forgotten,
            rack_id,
        })
    }

    pub fn version(&self) -> i16 {
        self.layout.version
    }

    /// Returns the follower that sent the request. Its ID is -1 for a consumer.
    pub fn replica(&self) -> &ReplicaState {
        &self.replica
    }

    /// Returns the maximum time to wait for [`RequestView::min_bytes`] of data.
    pub fn max_wait_ms(&self) -> i32 {
        self.max_wait_ms
    }

    pub fn min_bytes(&self) -> i32 {
        self.min_bytes
    }

    pub fn max_bytes(&self) -> i32 {
        self.max_bytes
    }

    /// Returns 0 for `read_uncommitted` or 1 for `read_committed`. The value is not validated.
    pub fn isolation_level(&self) -> i8 {
        self.isolation_level
    }

    /// Returns the fetch session ID, or 0 for no session or a new one.
    pub fn session_id(&self) -> i32 {
        self.session_id
    }

    /// Returns the request's sequence number in its session, or -1 in versions without sessions.
    pub fn session_epoch(&self) -> i32 {
        self.session_epoch
    }

    /// Returns the client's rack, or an empty string if it has none.
    pub fn rack_id(&self) -> &str {
        self.rack_id.as_deref().unwrap_or_default()
    }

    /// Returns the number of requested partitions in all topics, including duplicates.
    pub fn partition_count(&self) -> usize {
        self.topics.partition_count
    }

    /// Iterates over the requested topics in request order.
    pub fn topics(&self) -> Topics<'_, Partition> {
        self.topics.topics(&self.body, self.layout)
    }

    /// Iterates over the partitions to remove from the session, grouped by topic.
    pub fn forgotten(&self) -> Topics<'_, i32> {
        self.forgotten.topics(&self.body, self.layout)
    }
}

/// Reads the request's tagged fields. Tag 0 is a follower's cluster ID, which is validated and
/// discarded. Tag 1 is the replica state.
fn read_tagged_fields(
    reader: &mut Reader<'_>,
    layout: Layout,
    replica: &mut ReplicaState,
) -> Result<(), Malformed> {
    if !layout.flexible {
        return Ok(());
    }
    reader.tagged_fields(|tag, reader| match tag {
        0 => {
            reader.nullable_string(layout.flexible)?;
            Ok(true)
        }
        1 if layout.version < 15 => Err(reader.malformed("a tag defined in this version")),
        1 => {
            *replica = ReplicaState::decode_fields(reader, layout)?;
            Ok(true)
        }
        _ => Ok(false),
    })
}

impl PartitionEntry for Partition {
    const TOPIC_ID_VERSION: i16 = TOPIC_ID_VERSION;

    fn entry_size_min(layout: Layout) -> usize {
        Self::fields_size_min(layout)
    }

    fn read_entry(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed> {
        Self::decode_fields(reader, layout)
    }
}

/// A forgotten topic lists only partition indexes.
impl PartitionEntry for i32 {
    const TOPIC_ID_VERSION: i16 = TOPIC_ID_VERSION;

    fn entry_size_min(_: Layout) -> usize {
        size_of::<Self>()
    }

    fn read_entry(reader: &mut Reader<'_>, _: Layout) -> Result<Self, Malformed> {
        reader.int32()
    }
}
