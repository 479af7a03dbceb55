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

mod admin;
mod audit;
mod broker;
mod bucket;
mod census;
mod cluster;
mod cluster_clients;
mod committer;
mod consumer;
mod context;
mod disk_damage;
mod driver;
mod group;
mod hung_directory;
mod isolation;
mod lasting;
mod link;
mod member;
mod mirror;
mod offsets;
mod operations;
mod operator;
mod parked;
mod producer;
mod script;
mod stream;
mod tenant;
mod tiered;
mod topic;
mod transactions;
mod tuning;

pub(crate) use cluster::run as run_cluster;
pub(crate) use driver::run as run_single;
pub(crate) use mirror::run_mirror;
pub(crate) use operations::run_operations;
pub(crate) use tiered::run_tiered;
pub(crate) use transactions::{
    run as run_transactions, run_with_queues as run_queues, run_with_tiers as run_tiered_queues,
};
