//! A zero-copy view of a Produce request, and the encoder for its response.

use bytes::Bytes;
use types::size::ByteCount;

use super::message::{PartitionData, Request, TOPIC_ID_VERSION};
use crate::Malformed;
use crate::messages::topic::TopicRef;
use crate::primitive::{Checkpoint, Layout, Reader, Text};
use crate::schema::{Message, Structure, layout};

const CHECKED: &str = "the whole structure was walked when the view was made";

/// A Produce request that is read in place from its frame. [`Self::parse`] validates the whole
/// body, so iterating over it cannot fail.
#[derive(Clone, Debug)]
pub struct RequestView {
    body: Bytes,
    layout: Layout,
    transactional_id: Option<Text>,
    acks: i16,
    timeout_ms: i32,
    topics_start: Checkpoint,
    topic_count: usize,
}

impl RequestView {
    /// Validates a request body in one pass, without allocating, copying or inspecting the records.
    /// Trailing bytes are ignored. Fails if the body is malformed or the version is not supported.
    pub fn parse(body: Bytes, version: i16) -> Result<Self, Malformed> {
        let mut reader = Reader::new(&body, ByteCount::ZERO);
        let layout = layout(Request::KEY.api(), version)
            .ok_or_else(|| reader.malformed("a version that is served"))?;
        let transactional_id = reader.nullable_text(layout.flexible)?;
        let acks = reader.int16()?;
        let timeout_ms = reader.int32()?;
        let element_size_min = TopicRef::size_min(layout, TOPIC_ID_VERSION) + 1;
        let topic_count = reader.count(layout.flexible, element_size_min)?;
        let topics_start = reader.checkpoint();
        let mut topics = Topics::new(reader, layout, topic_count);
        while topics.read()?.is_some() {}
        let mut reader = topics.reader;
        reader.skip_tagged_fields(layout.flexible)?;
        Ok(Self {
            body,
            layout,
            transactional_id,
            acks,
            timeout_ms,
            topics_start,
            topic_count,
        })
    }

    pub(super) fn layout(&self) -> Layout {
        self.layout
    }

    pub fn version(&self) -> i16 {
        self.layout.version
    }

    pub fn transactional_id(&self) -> Option<&str> {
        self.transactional_id.as_deref()
    }

    /// Returns the raw `acks` value, which is not validated.
    pub fn acks(&self) -> i16 {
        self.acks
    }

    /// Returns the time that the broker may wait for replication. The value is not validated.
    pub fn timeout_ms(&self) -> i32 {
        self.timeout_ms
    }

    /// Iterates over the topics in request order.
    pub fn topics(&self) -> Topics<'_> {
        let reader = Reader::resume(&self.body, self.topics_start).expect(CHECKED);
        Topics::new(reader, self.layout, self.topic_count)
    }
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

    fn read(&mut self) -> Result<Option<Topic<'a>>, Malformed> {
        if let Some(unread) = self.unread.take() {
            self.skip_partitions(unread)?;
        }
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        let topic = TopicRef::decode(&mut self.reader, self.layout, TOPIC_ID_VERSION)?;
        let element_size_min = PartitionData::fields_size_min(self.layout);
        let count = self.reader.count(self.layout.flexible, element_size_min)?;
        self.unread = Some(count);
        let partitions = Partitions {
            reader: self.reader.clone(),
            layout: self.layout,
            left: count,
        };
        Ok(Some(Topic { topic, partitions }))
    }

    fn skip_partitions(&mut self, count: usize) -> Result<(), Malformed> {
        for _ in 0..count {
            self.reader.int32()?;
            self.reader.skip_records(self.layout.flexible)?;
            self.reader.skip_tagged_fields(self.layout.flexible)?;
        }
        self.reader.skip_tagged_fields(self.layout.flexible)
    }
}

impl<'a> Iterator for Topics<'a> {
    type Item = Topic<'a>;

    fn next(&mut self) -> Option<Topic<'a>> {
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
pub struct Topic<'a> {
    pub topic: TopicRef<'a>,
    pub partitions: Partitions<'a>,
}

#[derive(Clone, Debug)]
pub struct Partitions<'a> {
    reader: Reader<'a>,
    layout: Layout,
    left: usize,
}

/// One partition of a Produce request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The raw partition index, which is not validated.
    pub index: i32,
    /// The unvalidated records, which share the memory of the frame.
    pub records: Option<Bytes>,
}

impl Partitions<'_> {
    fn read(&mut self) -> Result<Partition, Malformed> {
        let index = self.reader.int32()?;
        let records = self.reader.nullable_bytes(self.layout.flexible)?;
        self.reader.skip_tagged_fields(self.layout.flexible)?;
        Ok(Partition { index, records })
    }
}

impl Iterator for Partitions<'_> {
    type Item = Partition;

    fn next(&mut self) -> Option<Partition> {
        self.left = self.left.checked_sub(1)?;
        Some(self.read().expect(CHECKED))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Partitions<'_> {}
