//! Tests of a share-partition through its public interface. Its calls are simulated together with
//! a coordinator, in that crate's tests.

#![expect(
    clippy::unwrap_used,
    reason = "tests and their helpers fail by panicking"
)]

mod comparison;
mod dead_letters;
mod delivery;
mod model;
mod snapshots;
mod support;
