//! Compaction: of the records with one key only the last stays, in its place and at its offset.
//!
//! ```text
//!   compactor ── which log, when ──► pass ── pieces of segments ──► work (helper thread) ──► rules
//!                                      │                                                       │
//!                                      └──► output: a new file ──► commit: in the journal, then in place
//! ```
//!
//! | module | what | I/O |
//! |---|---|---|
//! | `rules`, `keys`, `hash` | which records stay | |
//! | `plan` | whether a log is due, which segments become one | |
//! | `work` | the rules applied to a piece of a segment | |
//! | `pass`, `output`, `pace` | reading and writing, no faster than allowed | yes |
//! | `commit` | the new file takes the place of the old ones, whatever happens | yes |
//! | `mark` | up to where a log was compacted | yes |
//! | `compactor` | the log that needs it most | yes |
//! | `repair`, `rewriting` | a damaged segment is rewritten, with batches of another replica | yes |

mod commit;
mod compactor;
mod hash;
mod keys;
mod mark;
#[cfg(test)]
mod model;
mod output;
mod pace;
mod pass;
mod plan;
mod repair;
mod rewriting;
mod rules;
mod work;

pub use compactor::{CompactionLimits, Compactor};
pub use repair::RepairError;
pub use rewriting::FoundBatches;
