//! A deterministic simulator that runs the broker under injected faults and checks its guarantees.
//! A seed determines the entire run.
//!
//! The `scenarios` start real brokers on the simulated machine of `runtime`, through the
//! `harness`. Clients use the Kafka protocol over simulated TCP while the nodes go through
//! crashes, power failures, slow or failing disks, cut links and restarts with different shard
//! counts. Checkers verify what the clients have observed. A *storage* run drives the stores
//! without a broker, which also covers truncation.
//!
//! ```text
//!   command ─► campaign (many seeds, many processes) ─► run ─► history ─► checkers ─► outcome
//! ```
//!
//! The simulated machine itself is in `engine/runtime/src/sim`. See docs/simulator.md for usage.

mod arguments;
mod campaign;
mod checkers;
mod command;
mod file_system;
mod harness;
mod history;
mod model;
mod mutant;
mod outcome;
mod payload;
mod rng;
mod run;
mod scenarios;
mod store;
mod work;

pub use command::run;
