//! Checkers that verify a history, one for each guarantee. `CHECKERS` in [`violation`] lists them.
//! [`claims`] has a ledger of its own, for the shipped clients.
//!
//! The tests of each checker include a history with exactly the defect that it must detect.

mod acknowledged;
pub(crate) mod claims;
mod gaps;
mod groups;
mod invented;
mod log_start;
mod metadata;
mod offsets;
mod order;
mod uniqueness;
mod violation;
mod watermark;

#[cfg(test)]
mod samples;

pub(crate) use violation::{Checked, Violation, check, fail};
