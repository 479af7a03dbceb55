//! Runs that simulate whole nodes: the real broker on one simulated machine, and clients on others.
//!
//! ```text
//!   driver ── starts, crashes, stops ──► broker (broker::node::run, n shards, one disk)
//!    │                                   ▲ ▲ ▲      the Kafka protocol over simulated TCP
//!    └── starts ──► client hosts ── tenants: one topic each, from creation to deletion
//!                                      ├── producers   several streams, pipelining, retries
//!                                      ├── consumers   follow the log, seek back
//!                                      ├── groups      members that join, leave, vanish and commit
//!                                      └── operators   configs, DeleteRecords, partitions
//!                                             │
//!                                  every observation goes into the history
//! ```
//!
//! At the end all faults are lifted, producers finish their retries, and an audit reads every log.
//! [`cluster`], [`operations`], [`transactions`], [`mirror`] and [`tiered`] run several nodes with
//! the same building blocks.

mod hung_directory;
mod isolation;
mod run;
pub(crate) mod script;

pub(crate) use run::run;
