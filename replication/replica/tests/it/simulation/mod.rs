//! A deterministic simulation of one partition with three or five replicas. The network drops,
//! delays and duplicates messages, and brokers crash, pause, lose power or lose their disks.
//!
//! The simulated brokers drive this crate's state machines as the real broker does. The simulated
//! controller follows the rules of the real one. It never fails, but its messages can be lost. The
//! seed is enough to reproduce a failure. Mutants of this crate and of the simulated cluster show
//! that the checks can fail:
//! `cargo test -p riverrun-replica mutants -- --include-ignored`.

mod broker;
mod campaign;
mod cluster_mutants;
mod controller;
mod disk;
mod faults;
mod following;
mod invariants;
mod leading;
mod messages;
mod mutants;
mod process;
mod registration;
mod world;
