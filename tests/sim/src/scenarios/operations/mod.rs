//! An operations run: three to seven nodes and several topics under continuous load, with faults
//! and operators.
//!
//! ```text
//!   run ── faults and maintenance of nodes ──► fleet ◄── requests ── workload, operators
//!    │                                           │                        │
//!    └── audit, at the end          monitor, every few milliseconds    ledgers
//! ```
//!
//! Each seed enables its own subset of faults and actions (see `plan`), so that a rare combination
//! is common in some runs. A run ends at its first violation, because later ones are usually
//! consequences of it.

mod audit;
mod burst;
mod caller;
mod epochs;
mod faults;
mod fleet;
mod fork;
mod ledger;
mod logins;
mod maintenance;
mod monitor;
mod operator;
mod plan;
mod recovery;
mod restored;
mod rollback;
mod rules;
mod run;
mod scenario;
mod security;
mod state;
mod workload;

pub(crate) use scenario::run_operations;
