//! Log compaction: only the last record of each key is kept, with its original offset.
//!
//! ```text
//!   compactor ── which log, when ──► pass ── pieces of segments ──► work (helper thread) ──► rules
//!                                      │                                                       │
//!                                      └──► output: a new file ──► commit: journal, rename
//! ```
//!
//! `damage` uses the same output and commit steps to rewrite a damaged segment with batches from
//! another replica.

mod commit;
mod compactor;
mod keys;
mod mark;
#[cfg(test)]
mod model;
mod output;
mod pass;
mod plan;
mod rules;
mod throttle;
mod transactions;
mod work;

pub(crate) use commit::{Cause, Compacted};
pub(crate) use compactor::closed_below;
pub use compactor::{CompactionLimits, Compactor};
pub(crate) use output::Output;
pub(crate) use plan::Segment;
