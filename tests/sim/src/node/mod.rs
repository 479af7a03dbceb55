//! One life of a whole node: the real broker on a simulated machine, clients on others.
//!
//! ```text
//!   life ── starts, crashes, stops ──► broker (broker::node::run_shard, n shards, one disk)
//!    │                                   ▲ ▲ ▲      simulated TCP, the real protocol
//!    └── starts ──► client hosts ── tenants: one topic each, from creation to deletion
//!                                      ├── producers   several streams, windows, retries
//!                                      ├── consumers   read along, seek back
//!                                      ├── groups      members that come, go, vanish and commit
//!                                      └── operators   configs, DeleteRecords, partitions
//!                                             │
//!                                  all that they see goes into the history
//! ```
//!
//! At the end everything heals, producers finish what they began, and an audit reads every log.

mod admin;
mod audit;
mod broker;
mod cluster;
mod committer;
mod consumer;
mod context;
mod coordinator;
mod directories;
mod error_codes;
mod fetched;
mod group;
mod group_clients;
mod guide;
mod life;
mod link;
mod member;
mod mover;
mod offsets;
mod operations;
mod operator;
mod producer;
mod script;
mod stream;
mod tenant;
mod topic;
mod vandal;
mod witness;

pub(crate) use cluster::live as live_in_cluster;
pub(crate) use life::live;
pub(crate) use operations::live as live_in_operation;
