//! Tests of leaders, followers and recovery checks through the public interface.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test stops where it fails, its helpers too"
)]

mod follower;
mod hostile;
mod leader;
mod rivals;
mod simulation;
mod standing;
mod support;
