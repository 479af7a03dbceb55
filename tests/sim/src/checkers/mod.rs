//! Checkers that verify a history, one for each guarantee. `CHECKERS` in [`violation`] lists them.
//!
//! The tests of each checker include a history with exactly the defect that it must detect.

mod acknowledged;
mod agreement;
mod duplicates;
mod expected;
mod gaps;
mod generations;
mod invented;
mod log_start;
mod metadata;
mod offsets;
mod order;
mod ownership;
mod settled;
mod violation;
mod watermark;

#[cfg(test)]
mod samples;

pub(crate) use violation::{Violation, check};
