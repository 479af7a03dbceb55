//! A zero-copy view of a Produce request, and the encoder for its response.

use bytes::Bytes;
use types::size::ByteCount;

use super::message::{LEADER_VERSION, PartitionData, PartitionResponse, Request, TOPIC_ID_VERSION};
use crate::api::ApiKey;
use crate::messages::leader::{NodeEndpoint, end_with_endpoints};
use crate::messages::topic::{PartitionEntry, TopicArray, TopicView, Topics};
use crate::primitive::{Layout, Reader, Text, Writer};
use crate::schema::{Message, Structure, layout};
use crate::{Malformed, Unencodable};

/// A Produce request that is read in place from its frame. [`Self::parse`] validates the whole
/// body, so iterating over it cannot fail.
#[derive(Clone, Debug)]
pub struct RequestView {
    body: Bytes,
    layout: Layout,
    transactional_id: Option<Text>,
    acks: i16,
    timeout_ms: i32,
    topics: TopicArray<Partition>,
}

impl RequestView {
    /// Validates a request body in one pass, without allocating, copying or inspecting the records.
    /// Trailing bytes are ignored. Fails if the body is malformed or the version is not supported.
    pub fn parse(body: Bytes, version: i16) -> Result<Self, Malformed> {
        let mut reader = Reader::new(&body, ByteCount::ZERO);
        let layout = layout(Request::KEY.api(), version)
            .ok_or_else(|| reader.malformed("a supported version"))?;
        let transactional_id = reader.nullable_text(layout.flexible)?;
        let acks = reader.int16()?;
        let timeout_ms = reader.int32()?;
        let topics = TopicArray::parse(&mut reader, layout)?;
        reader.skip_tagged_fields(layout.flexible)?;
        Ok(Self {
            body,
            layout,
            transactional_id,
            acks,
            timeout_ms,
            topics,
        })
    }

    pub fn version(&self) -> i16 {
        self.layout.version
    }

    /// Returns the size of the request's body.
    pub fn size(&self) -> ByteCount {
        ByteCount::of(&self.body)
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

    /// Returns the number of partitions in all topics, including duplicates.
    pub fn partition_count(&self) -> usize {
        self.topics.partition_count
    }

    /// Iterates over the topics in request order.
    pub fn topics(&self) -> Topics<'_, Partition> {
        self.topics.topics(&self.body, self.layout)
    }

    /// Returns a copy of the request that has no records and shares no memory with the frame.
    #[must_use]
    pub fn without_records(&self) -> Self {
        let body = self.encode_without_records();
        let body = body.expect("what was decoded can be encoded").into_bytes();
        Self::parse(body, self.version()).expect("the body was just encoded")
    }

    fn encode_without_records(&self) -> Result<Writer, Unencodable> {
        let (layout, flexible) = (self.layout, self.layout.flexible);
        let mut writer = Writer::with_capacity(64);
        writer.nullable_string(self.transactional_id(), flexible)?;
        writer.int16(self.acks);
        writer.int32(self.timeout_ms);
        let topics = self.topics();
        writer.nullable_count(Some(topics.len()), flexible)?;
        for topic in topics {
            topic.topic.encode(&mut writer, layout)?;
            writer.nullable_count(Some(topic.partitions.len()), flexible)?;
            for partition in topic.partitions {
                writer.int32(partition.index);
                // Null bytes have the same encoding as a null array.
                writer.nullable_count(None, flexible)?;
                writer.no_tagged_fields(flexible);
            }
            writer.no_tagged_fields(flexible);
        }
        writer.no_tagged_fields(flexible);
        Ok(writer)
    }

    /// Encodes the response body into a single buffer, identifying topics the same way as the
    /// request.
    ///
    /// `outcomes` must have one entry for each partition of the request, in request order across
    /// all topics. Panics otherwise. Fails if an error message is longer than 32,767 bytes.
    pub fn encode_response(
        &self,
        outcomes: &[PartitionResponse],
        throttle_time_ms: i32,
        node_endpoints: &[NodeEndpoint],
    ) -> Result<Writer, Unencodable> {
        let layout = self.layout;
        let mut writer =
            Writer::with_capacity(64 + 48 * outcomes.len()).for_response(ApiKey::Produce);
        let mut left = outcomes.iter();
        let topics = self.topics();
        writer.nullable_count(Some(topics.len()), layout.flexible)?;
        for topic in topics {
            topic.topic.encode(&mut writer, layout)?;
            writer.nullable_count(Some(topic.partitions.len()), layout.flexible)?;
            for partition in topic.partitions {
                let outcome = left.next().expect("an outcome for every partition");
                assert_eq!(outcome.index, partition.index, "outcomes in request order");
                outcome.encode_fields(&mut writer, layout)?;
            }
            writer.no_tagged_fields(layout.flexible);
        }
        assert!(left.next().is_none(), "a partition for every outcome");
        writer.int32(throttle_time_ms);
        end_with_endpoints(&mut writer, node_endpoints, LEADER_VERSION, layout)?;
        Ok(writer)
    }
}

/// One topic of a Produce request.
pub type Topic<'a> = TopicView<'a, Partition>;

/// One partition of a Produce request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The raw partition index, which is not validated.
    pub index: i32,
    /// The unvalidated records, which share the memory of the frame.
    pub records: Option<Bytes>,
}

impl PartitionEntry for Partition {
    const TOPIC_ID_VERSION: i16 = TOPIC_ID_VERSION;

    fn entry_size_min(layout: Layout) -> usize {
        PartitionData::fields_size_min(layout)
    }

    #[inline]
    fn read_entry(reader: &mut Reader<'_>, layout: Layout) -> Result<Self, Malformed> {
        let index = reader.int32()?;
        let records = reader.nullable_bytes(layout.flexible)?;
        reader.skip_tagged_fields(layout.flexible)?;
        Ok(Self { index, records })
    }

    /// Avoids the reference count update that slicing the records would cost.
    #[inline]
    fn skip_entry(reader: &mut Reader<'_>, layout: Layout) -> Result<(), Malformed> {
        reader.int32()?;
        reader.skip_records(layout.flexible)?;
        reader.skip_tagged_fields(layout.flexible)
    }
}
