//! A node run: the real broker on one simulated machine, and clients on others.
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
//! A simulated node has one to 16 shards, one or two data directories, and limits small enough to
//! be reached often. Producers, consumers, groups and administrators use it over simulated TCP. The
//! node is stopped, killed or powered off, and restarts with a different shard count. Disks become
//! slow, fill up or fail, and connections break.
//!
//! When the faults end, producers finish their retries, and an audit reads every log, topic, config
//! and offset, before and after a clean restart. The checkers in [`crate::checkers`] then judge the
//! history.
//!
//! Every fourth seed also has the [shipped clients](crate::harness::shipped).
//!
//! Every eighth seed also runs a node with a 1 MiB pool for requests, beside slow readers, slow
//! senders and producers that write to a hung directory. While these faults last, another client
//! must connect, write and read within a second, and the stalled producers must get their
//! responses. A commit must reach the healthy partitions within a second, and a batch that the hung
//! directory has refused must not be overtaken.

mod hung_directory;
mod isolation;
mod run;
pub(super) mod script;

pub(crate) use run::run;
