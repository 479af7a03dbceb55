//! Tests of the coordinator through its public interface.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "tests and their helpers fail by panicking"
)]

mod assignors;
mod consumer;
mod consumer_simulation;
mod deletion;
mod departures;
mod describe;
mod durability;
mod expiry;
mod join;
mod lease;
mod log;
mod membership;
mod offsets;
mod owners;
mod pending;
mod records;
mod scale;
mod share_groups;
mod share_simulation;
mod simulation;
mod snapshots;
mod static_members;
mod support;
mod sync;
mod targets;
mod timeouts;
