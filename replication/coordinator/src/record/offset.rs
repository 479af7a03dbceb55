//! The value of an offset commit record.

use std::collections::BTreeMap;

use types::primitive::{CLASSIC, FLEXIBLE, Reader, Writer};
use types::{LeaderEpoch, PartitionIndex, TimestampMs, TopicId, TopicName};

use crate::record::field::Malformed;
use crate::text::{GroupId, Text};

/// The committed offsets of one group.
pub type Offsets = BTreeMap<TopicName, BTreeMap<PartitionIndex, CommittedOffset>>;

/// A group's committed offset for one partition.
///
/// Invariant: if `expire_at` is set, there are no epochs and no topic ID. Only version 1 of the
/// record stores an expiry time, and that version lacks these fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset to read. The client's value is not validated.
    pub offset: i64,
    /// The leader epoch of the last consumed record, if the client sent it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The partition's leader epoch at the time of the commit. Releases up to 0.8.0 stored none.
    pub committed_in: Option<LeaderEpoch>,
    /// An arbitrary string supplied by the client.
    pub metadata: Text,
    pub committed_at: TimestampMs,
    /// The expiry time, if the client set a retention time (OffsetCommit versions 2 to 4).
    pub expire_at: Option<TimestampMs>,
    /// [`TopicId::ZERO`] if the ID was unknown.
    pub topic_id: TopicId,
}

/// The tag of the topic ID in version 4.
const TOPIC_ID_TAG: u32 = 0;

/// Kafka's tools and earlier releases skip tags that they do not know.
const COMMITTED_IN_TAG: u32 = 10_000;

/// The number of metadata bytes that add 1 to the weight of an offset.
const METADATA_BYTES_PER_WEIGHT: usize = 256;

/// Returns how much an offset with this metadata counts towards `Settings::offsets_max`. Long
/// metadata weighs more, so that the limit also bounds memory.
pub(crate) fn offset_weight(metadata: &Text) -> usize {
    1 + metadata.as_str().len() / METADATA_BYTES_PER_WEIGHT
}

/// An upper bound for the size of a record in a batch, excluding names and metadata.
const OVERHEAD: usize = 64;

/// Estimates the size of an offset record or its tombstone in a batch.
pub(crate) fn written_bytes(group: &GroupId, topic: &TopicName, metadata: &str) -> usize {
    OVERHEAD + group.as_str().len() + topic.as_str().len() + metadata.len()
}

impl CommittedOffset {
    pub(crate) fn weight(&self) -> usize {
        offset_weight(&self.metadata)
    }

    /// Returns the leader epoch of the log to which the offset refers, if the partition may have
    /// lost records since. `unclean_epoch` is the last epoch that began with such a loss.
    pub fn epoch_before_loss(&self, unclean_epoch: Option<LeaderEpoch>) -> Option<LeaderEpoch> {
        // The consumer's own epoch also exposes a commit that arrives after the loss. Sarama sends 0
        // when it knows none.
        let consumed_in = self.leader_epoch.filter(|&it| it > LeaderEpoch::ZERO);
        let epoch = consumed_in.or(self.committed_in);
        epoch.filter(|_| epoch < unclean_epoch)
    }

    /// Encodes version 4, or version 1 if the offset has its own expiry time, as Kafka 4.3 does.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::with_capacity(56 + self.metadata.as_str().len());
        if let Some(expire_at) = self.expire_at {
            assert_eq!(self.check(), Ok(()));
            writer.int16(1);
            writer.int64(self.offset);
            writer.str(self.metadata.as_str(), CLASSIC);
            writer.int64(self.committed_at.0);
            writer.int64(expire_at.0);
            return writer.finish();
        }
        writer.int16(4);
        writer.int64(self.offset);
        writer.int32(self.leader_epoch.map_or(-1, LeaderEpoch::get));
        writer.str(self.metadata.as_str(), FLEXIBLE);
        writer.int64(self.committed_at.0);
        let topic_id = (!self.topic_id.is_zero()).then_some(&self.topic_id.0[..]);
        let epoch = self.committed_in.map(|it| it.get().to_be_bytes());
        let epoch = epoch.as_ref().map(|it| &it[..]);
        writer.tagged_fields(&[(TOPIC_ID_TAG, topic_id), (COMMITTED_IN_TAG, epoch)]);
        writer.finish()
    }

    /// Checks the invariant after decoding.
    pub(crate) fn check(&self) -> Result<(), Malformed> {
        let bare = self.leader_epoch.or(self.committed_in).is_none() && self.topic_id.is_zero();
        if self.expire_at.is_none() || bare {
            Ok(())
        } else {
            Err(Malformed::Field("expiry"))
        }
    }

    /// Decodes versions 0 to 4. The caller has already read the version field.
    pub(crate) fn decode(version: i16, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let offset = reader.int64()?;
        let leader_epoch = match version {
            3.. => LeaderEpoch::new(reader.int32()?),
            _ => None,
        };
        let metadata = reader.str(version >= 4)?;
        let committed_at = TimestampMs(reader.int64()?);
        let expire_at = match version {
            1 => Some(TimestampMs(reader.int64()?)).filter(|&at| at != TimestampMs::NONE),
            _ => None,
        };
        let committed_in = match version {
            4.. => reader.clone().tagged_field(COMMITTED_IN_TAG)?,
            _ => None,
        };
        let committed_in = committed_in.map(|it| Reader::new(it).int32()).transpose()?;
        let topic_id = match version {
            4.. => match reader.tagged_field(TOPIC_ID_TAG)? {
                Some(field) => {
                    let mut field = Reader::new(field);
                    let id = TopicId(field.array()?);
                    field.finish()?;
                    id
                }
                None => TopicId::ZERO,
            },
            _ => TopicId::ZERO,
        };
        Ok(Self {
            offset,
            leader_epoch,
            committed_in: committed_in.and_then(LeaderEpoch::new),
            metadata: metadata.parse().map_err(|_| Malformed::Field("metadata"))?,
            committed_at,
            expire_at,
            topic_id,
        })
    }
}
