//! The records of a group that uses the consumer protocol (KIP-848).

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

use types::primitive::{CLASSIC, FLEXIBLE, Reader, Writer};
use types::{PartitionIndex, TimestampMs, TopicId, TopicPartition};

use crate::record::field::{Malformed, parsed};
use crate::text::{Blob, GroupId, InstanceId, MemberId, Protocol, Text};

pub type Partitions = BTreeSet<TopicPartition>;

/// A list of topics, which the members that have the same one share.
pub type TopicNames = Arc<BTreeSet<Text>>;

/// Partitions, each with the member epoch at which it was assigned.
pub type Owned = BTreeMap<TopicPartition, i32>;

/// One key of a group and its value. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerRecord {
    Epoch(Option<GroupEpoch>),
    Member(MemberId, Option<Arc<Subscription>>),
    TargetEpoch(Option<TargetEpoch>),
    Target(MemberId, Option<Arc<Partitions>>),
    Current(MemberId, Option<Arc<CurrentAssignment>>),
    Pattern(Text, Option<Arc<Matches>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupEpoch {
    pub epoch: i32,
    /// A hash of the IDs and partition counts of the subscribed topics.
    pub topics_hash: i64,
}

/// The group epoch for which the target assignment was computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetEpoch {
    pub epoch: i32,
    pub computed_at: TimestampMs,
}

/// What a member has told the coordinator about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    pub instance: Option<InstanceId>,
    pub rack: Option<Text>,
    pub client_id: Text,
    pub client_host: Text,
    pub topics: TopicNames,
    /// Never empty.
    pub pattern: Option<Text>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<Text>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMember {
    pub session_timeout_ms: i32,
    pub protocols: Vec<Protocol>,
}

/// A member's progress towards its target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    #[default]
    Stable,
    /// The member must confirm that it has given up partitions.
    Unrevoked,
    /// The member waits for partitions that others still own.
    Unreleased,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentAssignment {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: Owned,
    pub revoking: Owned,
}

/// The topics that match a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Matches {
    pub topics: BTreeSet<Text>,
    pub resolved_at: TimestampMs,
}

const EPOCH: i16 = 3;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const PATTERN: i16 = 16;

/// The record types of this module.
pub(super) const KINDS: [i16; 6] = [EPOCH, MEMBER, TARGET_EPOCH, TARGET, CURRENT, PATTERN];

/// An upper bound for the size of a record or list entry, excluding its strings.
const OVERHEAD: usize = 64;

impl Subscription {
    /// Returns the approximate memory without the list of topics.
    pub(crate) fn size_bytes(&self) -> usize {
        let optional = [&self.rack, &self.pattern, &self.assignor];
        let texts = optional.into_iter().flatten();
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let protocols = protocols.map(|it| OVERHEAD + it.name.as_str().len() + it.metadata.len());
        text_bytes(texts.chain([&self.client_id, &self.client_host]))
            + self.instance.as_ref().map_or(0, |it| it.as_str().len())
            + protocols.sum::<usize>()
    }
}

pub(crate) fn text_bytes<'a>(texts: impl IntoIterator<Item = &'a Text>) -> usize {
    texts.into_iter().map(|it| it.as_str().len() + 16).sum()
}

impl ConsumerRecord {
    /// Returns the approximate memory that the record takes while it is part of the state.
    pub(crate) fn size_bytes(&self) -> usize {
        let size = match self {
            Self::Member(id, Some(member)) => 3 * id.as_str().len() + member.size_bytes(),
            Self::Target(_, Some(target)) => 24 * target.len(),
            Self::Current(_, Some(it)) => 80 * (it.assigned.len() + it.revoking.len()),
            Self::Pattern(text, Some(matches)) => text.as_str().len() + text_bytes(&matches.topics),
            _ => return 0,
        };
        OVERHEAD + size
    }

    pub(crate) fn into_tombstone(self) -> Self {
        match self {
            Self::Epoch(_) => Self::Epoch(None),
            Self::Member(id, _) => Self::Member(id, None),
            Self::TargetEpoch(_) => Self::TargetEpoch(None),
            Self::Target(id, _) => Self::Target(id, None),
            Self::Current(id, _) => Self::Current(id, None),
            Self::Pattern(text, _) => Self::Pattern(text, None),
        }
    }

    /// Writes the key, and returns the value.
    pub(super) fn encode(&self, group: &GroupId, key: &mut Writer) -> Option<Vec<u8>> {
        let (kind, name) = match self {
            Self::Epoch(_) => (EPOCH, None),
            Self::Member(id, _) => (MEMBER, Some(id.as_str())),
            Self::TargetEpoch(_) => (TARGET_EPOCH, None),
            Self::Target(id, _) => (TARGET, Some(id.as_str())),
            Self::Current(id, _) => (CURRENT, Some(id.as_str())),
            Self::Pattern(text, _) => (PATTERN, Some(text.as_str())),
        };
        key.int16(kind);
        key.str(group.as_str(), CLASSIC);
        if let Some(name) = name {
            key.str(name, CLASSIC);
        }
        let mut value = Writer::default();
        let writer = &mut value;
        writer.int16(0);
        match self {
            Self::Epoch(it) => write_epoch(writer, it.as_ref()?.epoch, it.as_ref()?.topics_hash),
            Self::TargetEpoch(it) => {
                write_epoch(writer, it.as_ref()?.epoch, it.as_ref()?.computed_at.0);
            }
            Self::Member(_, member) => write_member(writer, member.as_ref()?),
            Self::Target(_, target) => {
                write_partitions(writer, target.as_ref()?.iter().map(|&it| (it, None)));
                writer.tagged_fields(&[]);
            }
            Self::Current(_, current) => {
                let current = current.as_ref()?;
                writer.int32(current.epoch);
                writer.int32(current.previous_epoch);
                writer.bytes(&[current.state as u8]);
                for owned in [&current.assigned, &current.revoking] {
                    write_partitions(writer, owned.iter().map(|(&it, &at)| (it, Some(at))));
                }
                writer.tagged_fields(&[]);
            }
            Self::Pattern(_, matches) => {
                let matches = matches.as_ref()?;
                write_texts(writer, &matches.topics);
                // Kafka stores the version of its metadata here.
                writer.int64(0);
                writer.int64(matches.resolved_at.0);
                writer.tagged_fields(&[]);
            }
        }
        Some(value.finish())
    }

    /// Reads what follows the group ID in a key of one of the [`KINDS`], and returns its tombstone.
    pub(super) fn decode_key(kind: i16, key: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match kind {
            EPOCH => Self::Epoch(None),
            TARGET_EPOCH => Self::TargetEpoch(None),
            MEMBER => Self::Member(parsed(key.str(CLASSIC)?)?, None),
            TARGET => Self::Target(parsed(key.str(CLASSIC)?)?, None),
            CURRENT => Self::Current(parsed(key.str(CLASSIC)?)?, None),
            _ => Self::Pattern(parsed(key.str(CLASSIC)?)?, None),
        })
    }

    /// Returns the record with the same key and the value in `reader`.
    pub(super) fn with_value(&self, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match self {
            Self::Epoch(_) => {
                let (epoch, topics_hash) = read_epoch(reader)?;
                Self::Epoch(Some(GroupEpoch { epoch, topics_hash }))
            }
            Self::TargetEpoch(_) => {
                let (epoch, time) = read_epoch(reader)?;
                let computed_at = TimestampMs(time);
                Self::TargetEpoch(Some(TargetEpoch { epoch, computed_at }))
            }
            Self::Member(id, _) => Self::Member(id.clone(), Some(Arc::new(read_member(reader)?))),
            Self::Target(id, _) => {
                let target = read_partitions(reader, 0)?.into_keys().collect();
                reader.tagged_field(0)?;
                Self::Target(id.clone(), Some(Arc::new(target)))
            }
            Self::Current(id, _) => {
                Self::Current(id.clone(), Some(Arc::new(read_current(reader)?)))
            }
            Self::Pattern(text, _) => {
                let topics = read_texts(reader)?;
                reader.int64()?;
                let resolved_at = TimestampMs(reader.int64()?);
                reader.tagged_field(0)?;
                let matches = Matches {
                    topics,
                    resolved_at,
                };
                Self::Pattern(text.clone(), Some(Arc::new(matches)))
            }
        })
    }
}

fn write_epoch(writer: &mut Writer, epoch: i32, tagged: i64) {
    writer.int32(epoch);
    writer.tagged_fields(&[(0, (tagged != 0).then_some(&tagged.to_be_bytes()))]);
}

fn read_epoch(reader: &mut Reader<'_>) -> Result<(i32, i64), Malformed> {
    let epoch = reader.int32()?;
    let tagged = reader.tagged_field(0)?;
    Ok((epoch, tagged.map_or(Ok(0), |it| Reader::new(it).int64())?))
}

fn write_member(writer: &mut Writer, member: &Subscription) {
    writer.nullable_str(member.instance.as_ref().map(InstanceId::as_str), FLEXIBLE);
    writer.nullable_str(member.rack.as_ref().map(Text::as_str), FLEXIBLE);
    writer.str(member.client_id.as_str(), FLEXIBLE);
    writer.str(member.client_host.as_str(), FLEXIBLE);
    write_texts(writer, &member.topics);
    writer.str(member.pattern.as_ref().map_or("", Text::as_str), FLEXIBLE);
    writer.int32(member.rebalance_timeout_ms);
    writer.nullable_str(member.assignor.as_ref().map(Text::as_str), FLEXIBLE);
    let classic = member.classic.as_ref().map(|classic| {
        let mut field = Writer::default();
        // A nullable structure starts with 1 if it is present.
        field.varint(1);
        field.int32(classic.session_timeout_ms);
        field.length(classic.protocols.len(), FLEXIBLE);
        for protocol in &classic.protocols {
            field.str(protocol.name.as_str(), FLEXIBLE);
            field.slice(&protocol.metadata, FLEXIBLE);
            field.tagged_fields(&[]);
        }
        field.tagged_fields(&[]);
        field.finish()
    });
    writer.tagged_fields(&[(0, classic.as_deref())]);
}

fn read_member(reader: &mut Reader<'_>) -> Result<Subscription, Malformed> {
    Ok(Subscription {
        instance: read_optional(reader)?,
        rack: read_optional(reader)?,
        client_id: parsed(reader.str(FLEXIBLE)?)?,
        client_host: parsed(reader.str(FLEXIBLE)?)?,
        topics: Arc::new(read_texts(reader)?),
        pattern: read_optional::<Text>(reader)?.filter(|it| !it.is_empty()),
        rebalance_timeout_ms: reader.int32()?,
        assignor: read_optional(reader)?,
        classic: match reader.tagged_field(0)? {
            Some([1, field @ ..]) => Some(read_classic(&mut Reader::new(field))?),
            _ => None,
        },
    })
}

fn read_classic(reader: &mut Reader<'_>) -> Result<ClassicMember, Malformed> {
    let session_timeout_ms = reader.int32()?;
    let mut protocols = Vec::new();
    for _ in 0..reader.count(FLEXIBLE, 1)? {
        protocols.push(Protocol {
            name: parsed(reader.str(FLEXIBLE)?)?,
            metadata: Blob::from(reader.slice(FLEXIBLE)?),
        });
        reader.tagged_field(0)?;
    }
    Ok(ClassicMember {
        session_timeout_ms,
        protocols,
    })
}

fn read_current(reader: &mut Reader<'_>) -> Result<CurrentAssignment, Malformed> {
    let epoch = reader.int32()?;
    let current = CurrentAssignment {
        epoch,
        previous_epoch: reader.int32()?,
        state: match reader.varint()? {
            0 => MemberState::Stable,
            1 => MemberState::Unrevoked,
            2 => MemberState::Unreleased,
            _ => return Err(Malformed::Field("state")),
        },
        assigned: read_partitions(reader, epoch.max(0))?,
        revoking: read_partitions(reader, epoch.max(0))?,
    };
    reader.tagged_field(0)?;
    Ok(current)
}

/// Writes sorted partitions, grouped by topic. Their epochs, if any, go into a tagged field.
pub(super) fn write_partitions(
    writer: &mut Writer,
    partitions: impl Iterator<Item = (TopicPartition, Option<i32>)>,
) {
    let partitions: Vec<_> = partitions.collect();
    let topics = || partitions.chunk_by(|left, right| left.0.topic == right.0.topic);
    writer.length(topics().count(), FLEXIBLE);
    for topic in topics() {
        let (first, first_epoch) = topic[0];
        writer.bytes(&first.topic.0);
        writer.length(topic.len(), FLEXIBLE);
        let mut epochs = Writer::default();
        epochs.length(topic.len(), FLEXIBLE);
        for (partition, epoch) in topic {
            writer.int32(partition.partition.get());
            epochs.int32(epoch.unwrap_or(0));
        }
        let epochs = first_epoch.map(|_| epochs.finish());
        writer.tagged_fields(&[(0, epochs.as_deref())]);
    }
}

/// Reads partitions. Those without a stored epoch get `default_epoch`.
pub(super) fn read_partitions(
    reader: &mut Reader<'_>,
    default_epoch: i32,
) -> Result<Owned, Malformed> {
    let numbers = |reader: &mut Reader<'_>| -> Result<Vec<i32>, Malformed> {
        let count = reader.count(FLEXIBLE, 1)?;
        (0..count).map(|_| Ok(reader.int32()?)).collect()
    };
    let mut owned = Owned::new();
    for _ in 0..reader.count(FLEXIBLE, 1)? {
        let topic = TopicId(reader.array()?);
        let indexes = numbers(reader)?;
        let epochs = match reader.tagged_field(0)? {
            None | Some([0]) => Vec::new(),
            Some(field) => numbers(&mut Reader::new(field))?,
        };
        let epochs = epochs.into_iter().chain(std::iter::repeat(default_epoch));
        for (index, epoch) in indexes.into_iter().zip(epochs) {
            let partition = PartitionIndex::new(index).ok_or(Malformed::Field("partition"))?;
            owned.insert(TopicPartition { topic, partition }, epoch);
        }
    }
    Ok(owned)
}

pub(super) fn write_texts(writer: &mut Writer, texts: &BTreeSet<Text>) {
    writer.length(texts.len(), FLEXIBLE);
    for text in texts {
        writer.str(text.as_str(), FLEXIBLE);
    }
}

pub(super) fn read_texts(reader: &mut Reader<'_>) -> Result<BTreeSet<Text>, Malformed> {
    let count = reader.count(FLEXIBLE, 1)?;
    let texts = (0..count).map(|_| parsed(reader.str(FLEXIBLE)?));
    texts.collect()
}

pub(super) fn read_optional<T: FromStr>(reader: &mut Reader<'_>) -> Result<Option<T>, Malformed> {
    reader.nullable_str(FLEXIBLE)?.map(parsed).transpose()
}
