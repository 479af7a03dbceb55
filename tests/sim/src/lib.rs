//! A deterministic simulator that runs the broker under injected faults and checks its guarantees.
//! A seed determines the entire run.
//!
//! A *node* run starts the real broker on the simulated machine of `runtime`. Clients use the Kafka
//! protocol over simulated TCP while the broker goes through crashes, power failures, slow or
//! failing disks, connection resets and restarts with different shard counts. Checkers then verify
//! the history that the clients recorded. *Cluster* and *operations* runs do the same with several
//! nodes, and *transactions* runs with clients that act like Kafka's transactional producers. A
//! *mirror* run copies one cluster to another, and a *tiered* run has an object store. A *storage*
//! run drives the stores without a broker, which also covers truncation.
//!
//! ```text
//!   command ─► campaign (many seeds, many processes) ─► run ─► history ─► checkers ─► outcome
//! ```
//!
//! The simulated machine itself is in `engine/runtime/src/sim`. See docs/TESTING.md for usage.

mod arguments;
mod campaign;
mod checkers;
mod command;
mod harness;
mod history;
mod mutant;
mod outcome;
mod payload;
mod rng;
mod run;
mod scenarios;
mod store;
mod work;

pub use command::run;
