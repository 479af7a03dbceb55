//! A zero-copy view of a Fetch request.

use bytes::Bytes;
use types::size::ByteCount;

use super::message::{Partition, ReplicaState, Request, TOPIC_ID_VERSION};
use crate::Malformed;
use crate::messages::topic::TopicRef;
use crate::primitive::{Checkpoint, Layout, Reader, Text};
use crate::schema::{Message, Structure, layout};

const CHECKED: &str = "the whole structure was walked when the view was made";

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
    topics: List,
    forgotten: List,
    rack_id: Option<Text>,
}

#[derive(Clone, Copy, Debug)]
struct List {
    start: Checkpoint,
    count: usize,
}

impl RequestView {
    /// Validates a request body in one pass, without allocating or copying. Trailing bytes are
    /// ignored. Fails if the body is malformed or the version is not supported.
    pub fn parse(body: Bytes, version: i16) -> Result<Self, Malformed> {
        let mut reader = Reader::new(&body, ByteCount::ZERO);
        let layout = layout(Request::KEY.api(), version)
            .ok_or_else(|| reader.malformed("a version that is served"))?;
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
        let topics = walk_topics(&mut reader, layout)?;
        let forgotten = walk_forgotten(&mut reader, layout)?;
        let mut rack_id = None;
        if version >= 11 {
            let text = reader.nullable_text(layout.flexible)?;
            rack_id = Some(text.ok_or_else(|| reader.malformed("a string, not null"))?);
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

    /// Iterates over the requested topics in request order.
    pub fn topics(&self) -> Topics<'_> {
        let reader = Reader::resume(&self.body, self.topics.start).expect(CHECKED);
        Topics::new(reader, self.layout, self.topics.count)
    }

    /// Iterates over the partitions to remove from the session, grouped by topic.
    pub fn forgotten(&self) -> Forgotten<'_> {
        Forgotten {
            reader: Reader::resume(&self.body, self.forgotten.start).expect(CHECKED),
            layout: self.layout,
            left: self.forgotten.count,
        }
    }
}

fn walk_topics(reader: &mut Reader<'_>, layout: Layout) -> Result<List, Malformed> {
    let element_size_min = TopicRef::size_min(layout, TOPIC_ID_VERSION) + 1;
    let count = reader.count(layout.flexible, element_size_min)?;
    let start = reader.checkpoint();
    let mut topics = Topics::new(reader.clone(), layout, count);
    while topics.read()?.is_some() {}
    *reader = topics.reader;
    Ok(List { start, count })
}

fn walk_forgotten(reader: &mut Reader<'_>, layout: Layout) -> Result<List, Malformed> {
    let mut count = 0;
    if layout.version >= 7 {
        let element_size_min = TopicRef::size_min(layout, TOPIC_ID_VERSION) + 1;
        count = reader.count(layout.flexible, element_size_min)?;
    }
    let start = reader.checkpoint();
    let mut forgotten = Forgotten {
        reader: reader.clone(),
        layout,
        left: count,
    };
    while forgotten.read()?.is_some() {}
    *reader = forgotten.reader;
    Ok(List { start, count })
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
        1 if layout.version < 15 => Err(reader.malformed("a tag of this version")),
        1 => {
            *replica = ReplicaState::decode_fields(reader, layout)?;
            Ok(true)
        }
        _ => Ok(false),
    })
}

#[derive(Clone, Debug)]
pub struct Topics<'a> {
    reader: Reader<'a>,
    layout: Layout,
    left: usize,
    unread: Option<usize>,
}

impl<'a> Topics<'a> {
    fn new(reader: Reader<'a>, layout: Layout, count: usize) -> Self {
        Self {
            reader,
            layout,
            left: count,
            unread: None,
        }
    }

    fn read(&mut self) -> Result<Option<TopicView<'a>>, Malformed> {
        if let Some(unread) = self.unread.take() {
            for _ in 0..unread {
                Partition::decode_fields(&mut self.reader, self.layout)?;
            }
            self.reader.skip_tagged_fields(self.layout.flexible)?;
        }
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        let topic = TopicRef::decode(&mut self.reader, self.layout, TOPIC_ID_VERSION)?;
        let element_size_min = Partition::fields_size_min(self.layout);
        let count = self.reader.count(self.layout.flexible, element_size_min)?;
        self.unread = Some(count);
        let partitions = Partitions {
            reader: self.reader.clone(),
            layout: self.layout,
            left: count,
        };
        Ok(Some(TopicView { topic, partitions }))
    }
}

impl<'a> Iterator for Topics<'a> {
    type Item = TopicView<'a>;

    fn next(&mut self) -> Option<TopicView<'a>> {
        if self.left == 0 {
            return None;
        }
        self.read().expect(CHECKED)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Topics<'_> {}

#[derive(Clone, Debug)]
pub struct TopicView<'a> {
    pub topic: TopicRef<'a>,
    pub partitions: Partitions<'a>,
}

#[derive(Clone, Debug)]
pub struct Partitions<'a> {
    reader: Reader<'a>,
    layout: Layout,
    left: usize,
}

impl Iterator for Partitions<'_> {
    type Item = Partition;

    fn next(&mut self) -> Option<Partition> {
        self.left = self.left.checked_sub(1)?;
        let partition = Partition::decode_fields(&mut self.reader, self.layout);
        Some(partition.expect(CHECKED))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Partitions<'_> {}

#[derive(Clone, Debug)]
pub struct Forgotten<'a> {
    reader: Reader<'a>,
    layout: Layout,
    left: usize,
}

impl<'a> Forgotten<'a> {
    fn read(&mut self) -> Result<Option<ForgottenView<'a>>, Malformed> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        let topic = TopicRef::decode(&mut self.reader, self.layout, TOPIC_ID_VERSION)?;
        let count = self.reader.count(self.layout.flexible, size_of::<i32>())?;
        let partitions = Numbers {
            reader: self.reader.clone(),
            left: count,
        };
        self.reader.bytes(count * size_of::<i32>())?;
        self.reader.skip_tagged_fields(self.layout.flexible)?;
        Ok(Some(ForgottenView { topic, partitions }))
    }
}

impl<'a> Iterator for Forgotten<'a> {
    type Item = ForgottenView<'a>;

    fn next(&mut self) -> Option<ForgottenView<'a>> {
        self.read().expect(CHECKED)
    }
}

#[derive(Clone, Debug)]
pub struct ForgottenView<'a> {
    pub topic: TopicRef<'a>,
    pub partitions: Numbers<'a>,
}

#[derive(Clone, Debug)]
pub struct Numbers<'a> {
    reader: Reader<'a>,
    left: usize,
}

impl Iterator for Numbers<'_> {
    type Item = i32;

    fn next(&mut self) -> Option<i32> {
        self.left = self.left.checked_sub(1)?;
        Some(self.reader.int32().expect(CHECKED))
    }
}
