//! Tests of the rules of tiered storage. Their simulation is in the controller's tests.

#![expect(
    clippy::unwrap_used,
    reason = "tests and their helpers panic on failure"
)]

mod commits;
mod directories;
mod formats;
mod garbage;
mod mutants;
mod recovery;
mod support;
