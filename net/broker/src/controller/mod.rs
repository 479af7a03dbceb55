//! The controller quorum, the active controller, and this broker's registration. All of it runs on shard 0; other
//! shards use `client`.
//!
//! ```text
//! lifecycle ── RPC ──► listener ─► rpc_service ─► rpc_handlers ─► active, driver ─► quorum ─► metadata log
//! quorum ─► quorum_links ── Raft messages ──► listener ─► quorum ─► state ─► driver ─► every shard
//! ```

mod active;
mod admission;
mod client;
mod driver;
mod error;
pub(crate) mod features;
mod forwarder;
pub(crate) mod forwarding;
mod handover;
mod health;
mod ineffective;
mod join;
mod levels;
mod lifecycle;
mod listener;
pub(crate) mod members;
mod membership;
mod metrics;
mod peer_reports;
mod probes;
mod producer_ids;
mod quorum;
mod quorum_links;
mod rpc_handlers;
mod rpc_service;
mod state;

pub(crate) use active::ActiveController;
pub(crate) use admission::full_listener_reason;
pub use client::LocalController;
pub(crate) use client::{ControllerClient, mode};
pub use driver::ControllerDriver;
pub(crate) use driver::{CONTROLLER_WAIT, fresh_topic_id};
pub use error::ControlError;
pub(crate) use error::{UNEXPECTED_REPLY, control_code, decide_code, refused};
pub(crate) use features::update_features;
pub(crate) use forwarding::{deadline, default_deadline, forward};
pub(crate) use health::BrokerHealth;
pub(crate) use ineffective::{warn_about_defaults, warn_about_settings};
pub(crate) use join::{StartMode, discover_cluster, introduce};
pub(crate) use levels::{LevelError, check_level_in_reach, require_level};
pub(crate) use lifecycle::{BrokerLifecycle, offset_from_wire, offset_to_wire};
pub(crate) use listener::{NodeListener, ReplicationSink};
pub(crate) use members::{add_raft_voter, remove_raft_voter, unregister_broker};
pub use membership::wanted_voters;
#[cfg(test)]
pub(crate) use metrics::CONTROLLER_METRICS;
pub(crate) use metrics::write_controller_metrics;
pub(crate) use producer_ids::ProducerIds;
pub use quorum::QuorumError;
pub(crate) use quorum::{ExitReason, MessageQueue, QuorumDriver, StateMachine};
pub(crate) use quorum_links::QuorumLinks;
pub use rpc_handlers::{clock_skew, own_status};
pub(crate) use rpc_service::{BackendFuture, DamagedLogs, NodeService, PeerBackend};
pub use state::MetadataError;
pub(crate) use state::{Metadata, initial_metadata, later_run, stored_level};
