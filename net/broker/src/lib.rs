//! The broker: request handlers, the drivers of the state machines in `replication/`, and the node
//! that runs them.
//!
//! Each feature folder has its handlers, its driver, its error codes and its metrics. A module
//! imports only from modules in lower rows of the layer table in ARCHITECTURE.md, which
//! `cargo tidy` checks.

mod admin;
mod api;
pub mod causes;
pub mod controller;
mod coordinators;
mod fetch;
mod groups;
pub mod http;
mod metadata;
pub mod metrics;
pub mod mutants;
pub mod node;
pub mod partition;
mod produce;
pub mod remote;
mod repair;
mod replication;
pub mod rpc;
pub mod security;
pub mod shard;
mod share;
mod tiering;
mod transactions;

pub use storage::{OldFiles, OldLog, SpaceLevel};
