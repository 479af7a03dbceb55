//! Tests of leaders, followers and recovery checks through the public interface.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "tests and their helpers fail by panicking"
)]

mod arbitrary_input;
mod disk;
mod follower;
mod leader;
mod linger;
mod load;
mod peers;
mod recovery;
mod simulation;
mod streams;
mod support;
mod tiered;
