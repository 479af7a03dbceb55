//! Tests of the quorum through its public interface.

#![expect(
    clippy::unwrap_used,
    reason = "tests and their helpers panic on failure"
)]

mod bootstrap;
mod hostile;
mod latency;
mod restored;
mod simulation;
mod support;
