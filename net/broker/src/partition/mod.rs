//! A partition: its log, and the rules of its topic.

mod handle;
mod role;
#[cfg(test)]
mod tests;
mod validator;

pub(crate) use handle::Traffic;
pub use handle::{
    Acks, AppendRefused, AppendedBatch, Partition, PartitionData, PartitionError, PartitionOffset,
    PartitionOp, PartitionOpResult,
};
pub use role::Role;
pub(crate) use role::Stall;
