//! Repairs damaged and missing segments with batches from another replica.
//!
//! The types that describe damage are in `faults`, because a log's state contains them.

mod repair;
mod rewriter;

pub use repair::RepairError;
pub use rewriter::FoundBatches;
