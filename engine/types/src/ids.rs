//! Identifiers and epochs. Each has its own type, so they cannot be mixed up.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::display::Base64Display;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// Displays a newtype like the number that it wraps.
macro_rules! display_as_number {
    ($name:ident) => {
        impl ::std::fmt::Display for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                ::std::fmt::Display::fmt(&self.0, f)
            }
        }
    };
}
pub(crate) use display_as_number;

/// The ID of a node (`broker_id` in the protocol). It is never negative for a real node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub i32);

display_as_number!(NodeId);

/// The zero-based index of a shard, which is one core's share of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

impl ShardId {
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

display_as_number!(ShardId);

/// A topic's unique ID (KIP-516). A topic that is deleted and recreated gets a new ID.
///
/// The bytes are a big-endian UUID, as on the wire. Like Kafka, we display it as 22 characters of
/// URL-safe base64 without padding.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TopicId(pub [u8; 16]);

/// This is the order of the bytes, without a call to `memcmp`.
impl Ord for TopicId {
    #[inline]
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
    }
}

impl PartialOrd for TopicId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl TopicId {
    /// The value that means "no topic ID" on the wire.
    pub const ZERO: Self = Self([0; 16]);

    /// Builds a version 4 UUID from 16 random bytes, as Kafka does.
    ///
    /// Returns `None` if the ID's text would start with a dash and so look like a command-line
    /// option. The caller then retries with new bytes. The version bits rule out Kafka's reserved
    /// IDs 0 and 1.
    pub fn from_random(mut bytes: [u8; 16]) -> Option<Self> {
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        let starts_with_dash = bytes[0] >> 2 == 62;
        (!starts_with_dash).then_some(Self(bytes))
    }

    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Base64Display::new(&self.0, &URL_SAFE_NO_PAD))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

/// The text is not 22 characters of URL-safe base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a topic ID must be 22 characters of URL-safe base64")]
pub struct InvalidTopicId;

impl FromStr for TopicId {
    type Err = InvalidTopicId;

    fn from_str(text: &str) -> Result<Self, InvalidTopicId> {
        // The decoder rejects nonzero padding bits, so each ID has exactly one text form.
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| InvalidTopicId)?;
        bytes.try_into().map(Self).map_err(|_| InvalidTopicId)
    }
}

/// The index of a partition within its topic. It is never negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionIndex(i32);

impl PartitionIndex {
    pub const ZERO: Self = Self(0);

    /// Returns `None` if `index` is negative.
    pub fn new(index: i32) -> Option<Self> {
        (index >= 0).then_some(Self(index))
    }

    /// Returns the partition of an internal topic that stores a group or a transactional ID.
    ///
    /// As in Kafka's `GroupCoordinatorService.partitionFor`, this is the absolute value of Java's
    /// string hash, modulo the partition count. Panics if the count is not positive.
    pub fn of_key(key: &str, partition_count: i32) -> Self {
        assert!(partition_count > 0, "a topic has partitions");
        let hash = key.encode_utf16().fold(0_i32, |hash, unit| {
            hash.wrapping_mul(31).wrapping_add(i32::from(unit))
        });
        // `i32::MIN` has no absolute value, and Kafka maps it to 0.
        Self(hash.checked_abs().unwrap_or(0) % partition_count)
    }

    pub fn get(self) -> i32 {
        self.0
    }

    pub fn index(self) -> usize {
        usize::try_from(self.0).expect("a partition index is not negative")
    }
}

display_as_number!(PartitionIndex);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub topic: TopicId,
    pub partition: PartitionIndex,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Identifies one instance of a partition's log on this node. Values are never reused.
///
/// Journal frames refer to a log by its incarnation, so frames of a deleted log are never replayed
/// into its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

display_as_number!(Incarnation);

/// The ID of an idempotent producer, assigned by InitProducerId. It is never negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerId(pub i64);

display_as_number!(ProducerId);

/// A producer's epoch. A higher epoch fences lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerEpoch(pub i16);

/// A record's sequence number for its producer, epoch and partition. It wraps from 2^31 - 1 to 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Sequence(i32);

impl Sequence {
    /// The first sequence number of every producer epoch.
    pub const ZERO: Self = Self(0);

    /// Returns `None` if `sequence` is negative.
    pub fn new(sequence: i32) -> Option<Self> {
        (sequence >= 0).then_some(Self(sequence))
    }

    pub fn get(self) -> i32 {
        self.0
    }

    /// Returns the sequence number `count` records later, wrapping from 2^31 - 1 to 0.
    #[must_use]
    pub fn after(self, count: u32) -> Self {
        let wide = (i64::from(self.0) + i64::from(count)) % (i64::from(i32::MAX) + 1);
        Self(i32::try_from(wide).expect("the remainder is below 2^31"))
    }

    /// Returns whether this comes after `other` by less than half of the range, which wraps.
    pub fn follows(self, other: Self) -> bool {
        (1..1 << 30).contains(&(self.0.wrapping_sub(other.0) & i32::MAX))
    }
}

/// Identifies one registration of a broker. A later registration has a higher epoch, which fences
/// requests from earlier ones (KIP-903).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerEpoch(pub i64);

display_as_number!(BrokerEpoch);

/// Counts the changes to a partition's leader or replicas, starting at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionEpoch(pub i32);

impl PartitionEpoch {
    /// Returns the next epoch. Panics after 2^31 - 1 changes.
    #[must_use]
    pub fn next(self) -> Self {
        let next = self.0.checked_add(1);
        Self(next.expect("partition epochs stay below 2^31"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_id_text_matches_kafka() {
        // `org.apache.kafka.common.Uuid` prints this text for the same 16 bytes.
        let id = TopicId(*b"\x00\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f");
        assert_eq!(id.to_string(), "AAECAwQFBgcICQoLDA0ODw");
        assert_eq!("AAECAwQFBgcICQoLDA0ODw".parse(), Ok(id));
        assert_eq!(TopicId::ZERO.to_string(), "A".repeat(22));
    }

    #[test]
    fn topic_id_text_with_padding_bits_is_rejected() {
        assert_eq!(
            "AAECAwQFBgcICQoLDA0ODx".parse::<TopicId>(),
            Err(InvalidTopicId)
        );
        assert_eq!("".parse::<TopicId>(), Err(InvalidTopicId));
        assert_eq!(
            "AAECAwQFBgcICQoLDA0OD.".parse::<TopicId>(),
            Err(InvalidTopicId)
        );
    }

    #[test]
    fn random_topic_id_is_a_version_4_uuid_without_a_leading_dash() {
        assert_eq!(TopicId::from_random([0xfb; 16]), None);
        let id = TopicId::from_random([0x11; 16]).expect("starts with E");
        assert_eq!(id.0[6] >> 4, 4);
        assert_eq!(id.0[8] >> 6, 2);
    }

    #[test]
    fn sequences_wrap_to_zero() {
        let last = Sequence::new(i32::MAX).expect("not negative");
        assert_eq!(last.after(1), Sequence::ZERO);
        assert_eq!(last.after(3).get(), 2);
        assert_eq!(Sequence::ZERO.after(5).get(), 5);
    }
}
