//! The names of transactions, producers and partitions.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use types::{PartitionIndex, ProducerEpoch, ProducerId, TopicName};

/// The longest string that the key of a record can hold, in bytes.
const ID_SIZE_MAX: usize = 32_767;

/// A producer's `transactional.id`. It is not empty and fits in a record's key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionalId(Arc<str>);

/// The text is empty or too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a transactional ID must have 1 to {ID_SIZE_MAX} bytes")]
pub struct InvalidTransactionalId;

impl FromStr for TransactionalId {
    type Err = InvalidTransactionalId;

    fn from_str(text: &str) -> Result<Self, InvalidTransactionalId> {
        let is_valid = (1..=ID_SIZE_MAX).contains(&text.len());
        is_valid
            .then(|| Self(text.into()))
            .ok_or(InvalidTransactionalId)
    }
}

impl TransactionalId {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the partition of `__transaction_state` that holds this ID.
    pub fn partition(&self, partition_count: i32) -> PartitionIndex {
        PartitionIndex::of_key(self.as_str(), partition_count)
    }
}

/// A producer ID together with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl Producer {
    pub fn new(id: i64, epoch: i16) -> Self {
        Self {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
        }
    }
}

/// The version of the transaction protocol that a request follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// The client adds each partition itself, and keeps its epoch between transactions.
    V1,
    /// A write adds its partition, and each transaction has its own epoch (KIP-890).
    V2,
}

/// The transaction that a write claims to be part of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub id: TransactionalId,
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub protocol: Protocol,
}

impl Claim {
    pub(crate) fn identity(&self) -> Producer {
        Producer {
            id: self.producer,
            epoch: self.epoch,
        }
    }
}

/// A partition, identified by its topic's name as in Kafka's records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionName {
    pub topic: TopicName,
    pub index: PartitionIndex,
}

impl fmt::Display for PartitionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic.as_str(), self.index)
    }
}

pub type Partitions = BTreeSet<PartitionName>;
