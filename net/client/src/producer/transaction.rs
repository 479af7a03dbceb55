//! The state of a producer's transaction. The caller talks to the transaction coordinator.

use std::collections::BTreeSet;

use crate::error::BrokerError;
use crate::request::SharedPartitionKey;

/// The version of Kafka's transaction protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionProtocol {
    /// The producer adds each partition with AddPartitionsToTxn before it writes to it.
    V1,
    /// The leader adds the partition, and each transaction has its own epoch (KIP-890).
    V2,
}

impl TransactionProtocol {
    /// Returns the highest version of Produce in this protocol.
    pub fn produce_version_max(self) -> i16 {
        match self {
            Self::V1 => 11,
            Self::V2 => i16::MAX,
        }
    }

    /// Returns the highest version of EndTxn and TxnOffsetCommit in this protocol.
    pub fn end_version_max(self) -> i16 {
        match self {
            Self::V1 => 4,
            // Later versions of TxnOffsetCommit identify topics by ID.
            Self::V2 => 5,
        }
    }
}

/// The producer's current transaction.
#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) id: String,
    pub(super) protocol: TransactionProtocol,
    /// The partitions that have been added, or in version 2 written to.
    pub(super) partitions: BTreeSet<SharedPartitionKey>,
    /// The error of the first record that failed. The transaction must then be aborted.
    pub(super) failure: Option<BrokerError>,
}

impl Transaction {
    /// Returns whether a batch may be sent to the partition now.
    pub(super) fn may_write(&self, key: &SharedPartitionKey) -> bool {
        self.protocol == TransactionProtocol::V2 || self.partitions.contains(key)
    }
}
