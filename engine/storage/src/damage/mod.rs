//! Repairs damaged and missing segments with batches from another replica.
//!
//! `repair` first tries `patch`, which overwrites only the damaged blocks, and otherwise builds a new
//! file with `rewriter`. Both get the extent of the damage from `spots`.
//!
//! The types that describe damage are in `faults`, because a log's state contains them.

mod error;
mod history;
mod patch;
mod repair;
mod rewriter;
mod spots;

pub use error::RepairError;
pub use history::EpochBounds;
pub use rewriter::{FoundBatches, Lost};
