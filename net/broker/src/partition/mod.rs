//! A partition: its log, and the rules of its topic.

mod handle;
mod intake;
mod role;
#[cfg(test)]
mod tests;

pub use handle::{
    Acks, AppendRefused, AppendedBatch, Finding, Inquiry, Partition, PartitionData, PartitionError,
    Place, Traffic,
};
pub use intake::{Intake, Unfit};
pub use role::{Role, Stall};
