//! Checkers that verify a history, one for each guarantee. `CHECKERS` in [`violation`] lists them.
//!
//! The tests of each checker include a history with exactly the defect that it must detect.

mod acknowledged;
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
