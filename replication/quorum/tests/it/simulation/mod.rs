//! A seeded simulation of a quorum, with message loss, delays, network partitions, power failures,
//! stalls, membership changes and snapshots.
//!
//! A failing run prints its seed, which is enough to reproduce it. The checks are in `invariants`,
//! and mutants verify that they can fail:
//! `cargo test -p riverrun-quorum mutants -- --include-ignored`.

mod campaign;
mod disk;
mod faults;
mod invariants;
mod network;
mod run;
