//! The broker: where the engine, the network and the decisions meet.
//!
//! ```text
//! cli ──► node::run ──► node::worker ──► handlers ──► partition ──► storage::Log
//!            │              │               │            ▲
//!            │              └── node::peers ┴─ messages ─┘   (the same calls, from another core)
//!            └──► drivers ──► controller, coordinator (decide), storage (keeps)
//! ```
//!
//! | module | what |
//! |---|---|
//! | [`cli`] | the command line |
//! | [`config`] | one table of keys for the node, one for topics |
//! | [`node`] | a node: how it starts, serves and stops |
//! | [`listeners`] | what it listens for: clients, and people with a browser |
//! | [`handlers`] | one function per API |
//! | [`shard`] | what one core owns, and how cores talk to each other |
//! | [`partition`] | a log and the rules of its topic |
//! | [`drivers`] | the loops around what decides: controller, coordinators, replicas |
//! | [`cluster`] | the other nodes, and the life of a broker among them |
//! | [`quotas`] | what clients use, and how long they wait |
//! | [`metrics`] | what a node tells of itself |

mod causes;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod drivers;
pub mod handlers;
pub mod listeners;
pub mod metrics;
pub mod mutants;
pub mod node;
pub mod partition;
pub mod quotas;
pub mod shard;
