//! The producer's part in transactions. The caller talks to the transaction coordinator.

use std::collections::BTreeSet;

use types::{ProducerEpoch, ProducerId};

use super::machine::{Producer, ProducerIdState};
use crate::admin::PartitionKey;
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
            Self::V2 => i16::MAX,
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

impl Producer {
    /// Makes all records transactional. Must be called before the first record is pushed, on a
    /// producer with idempotence.
    pub fn use_transactions(&mut self, id: &str, protocol: TransactionProtocol) {
        self.transaction = Some(Transaction {
            id: id.to_owned(),
            protocol,
            partitions: BTreeSet::new(),
            failure: None,
        });
    }

    /// Returns the partitions whose records wait for AddPartitionsToTxn.
    pub fn partitions_to_add(&self) -> Vec<PartitionKey> {
        let Some(transaction) = &self.transaction else {
            return Vec::new();
        };
        let queues = self.queues.iter();
        let waiting =
            queues.filter(|(key, queue)| !queue.is_empty() && !transaction.may_write(key));
        waiting.map(|(key, _)| (key.0.to_string(), key.1)).collect()
    }

    /// Reports that the coordinator has added these partitions.
    pub fn partitions_added(&mut self, keys: &[PartitionKey]) {
        if let Some(transaction) = &mut self.transaction {
            let keys = keys.iter().map(|key| (key.0.as_str().into(), key.1));
            transaction.partitions.extend(keys);
        }
    }

    /// Returns whether the coordinator may have a transaction that EndTxn must end.
    pub fn is_in_transaction(&self) -> bool {
        let transaction = self.transaction.as_ref();
        transaction.is_some_and(|it| !it.partitions.is_empty())
    }

    /// Returns the error that prevents the transaction from being committed, if there is one.
    pub fn transaction_failure(&self) -> Option<&BrokerError> {
        self.transaction.as_ref()?.failure.as_ref()
    }

    /// Starts the next transaction with the given ID and epoch. The producer must be empty.
    pub fn transaction_ended(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        assert!(self.is_empty(), "a transaction ends after its records");
        if self.producer_id != ProducerIdState::Known(id, epoch) {
            self.restart_sequences();
        }
        self.producer_id = ProducerIdState::Known(id, epoch);
        if let Some(transaction) = &mut self.transaction {
            transaction.partitions.clear();
            transaction.failure = None;
        }
    }
}
