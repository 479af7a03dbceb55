//! The quorum through its public interface: inputs, outputs, what a disk keeps.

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
