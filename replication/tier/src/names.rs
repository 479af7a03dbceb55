//! The names of objects, relative to the cluster's prefix in the store.
//!
//! A parser accepts only what the formatter writes, so nobody deletes an object of another program.

use std::fmt;

use types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

/// The prefix of all tiers. Each continues with a [`TierName`] and a slash.
pub const TIERS: &str = "tiers/";

/// The prefix of all claims. Each continues with a [`ClaimName`].
pub const CLAIMS: &str = "claims/";

/// Identifies one period in which a topic is tiered. It comes from the counter of incarnations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TierId(pub u64);

/// The name under which the objects of a topic's tier are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TierName {
    pub id: TierId,
    pub topic: TopicId,
}

impl TierName {
    pub fn parse(text: &str) -> Option<Self> {
        let (id, topic) = text.split_once('-')?;
        let name = Self {
            id: TierId(id.parse().ok()?),
            topic: topic.parse().ok()?,
        };
        (name.to_string() == text).then_some(name)
    }

    /// Returns the prefix of a partition's objects. Each continues with a [`Key`].
    pub fn prefix(self, partition: PartitionIndex) -> String {
        format!("{TIERS}{self}/{partition:010}/")
    }
}

impl fmt::Display for TierName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{}", self.id.0, self.topic)
    }
}

/// Identifies one object of a partition. Keys are ordered like their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub epoch: LeaderEpoch,
    /// The parent's sequence plus one. Only an adoption skips numbers. It is below 2^63.
    pub sequence: u64,
    /// The offset after the object's last record.
    pub end: Offset,
    /// A random number other than zero, which tells attempts apart.
    pub nonce: u32,
    /// The nonce of the object before this one in the directory, or zero if there is none.
    pub previous: u32,
}

impl Key {
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let key = Self {
            epoch: LeaderEpoch::new(parts.next()?.parse().ok()?)?,
            sequence: parts.next()?.parse::<i64>().ok()?.cast_unsigned(),
            end: Offset::new(parts.next()?.parse().ok()?)?,
            nonce: u32::from_str_radix(parts.next()?, 16).ok()?,
            previous: u32::from_str_radix(parts.next()?, 16).ok()?,
        };
        (key.to_string() == text).then_some(key)
    }

    /// Returns whether `other` comes directly before this object in the directory.
    pub fn follows(self, other: Self) -> bool {
        self.previous == other.nonce && other.sequence < self.sequence && other.end <= self.end
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:010}-{:019}-{:019}-{:08x}-{:08x}",
            self.epoch, self.sequence, self.end, self.nonce, self.previous
        )
    }
}

/// The name of a claim's object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClaimName {
    pub number: u64,
    /// A random number for each upload, so that a committed claim is in only one store.
    pub nonce: u32,
}

impl ClaimName {
    pub fn parse(text: &str) -> Option<Self> {
        let (number, nonce) = text.split_once('-')?;
        let name = Self {
            number: number.parse().ok()?,
            nonce: u32::from_str_radix(nonce, 16).ok()?,
        };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for ClaimName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:08x}", self.number, self.nonce)
    }
}
