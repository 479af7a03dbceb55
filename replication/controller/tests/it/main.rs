//! Tests of the controller through its public interface.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "tests and their helpers panic on failure"
)]

mod brokers;
mod cluster;
mod configs;
mod defaults;
mod elections;
mod epochs;
mod golden;
mod hostile;
mod isr;
mod leases;
mod levels;
mod links;
mod partitions;
mod quotas;
mod reassignments;
mod recovery;
mod registration;
mod replay;
mod rollbacks;
mod security;
mod simulation;
mod support;
mod tier_simulation;
mod tiers;
mod topics;
