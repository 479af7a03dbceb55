//! Tests of the coordinator through its public interface.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test stops where it fails, its helpers too"
)]

mod durability;
mod join;
mod log;
mod offsets;
mod presence;
mod records;
mod retirement;
mod scale;
mod simulation;
mod snapshots;
mod static_members;
mod support;
mod sync;
mod views;
