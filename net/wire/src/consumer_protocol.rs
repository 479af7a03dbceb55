//! The consumer protocol, which encodes subscriptions and assignments. The coordinator treats them
//! as opaque bytes in JoinGroup, SyncGroup and DescribeGroups.
//!
//! Each value is an int16 version followed by that version's fields in the non-flexible encoding.
//! New versions only append fields, so an unknown version is decoded as the newest known one and
//! trailing bytes are ignored.
//!
//! See KIP-429 (owned partitions), KIP-792 (generation) and KIP-881 (rack).

use bytes::Bytes;
use types::limits;

use crate::api::VersionRange;
use crate::primitive::{Layout, Reader, Writer};
use crate::schema::{Structure, message};
use crate::{Malformed, Unencodable};

/// The protocol type of groups that use this protocol.
pub const PROTOCOL_TYPE: &str = "consumer";

pub const VERSIONS: VersionRange = VersionRange { min: 0, max: 3 };

message! {
    /// A member's subscription, sent as the protocol metadata in JoinGroup.
    pub struct Subscription {
        pub topics: Vec<String> [0+],
        /// Opaque data for the assignor.
        pub user_data: Option<Bytes> [0+] null [0+],
        /// The partitions that the member currently owns and keeps unless they are revoked.
        pub owned_partitions: Vec<TopicPartitions> [1+ ignorable],
        /// The generation in which the owned partitions were assigned, or -1 if unknown.
        pub generation_id: i32 [2+ ignorable] default (-1),
        pub rack_id: Option<String> [3+ ignorable] null [3+],
    }
}

message! {
    /// A member's assignment, sent in SyncGroup.
    pub struct Assignment {
        pub assigned_partitions: Vec<TopicPartitions> [0+],
        /// Opaque data from the assignor.
        pub user_data: Option<Bytes> [0+] null [0+],
    }
}

message! {
    pub struct TopicPartitions {
        pub topic: String [0+],
        pub partitions: Vec<i32> [0+],
    }
}

impl Subscription {
    /// Decodes a subscription. The bytes are defined by the client, so a failure is not a reason to
    /// reject the member.
    pub fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        decode(bytes)
    }

    /// Encodes the subscription. Fails if `version` is outside [`VERSIONS`] or cannot represent it.
    pub fn encode(&self, version: i16) -> Result<Bytes, Unencodable> {
        encode(self, "ConsumerProtocolSubscription", version)
    }
}

impl Assignment {
    /// Decodes an assignment. This also fails on empty input, which a member receives if the leader
    /// did not include it in the assignment.
    pub fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        decode(bytes)
    }

    /// Encodes the assignment. Fails if `version` is outside [`VERSIONS`] or cannot represent it.
    pub fn encode(&self, version: i16) -> Result<Bytes, Unencodable> {
        encode(self, "ConsumerProtocolAssignment", version)
    }
}

fn decode<T: Structure>(bytes: &Bytes) -> Result<T, Malformed> {
    let mut reader = Reader::new(bytes, limits::REQUEST_DECODED_SIZE_MAX);
    let version = reader.int16()?;
    if version < VERSIONS.min {
        return Err(reader.malformed("a consumer protocol version"));
    }
    T::decode_fields(&mut reader, layout(version.min(VERSIONS.max)))
}

fn encode<T: Structure>(
    value: &T,
    message: &'static str,
    version: i16,
) -> Result<Bytes, Unencodable> {
    if !VERSIONS.contains(version) {
        return Err(Unencodable::NoVersion { message, version });
    }
    let mut writer = Writer::new();
    writer.int16(version);
    value.encode_fields(&mut writer, layout(version))?;
    Ok(writer.into_bytes())
}

const fn layout(version: i16) -> Layout {
    Layout {
        version,
        flexible: false,
    }
}
