//! What makes a node one of several: the others, the controller quorum, the life of a broker.
//!
//! All of it runs on the first shard, but for the records of partitions (`drivers/replication`).
//!
//! ```text
//!              Introduction, Register, Heartbeat, AlterPartitions, Forward ...
//! broker ───── calls ─────► listener ─► service ─► controller ─► metadata log
//!                                                                    │
//! quorum driver ── links ─► listener ─► quorum driver ◄──────────────┘
//! ```
//!
//! | file | noun |
//! |---|---|
//! | `settings` | what the configuration says of the cluster |
//! | `dialer` | a connection to another node |
//! | `calls` | requests to other nodes |
//! | `forwarder` | clients' requests on their way to the controller |
//! | `links` | messages of the controller quorum, on their way |
//! | `listener` | connections from other nodes |
//! | `service`, `served` | what answers their requests, and what those do |
//! | `office` | what only the leading controller does: leases, elections, members of the quorum |
//! | `roster` | which nodes belong to the quorum, and which of them vote |
//! | `introductions` | introductions that are passed on between a node and the controller |
//! | `joining` | how a node without a cluster gets into one |
//! | `warnings` | what is said in the log about other nodes |
//! | `broker` | registration, heartbeats, the orderly end |

mod broker;
mod calls;
mod dialer;
mod forwarder;
mod introductions;
mod joining;
mod links;
mod listener;
mod office;
mod roster;
mod served;
mod service;
mod settings;
mod warnings;

pub use broker::{Broker, place_message, place_of};
pub use calls::{CallError, Calls};
pub use dialer::{Dialer, registered_address};
pub use joining::{Beginning, begin, introduce};
pub use links::Links;
pub use listener::{NodeListener, Shards};
pub use office::Office;
pub use roster::wanted_voters;
pub use served::{clocks_differ, own_status};
pub use service::{Done, NodeService, NodeWork};
pub use settings::{ClusterSettings, SettingsError};
