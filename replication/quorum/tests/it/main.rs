//! Tests of the quorum through its public interface.

#![expect(
    clippy::unwrap_used,
    reason = "a test stops where it fails, its helpers too"
)]

mod founding;
mod hostile;
mod latency;
mod restored;
mod simulation;
mod support;
