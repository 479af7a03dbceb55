//! A seeded simulation of one tiered partition, with three replicas or a sole one.
//!
//! The controller's tier records, the rules of `tier` and the followers are real. Leaders, elections
//! and ISR changes are idealized. Nodes apply metadata late, so deposed leaders keep uploading and
//! deleting, and requests arrive late or never. `invariants.rs` lists the guarantees.

mod campaign;
mod faults;
mod invariants;
mod log;
mod replication;
mod store;
mod tiering;
mod world;
