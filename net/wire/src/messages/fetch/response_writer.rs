//! Encodes a Fetch response without copying its records, which stay in the caller's payloads.

use super::message::{
    AbortedTransaction, ENDPOINTS_VERSION, EpochEndOffset, Request, TOPIC_ID_VERSION,
};
use crate::Unencodable;
use crate::frame::Part;
use crate::messages::leader::{LeaderIdAndEpoch, NodeEndpoint, end_with_endpoints};
use crate::messages::topic::TopicRef;
use crate::primitive::{Layout, Writer};
use crate::schema::{Message, Structure, Value, layout};

/// The usual size of a partition without its records.
const PARTITION_SIZE: usize = 48;

/// The fields of a response that precede the topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseHead {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    /// The fetch session ID, or 0 for no session.
    pub session_id: i32,
}

/// The fields of a partition response other than its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionHead {
    pub index: i32,
    pub error_code: i16,
    /// Set to -1 on error.
    pub high_watermark: i64,
    /// The end offset for `read_committed` consumers, or -1 if unknown.
    pub last_stable_offset: i64,
    /// Set to -1 if unknown.
    pub log_start_offset: i64,
    /// The aborted transactions among the returned records. `None` for `read_uncommitted`.
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    /// The replica that the client should fetch from instead, or -1 for none.
    pub preferred_read_replica: i32,
    /// The point at which a follower's log diverges from the leader's.
    pub diverging_epoch: EpochEndOffset,
    /// The current leader, sent with `NOT_LEADER_OR_FOLLOWER`.
    pub current_leader: LeaderIdAndEpoch,
}

impl Default for PartitionHead {
    fn default() -> Self {
        Self {
            index: 0,
            error_code: 0,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            aborted_transactions: None,
            preferred_read_replica: -1,
            diverging_epoch: EpochEndOffset::default(),
            current_leader: LeaderIdAndEpoch::default(),
        }
    }
}

/// A payload to insert at position `at_bytes` of the writer's output.
#[derive(Debug)]
struct InsertedPayload<P> {
    at_bytes: usize,
    payload: P,
    size: usize,
}

/// Encodes a response in a single pass, as a list of parts.
///
/// `P` is any payload that the caller can send, such as memory or a file range.
///
/// Invariants:
/// 1. An array's length precedes its elements, so the caller declares each count first. Assertions
///    check that exactly that many topics and partitions follow.
#[derive(Debug)]
pub struct ResponseWriter<P> {
    layout: Layout,
    writer: Writer,
    payloads: Vec<InsertedPayload<P>>,
    topics_left: usize,
    partitions_left: usize,
}

impl<P> ResponseWriter<P> {
    /// Starts a response with `topic_count` topics. Fails if `version` is not supported.
    pub fn new(version: i16, head: ResponseHead, topic_count: usize) -> Result<Self, Unencodable> {
        let api = Request::KEY.api();
        let layout = layout(api, version).ok_or(Unencodable::NoVersion {
            message: api.name,
            version,
        })?;
        let mut writer = Writer::with_capacity(256).for_response(Request::KEY);
        writer.int32(head.throttle_time_ms);
        if version >= 7 {
            writer.int16(head.error_code);
            writer.int32(head.session_id);
        }
        writer.nullable_count(Some(topic_count), layout.flexible)?;
        Ok(Self {
            layout,
            writer,
            payloads: Vec::new(),
            topics_left: topic_count,
            partitions_left: 0,
        })
    }

    /// Reserves memory for this many partitions and payloads.
    pub fn reserve(&mut self, partitions: usize, payloads: usize) {
        self.writer.reserve(partitions * PARTITION_SIZE);
        self.payloads.reserve(payloads);
    }

    /// Starts a topic with `partition_count` partitions.
    ///
    /// Panics if the previous topic is incomplete, if there are more topics than declared, or if
    /// `topic` is a name where the version requires an ID or vice versa.
    pub fn topic(
        &mut self,
        topic: &TopicRef<'_>,
        partition_count: usize,
    ) -> Result<(), Unencodable> {
        assert_eq!(self.partitions_left, 0, "the previous topic is complete"); // invariant 1
        assert!(self.topics_left > 0, "no more topics than declared"); // invariant 1
        let by_id = self.layout.version >= TOPIC_ID_VERSION;
        assert_eq!(
            by_id,
            matches!(topic, TopicRef::Id(_)),
            "the topic reference matches the version"
        );
        self.topics_left -= 1;
        self.partitions_left = partition_count;
        topic.encode(&mut self.writer, self.layout)?;
        self.writer
            .nullable_count(Some(partition_count), self.layout.flexible)?;
        self.end_topic_if_complete();
        Ok(())
    }

    /// Writes one partition of the current topic. `records` holds the payloads in offset order,
    /// each with its size in bytes. Panics if there are more partitions than declared.
    pub fn partition(
        &mut self,
        head: &PartitionHead,
        records: impl IntoIterator<Item = (P, usize)>,
    ) -> Result<(), Unencodable> {
        assert!(self.partitions_left > 0, "no more partitions than declared"); // invariant 1
        self.partitions_left -= 1;
        self.write_head(head)?;
        let before = self.payloads.len();
        let inserted = records.into_iter().map(|(payload, size)| InsertedPayload {
            at_bytes: 0,
            payload,
            size,
        });
        self.payloads.extend(inserted.filter(|it| it.size > 0));
        let (_, added) = self.payloads.split_at_mut(before);
        let size = added.iter().map(|it| it.size).sum();
        (self.writer).nullable_count(Some(size), self.layout.flexible)?;
        for payload in added {
            payload.at_bytes = self.writer.size();
        }
        self.write_tagged_fields(head)?;
        self.end_topic_if_complete();
        Ok(())
    }

    /// Finishes the response, and converts each part. Panics if any declared topic or partition was not written.
    pub fn finish<T>(
        mut self,
        node_endpoints: &[NodeEndpoint],
        convert: impl Fn(Part<P>) -> T,
    ) -> Result<Vec<T>, Unencodable> {
        assert_eq!(self.topics_left, 0, "as many topics as declared"); // invariant 1
        assert_eq!(self.partitions_left, 0, "the last topic is complete"); // invariant 1
        end_with_endpoints(
            &mut self.writer,
            node_endpoints,
            ENDPOINTS_VERSION,
            self.layout,
        )?;
        let mut parts = Vec::with_capacity(2 * self.payloads.len() + 1);
        let mut rest = self.writer.into_bytes();
        let mut start = 0;
        for inserted in self.payloads {
            if inserted.at_bytes > start {
                parts.push(convert(Part::Bytes(
                    rest.split_to(inserted.at_bytes - start),
                )));
                start = inserted.at_bytes;
            }
            parts.push(convert(Part::Payload(inserted.payload, inserted.size)));
        }
        if !rest.is_empty() {
            parts.push(convert(Part::Bytes(rest)));
        }
        Ok(parts)
    }

    fn end_topic_if_complete(&mut self) {
        if self.partitions_left == 0 {
            self.writer.no_tagged_fields(self.layout.flexible);
        }
    }

    fn write_head(&mut self, head: &PartitionHead) -> Result<(), Unencodable> {
        let (writer, version) = (&mut self.writer, self.layout.version);
        writer.int32(head.index);
        writer.int16(head.error_code);
        writer.adapt_error_code(version);
        writer.int64(head.high_watermark);
        writer.int64(head.last_stable_offset);
        if version >= 5 {
            writer.int64(head.log_start_offset);
        }
        head.aborted_transactions.encode(writer, self.layout)?;
        if version >= 11 {
            writer.int32(head.preferred_read_replica);
        }
        Ok(())
    }

    fn write_tagged_fields(&mut self, head: &PartitionHead) -> Result<(), Unencodable> {
        if !self.layout.flexible {
            return Ok(());
        }
        let diverges = head.diverging_epoch != EpochEndOffset::default();
        let has_leader = head.current_leader != LeaderIdAndEpoch::default();
        self.writer
            .varint(u32::from(diverges) + u32::from(has_leader));
        if diverges {
            write_tagged(&mut self.writer, 0, &head.diverging_epoch, self.layout)?;
        }
        if has_leader {
            write_tagged(&mut self.writer, 1, &head.current_leader, self.layout)?;
        }
        Ok(())
    }
}

fn write_tagged<S: Structure>(
    writer: &mut Writer,
    tag: u32,
    structure: &S,
    layout: Layout,
) -> Result<(), Unencodable> {
    let mut field = Writer::new();
    structure.encode_fields(&mut field, layout)?;
    writer.tagged_field(tag, field)
}
