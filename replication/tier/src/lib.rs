//! The decisions of tiered storage, without I/O, clocks or randomness.
//!
//! Objects are immutable, and the controller holds one [`Tier`] for each partition, which points to
//! the newest object. Each object's footer has a [`Directory`] of the objects up to it. Decision
//! 0050 has the rules and their reasons.
//!
//! | who | when | calls |
//! |---|---|---|
//! | the controller | a leader sends a [`Commit`] | [`Tier::after`] |
//! | the controller's node | in each task interval | [`Claim::next`], [`TierName::fate`] |
//! | every node | in each task interval | [`Claim::is_among`] |
//! | every replica | its tier or log has changed | [`Tier::deleted_below`], [`Tier::evictable_below`] |
//! | every replica | before it takes a role | [`Epochs`] |
//! | a leader | the tier is unverified | [`Adoption`] |
//! | a leader | records are pending | [`Tier::may_upload`], [`Pending::is_due`], [`Tier::next_object`] |
//! | a leader | it takes over, or deletes records | [`Tier::retained_from`], [`Tier::start_commit`] |
//! | a leader | it sweeps | [`Tier::judge`] |
//! | a reader | an offset is not local | [`Tier::root`], [`Directory::find`] |
//!
//! A tier is a small value. Every step of one upload must use the same copy, so that the controller
//! rejects the commit if the head has changed meanwhile.

mod adoption;
mod claim;
mod directory;
mod encoding;
mod epochs;
mod garbage;
mod local;
pub mod mutants;
mod names;
mod pointer;
mod upload;

pub use adoption::Adoption;
pub use claim::Claim;
pub use directory::{Directory, Entry};
pub use epochs::{Assignment, Comparison, Epochs, LogBounds};
pub use garbage::{Fate, Retention, Verdict};
pub use local::{Admission, LocalLog};
pub use names::{CLAIMS, ClaimName, Key, TIERS, TierId, TierName};
pub use pointer::{Commit, Head, LastBatch, Refusal, Tier};
pub use upload::{Attempt, Batches, Object, Pending, UploadLimits};
