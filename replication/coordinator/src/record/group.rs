//! The value of a group record: the members of one generation and their assignments.

use std::collections::BTreeSet;

use types::TimestampMs;
use types::primitive::{CLASSIC, Reader, Writer};

use crate::record::field::{Malformed, parsed};
use crate::text::{Blob, InstanceId, MemberId, Text};

/// The first version with the flexible encoding. It defines no tags.
const FLEXIBLE_VERSION: i16 = 4;

/// One generation of a group.
///
/// Invariants:
/// 1. Member IDs and instance IDs are unique, and members are sorted by ID.
/// 2. A group with members has a protocol.
/// 3. The generation is not negative.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    /// For example `consumer`. `None` until the first member joins.
    pub protocol_type: Option<Text>,
    /// Incremented by each rebalance.
    pub generation: i32,
    /// The protocol that the members elected.
    pub protocol: Option<Text>,
    /// The member that computes the assignments.
    pub leader: Option<MemberId>,
    /// The time of the group's last state change, if known.
    pub since: Option<TimestampMs>,
    pub members: Vec<MemberMetadata>,
}

/// One member of a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberMetadata {
    pub member: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    pub client_id: Text,
    pub client_host: Text,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The member's JoinGroup metadata for the elected protocol.
    pub subscription: Blob,
    pub assignment: Blob,
}

impl GroupMetadata {
    /// Returns the metadata of a group that has never had a member.
    pub(crate) fn unused(since: TimestampMs) -> Self {
        Self {
            protocol_type: None,
            generation: 0,
            protocol: None,
            leader: None,
            since: Some(since),
            members: Vec::new(),
        }
    }

    /// Encodes version 3, as Kafka 4.3 does.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.int16(3);
        writer.str(
            self.protocol_type.as_ref().map_or("", Text::as_str),
            CLASSIC,
        );
        writer.int32(self.generation);
        writer.nullable_str(self.protocol.as_ref().map(Text::as_str), CLASSIC);
        writer.nullable_str(self.leader.as_ref().map(MemberId::as_str), CLASSIC);
        writer.int64(self.since.unwrap_or(TimestampMs::NONE).0);
        writer.length(self.members.len(), CLASSIC);
        for member in &self.members {
            writer.str(member.member.as_str(), CLASSIC);
            writer.nullable_str(member.instance.as_ref().map(InstanceId::as_str), CLASSIC);
            writer.str(member.client_id.as_str(), CLASSIC);
            writer.str(member.client_host.as_str(), CLASSIC);
            writer.int32(member.rebalance_timeout_ms);
            writer.int32(member.session_timeout_ms);
            writer.slice(&member.subscription, CLASSIC);
            writer.slice(&member.assignment, CLASSIC);
        }
        writer.finish()
    }

    /// Decodes versions 0 to 4. The caller has already read the version field.
    pub(crate) fn decode(version: i16, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let flexible = version >= FLEXIBLE_VERSION;
        let protocol_type: Text = parsed(reader.str(flexible)?)?;
        let generation = reader.int32()?;
        let protocol = reader.nullable_str(flexible)?.map(parsed).transpose()?;
        let leader = reader.nullable_str(flexible)?.map(parsed).transpose()?;
        let since = match version {
            2.. => Some(TimestampMs(reader.int64()?)).filter(|&at| at != TimestampMs::NONE),
            _ => None,
        };
        let count = reader.count(flexible, 1)?;
        // The count is untrusted, so do not preallocate.
        let mut members = Vec::new();
        for _ in 0..count {
            members.push(MemberMetadata::decode(version, reader)?);
        }
        if flexible {
            reader.tagged_field(0)?;
        }
        members.sort_by(|left, right| left.member.cmp(&right.member));
        let group = Self {
            protocol_type: Some(protocol_type).filter(|text| !text.is_empty()),
            generation,
            protocol,
            leader,
            since,
            members,
        };
        group.check()?;
        Ok(group)
    }

    /// Checks the invariants after decoding.
    pub(crate) fn check(&self) -> Result<(), Malformed> {
        let rising = |left: &MemberMetadata, right: &MemberMetadata| left.member < right.member;
        if !self.members.is_sorted_by(rising) {
            return Err(Malformed::Field("member ids")); // invariant 1
        }
        let mut instances = BTreeSet::new();
        let mut named = self.members.iter().filter_map(|m| m.instance.as_ref());
        if !named.all(|instance| instances.insert(instance)) {
            return Err(Malformed::Field("instance ids")); // invariant 1
        }
        let described = self.protocol.is_some() && self.protocol_type.is_some();
        if !self.members.is_empty() && !described {
            return Err(Malformed::Field("protocol")); // invariant 2
        }
        if self.generation < 0 {
            return Err(Malformed::Field("generation")); // invariant 3
        }
        Ok(())
    }
}

impl MemberMetadata {
    fn decode(version: i16, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let flexible = version >= FLEXIBLE_VERSION;
        let member = parsed(reader.str(flexible)?)?;
        let instance = match version {
            3.. => reader.nullable_str(flexible)?.map(parsed).transpose()?,
            _ => None,
        };
        let client_id = parsed(reader.str(flexible)?)?;
        let client_host = parsed(reader.str(flexible)?)?;
        let rebalance_timeout_ms = match version {
            1.. => reader.int32()?,
            _ => -1,
        };
        let session_timeout_ms = reader.int32()?;
        let subscription = Blob::from(reader.slice(flexible)?);
        let assignment = Blob::from(reader.slice(flexible)?);
        if flexible {
            reader.tagged_field(0)?;
        }
        Ok(Self {
            member,
            instance,
            client_id,
            client_host,
            // Version 0 has only one timeout, which serves for both.
            rebalance_timeout_ms: match rebalance_timeout_ms {
                -1 => session_timeout_ms,
                timeout => timeout,
            },
            session_timeout_ms,
            subscription,
            assignment,
        })
    }
}
