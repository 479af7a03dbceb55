//! Transaction markers, which end a transaction in each of its partitions.

use std::fmt;

use crate::ids::{ProducerEpoch, ProducerId};
use crate::offset::{LeaderEpoch, Offset};

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TransactionResult {
    Abort,
    Commit,
}

impl fmt::Display for TransactionResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Abort => "abort",
            Self::Commit => "commit",
        })
    }
}

/// The leader epoch and offset of a record in `__transaction_state`. Later records compare greater,
/// even after an unclean election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EpochOffset {
    pub epoch: LeaderEpoch,
    pub offset: Offset,
}

/// The control record that ends a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub result: TransactionResult,
    /// The coordinator's record that decided the result, or `None` if the partition's leader aborted
    /// a transaction that no coordinator knows.
    pub decision: Option<EpochOffset>,
}
