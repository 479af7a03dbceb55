//! Reads the snapshots of release 0.1.0, which deleted the start of the log after writing one.
//!
//! A snapshot is a 32-byte header (magic, version, checksum, length and end offset) followed by an
//! rkyv archive. All of it is treated as untrusted input. See docs/formats/coordinator_record.md.

use rkyv::util::AlignedVec;
use rkyv::{Archive, Deserialize};
use types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};

use crate::persistent::{PersistentGroup, PersistentState};
use crate::record::{CommittedOffset, GroupMetadata, Malformed, MemberMetadata, parsed};
use crate::text::Blob;

const MAGIC: [u8; 8] = *b"rr-group";
/// The only version ever written.
const VERSION: u32 = 1;
/// The header size, which is a multiple of the archive's alignment.
const HEADER_SIZE: usize = 32;

/// A snapshot could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("not a coordinator snapshot: the magic number is wrong")]
    NotASnapshot,
    /// The snapshot was written by a newer release.
    #[error("coordinator snapshot version {version} is not supported")]
    UnknownVersion { version: u32 },
    #[error("a coordinator snapshot has {got} bytes instead of {want}")]
    Length {
        /// The length in the header.
        want: u64,
        /// The actual length.
        got: usize,
    },
    #[error("the checksum of a coordinator snapshot is {got:08x}, not {want:08x}")]
    Checksum {
        /// The checksum in the header.
        want: u32,
        /// The computed checksum.
        got: u32,
    },
    /// The archive failed rkyv's validation.
    #[error("the coordinator snapshot is damaged")]
    Damaged(#[source] rkyv::rancor::Error),
    /// A field has an invalid value.
    #[error("the coordinator snapshot is inconsistent")]
    Field(#[from] Malformed),
}

#[derive(Archive, Deserialize)]
struct StateV1 {
    groups: Vec<GroupV1>,
}

#[derive(Archive, Deserialize)]
struct GroupV1 {
    id: String,
    metadata: Option<MetadataV1>,
    offsets: Vec<OffsetV1>,
}

#[derive(Archive, Deserialize)]
struct MetadataV1 {
    protocol_type: Option<String>,
    generation: i32,
    protocol: Option<String>,
    leader: Option<String>,
    since_ms: Option<i64>,
    members: Vec<MemberV1>,
}

#[derive(Archive, Deserialize)]
struct MemberV1 {
    member: String,
    instance: Option<String>,
    client_id: String,
    client_host: String,
    rebalance_timeout_ms: i32,
    session_timeout_ms: i32,
    subscription: Vec<u8>,
    assignment: Vec<u8>,
}

#[derive(Archive, Deserialize)]
struct OffsetV1 {
    topic: String,
    partition: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: String,
    committed_at_ms: i64,
    expire_at_ms: Option<i64>,
    topic_id: [u8; 16],
}

/// Decodes an untrusted snapshot. Returns the state and the first offset that it does not cover.
pub(crate) fn decode(bytes: &[u8]) -> Result<(PersistentState, Offset), SnapshotError> {
    let Some((header, archive)) = bytes.split_first_chunk::<HEADER_SIZE>() else {
        return Err(SnapshotError::NotASnapshot);
    };
    let (magic, header) = split::<8>(header);
    let (version, header) = split::<4>(header);
    let (want, header) = split::<4>(header);
    let (length, header) = split::<8>(header);
    let (end, _) = split::<8>(header);
    if magic != MAGIC {
        return Err(SnapshotError::NotASnapshot);
    }
    let version = u32::from_le_bytes(version);
    if version != VERSION {
        return Err(SnapshotError::UnknownVersion { version });
    }
    let length = u64::from_le_bytes(length);
    if usize::try_from(length) != Ok(archive.len()) {
        return Err(SnapshotError::Length {
            want: length,
            got: archive.len(),
        });
    }
    let end = Offset::new(i64::from_le_bytes(end)).ok_or(Malformed::Field("end"))?;
    let want = u32::from_le_bytes(want);
    let got = checksum(length, end, archive);
    if want != got {
        return Err(SnapshotError::Checksum { want, got });
    }
    // rkyv reads the archive in place, so it must be aligned.
    let mut aligned: AlignedVec = AlignedVec::with_capacity(archive.len());
    aligned.extend_from_slice(archive);
    let state = rkyv::from_bytes::<StateV1, rkyv::rancor::Error>(&aligned)
        .map_err(SnapshotError::Damaged)?;
    let mut persistent = PersistentState::default();
    for group in state.groups {
        let id = parsed(&group.id)?;
        if !persistent.restore(&id, PersistentGroup::try_from(group)?) {
            return Err(Malformed::Field("groups").into());
        }
    }
    Ok((persistent, end))
}

/// The checksum covers everything except the magic number and the version.
fn checksum(length: u64, end: Offset, archive: &[u8]) -> u32 {
    let sum = crc32c::crc32c(&length.to_le_bytes());
    let sum = crc32c::crc32c_append(sum, &end.get().to_le_bytes());
    crc32c::crc32c_append(sum, archive)
}

/// Splits a field off the header, which must be long enough.
fn split<const N: usize>(header: &[u8]) -> ([u8; N], &[u8]) {
    let (field, rest) = header
        .split_first_chunk::<N>()
        .expect("the fields fit in the header");
    (*field, rest)
}

/// Maps -1 to `None`, because records use it for an unknown time.
fn known(ms: i64) -> Option<TimestampMs> {
    Some(TimestampMs(ms)).filter(|&at| at != TimestampMs::NONE)
}

impl TryFrom<MetadataV1> for GroupMetadata {
    type Error = Malformed;

    fn try_from(stored: MetadataV1) -> Result<Self, Malformed> {
        let mut members = Vec::with_capacity(stored.members.len());
        for member in stored.members {
            members.push(MemberMetadata {
                member: parsed(&member.member)?,
                instance: member.instance.as_deref().map(parsed).transpose()?,
                client_id: parsed(&member.client_id)?,
                client_host: parsed(&member.client_host)?,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: member.session_timeout_ms,
                subscription: Blob::from(member.subscription),
                assignment: Blob::from(member.assignment),
            });
        }
        let protocol_type = stored.protocol_type.filter(|text| !text.is_empty());
        let group = Self {
            protocol_type: protocol_type.as_deref().map(parsed).transpose()?,
            generation: stored.generation,
            protocol: stored.protocol.as_deref().map(parsed).transpose()?,
            leader: stored.leader.as_deref().map(parsed).transpose()?,
            since: stored.since_ms.and_then(known),
            members,
        };
        group.check()?;
        Ok(group)
    }
}

impl TryFrom<GroupV1> for PersistentGroup {
    type Error = Malformed;

    fn try_from(stored: GroupV1) -> Result<Self, Malformed> {
        let metadata = stored.metadata.map(GroupMetadata::try_from).transpose()?;
        let mut group = Self {
            metadata,
            ..Self::default()
        };
        for offset in stored.offsets {
            let what = "offsets";
            let topic = parsed(&offset.topic)?;
            let partition = PartitionIndex::new(offset.partition).ok_or(Malformed::Field(what))?;
            let committed = CommittedOffset::try_from(offset)?;
            let partitions = group.offsets.entry(topic).or_default();
            if partitions.insert(partition, committed).is_some() {
                return Err(Malformed::Field(what));
            }
        }
        Ok(group)
    }
}

impl TryFrom<OffsetV1> for CommittedOffset {
    type Error = Malformed;

    fn try_from(stored: OffsetV1) -> Result<Self, Malformed> {
        let committed = Self {
            offset: stored.offset,
            leader_epoch: LeaderEpoch::new(stored.leader_epoch),
            committed_in: None,
            metadata: parsed(&stored.metadata)?,
            committed_at: TimestampMs(stored.committed_at_ms),
            expire_at: stored.expire_at_ms.and_then(known),
            topic_id: TopicId(stored.topic_id),
        };
        committed.check()?;
        Ok(committed)
    }
}
