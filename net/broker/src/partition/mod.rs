//! The local replica of a partition, with its log, its role and batch validation.

mod handle;
mod role;
#[cfg(test)]
mod tests;
mod validator;

pub use handle::{Acks, AppendRejection, AppendedBatch, Partition, PartitionData, PartitionError};
pub(crate) use handle::{PartitionOffset, PartitionOp, PartitionOpResult, Traffic};
pub use role::Role;
pub(crate) use role::Stall;
