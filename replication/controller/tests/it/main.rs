//! Tests of the controller through its public interface.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test stops where it fails, its helpers too"
)]

mod brokers;
mod cluster;
mod configs;
mod elections;
mod epochs;
mod golden;
mod hostile;
mod in_sync;
mod leases;
mod levels;
mod partitions;
mod placement;
mod quotas;
mod reassignments;
mod recovery;
mod registration;
mod replay;
mod simulation;
mod support;
mod topics;
