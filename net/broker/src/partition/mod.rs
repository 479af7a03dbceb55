//! A partition: its log, and the rules of its topic.

mod handle;
mod role;
#[cfg(test)]
mod tests;
mod validator;

pub use handle::{Acks, AppendRefused, AppendedBatch, Partition, PartitionData, PartitionError};
pub(crate) use handle::{PartitionOffset, PartitionOp, PartitionOpResult, Traffic};
pub use role::Role;
pub(crate) use role::Stall;
