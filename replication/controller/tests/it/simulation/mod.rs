//! A seeded simulation of a cluster. Brokers write, replicate, crash, and lose power and disks.
//! Their requests are delayed and duplicated, administrators start and cancel reassignments, and
//! the controller fails over.
//!
//! `invariants` has the checks that run after every request. The main guarantee is that every
//! committed record is in the log of every later leader. Mutants verify that the checks can fail:
//! `cargo test -p riverrun-controller mutants -- --include-ignored`.

mod admin;
mod campaign;
mod faults;
mod invariants;
mod network;
mod node;
mod replication;
mod restore;
mod world;
