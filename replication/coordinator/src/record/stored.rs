//! Converts records to and from their key and value bytes.

use types::primitive::{CLASSIC, Reader, Writer};
use types::{PartitionIndex, TopicName};

use crate::record::consumer::{self, ConsumerRecord};
use crate::record::field::Malformed;
use crate::record::group::GroupMetadata;
use crate::record::offset::CommittedOffset;
use crate::record::share_group::{self, ShareRecord};
use crate::text::GroupId;

/// A state change. A record supersedes all earlier records with the same key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A group's committed offset for one partition.
    Offset {
        group: GroupId,
        topic: TopicName,
        partition: PartitionIndex,
        /// `None` is a tombstone.
        value: Option<CommittedOffset>,
    },
    /// A generation of a group.
    Group {
        group: GroupId,
        /// `None` is a tombstone.
        value: Option<GroupMetadata>,
    },
    /// A part of a group that uses the consumer protocol.
    Consumer {
        group: GroupId,
        record: ConsumerRecord,
    },
    /// A part of a share group.
    Share { group: GroupId, record: ShareRecord },
}

/// An encoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBytes {
    pub key: Vec<u8>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
}

/// A record could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Every record in this log must have a key.
    #[error("a coordinator record without a key")]
    KeyMissing,
    #[error("the key of a coordinator record of kind {kind} is damaged")]
    Key {
        kind: i16,
        #[source]
        source: Malformed,
    },
    /// The value was written by a newer release.
    #[error("version {version} of coordinator record kind {kind} is not supported")]
    UnknownVersion { kind: i16, version: i16 },
    #[error("the value of a coordinator record of kind {kind} version {version} is damaged")]
    Value {
        kind: i16,
        version: i16,
        #[source]
        source: Malformed,
    },
}

/// Kafka's record types, which are the first field of every key.
mod kind {
    /// Offsets written by Kafka before 0.9. The key has the same fields.
    pub(super) const LEGACY_OFFSET: i16 = 0;
    pub(super) const OFFSET: i16 = 1;
    pub(super) const GROUP: i16 = 2;
}

/// The latest value version of offsets and classic groups. The other types have only version 0.
const VALUE_VERSION_NEWEST: i16 = 4;

impl Record {
    pub fn group(&self) -> &GroupId {
        match self {
            Self::Offset { group, .. }
            | Self::Group { group, .. }
            | Self::Consumer { group, .. }
            | Self::Share { group, .. } => group,
        }
    }

    /// Wraps a record of a group's membership.
    pub(crate) fn of_members(group: &GroupId, is_share: bool, record: ConsumerRecord) -> Self {
        let group = group.clone();
        if is_share {
            let record = ShareRecord::Membership(record);
            Self::Share { group, record }
        } else {
            Self::Consumer { group, record }
        }
    }

    pub fn encode(&self) -> RecordBytes {
        let mut key = Writer::with_capacity(64);
        let value = match self {
            Self::Offset {
                group,
                topic,
                partition,
                value,
            } => {
                key.int16(kind::OFFSET);
                key.str(group.as_str(), CLASSIC);
                key.str(topic.as_str(), CLASSIC);
                key.int32(partition.get());
                value.as_ref().map(CommittedOffset::encode)
            }
            Self::Group { group, value } => {
                key.int16(kind::GROUP);
                key.str(group.as_str(), CLASSIC);
                value.as_ref().map(GroupMetadata::encode)
            }
            Self::Consumer { group, record } => record.encode(group, &mut key),
            Self::Share { group, record } => record.encode(group, &mut key),
        };
        let key = key.finish();
        RecordBytes { key, value }
    }

    /// Decodes a record from untrusted bytes.
    ///
    /// Returns `None` for an unknown record type, which may belong to another group type or a newer
    /// release. Such records are skipped, as in Kafka.
    ///
    /// [`DecodeError::UnknownVersion`] means that a newer riverrun is required. Any other error
    /// means corruption.
    pub fn decode(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let mut reader = Reader::new(key.ok_or(DecodeError::KeyMissing)?);
        let kind = reader.int16().map_err(|error| DecodeError::Key {
            kind: -1,
            source: error.into(),
        })?;
        let damaged = |source| DecodeError::Key { kind, source };
        let record = match kind {
            kind::LEGACY_OFFSET | kind::OFFSET => {
                let (group, topic, partition) = offset_key(&mut reader).map_err(damaged)?;
                Self::Offset {
                    group,
                    topic,
                    partition,
                    value: decode_value(kind, value, CommittedOffset::decode)?,
                }
            }
            kind::GROUP => Self::Group {
                group: group_id(&mut reader).map_err(damaged)?,
                value: decode_value(kind, value, GroupMetadata::decode)?,
            },
            _ if consumer::KINDS.contains(&kind) => {
                let group = group_id(&mut reader).map_err(damaged)?;
                let key = ConsumerRecord::decode_key(kind, &mut reader).map_err(damaged)?;
                let record = decode_value(kind, value, |_, reader| key.with_value(reader))?;
                let record = record.unwrap_or(key);
                Self::Consumer { group, record }
            }
            _ if share_group::KINDS.contains(&kind) => {
                let group = group_id(&mut reader).map_err(damaged)?;
                let key = ShareRecord::decode_key(kind, &mut reader).map_err(damaged)?;
                let record = decode_value(kind, value, |_, reader| key.with_value(reader))?;
                let record = record.unwrap_or(key);
                Self::Share { group, record }
            }
            _ => return Ok(None),
        };
        reader.finish().map_err(|error| damaged(error.into()))?;
        Ok(Some(record))
    }
}

fn group_id(reader: &mut Reader<'_>) -> Result<GroupId, Malformed> {
    let text = reader.str(CLASSIC)?;
    text.parse().map_err(|_| Malformed::Field("group"))
}

fn offset_key(reader: &mut Reader<'_>) -> Result<(GroupId, TopicName, PartitionIndex), Malformed> {
    let group = group_id(reader)?;
    let topic = reader.str(CLASSIC)?;
    let topic = topic.parse().map_err(|_| Malformed::Field("topic"))?;
    let partition = PartitionIndex::new(reader.int32()?);
    let partition = partition.ok_or(Malformed::Field("partition"))?;
    Ok((group, topic, partition))
}

fn decode_value<T>(
    kind: i16,
    value: Option<&[u8]>,
    decode: impl FnOnce(i16, &mut Reader<'_>) -> Result<T, Malformed>,
) -> Result<Option<T>, DecodeError> {
    let Some(bytes) = value else {
        return Ok(None);
    };
    let mut reader = Reader::new(bytes);
    let version = reader.int16().map_err(|error| DecodeError::Value {
        kind,
        version: -1,
        source: error.into(),
    })?;
    let newest = if kind <= kind::GROUP {
        VALUE_VERSION_NEWEST
    } else {
        0
    };
    if !(0..=newest).contains(&version) {
        return Err(DecodeError::UnknownVersion { kind, version });
    }
    let decoded = decode(version, &mut reader);
    let whole = decoded.and_then(|value| Ok(reader.finish().map(|()| value)?));
    whole.map(Some).map_err(|source| DecodeError::Value {
        kind,
        version,
        source,
    })
}
