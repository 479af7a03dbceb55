//! Drives the leaders and followers of one shard.
//!
//! ```text
//! leader's shard                                          follower's shard
//!   replica/leader ◄─ connections ◄─ fetches ── fetcher ◄── replica
//!         └──────────► responder ── records ──► fetcher ──► replica ─► log
//! ```
//!
//! Each follower shard has one connection to each leader node, which carries all partitions between
//! the two. A fetch stays open while the leader streams records (decision 0067). The `replica`
//! crate makes the decisions.

mod buffers;
mod conditions;
mod connections;
mod contact;
mod detours;
mod fetcher;
mod health;
mod isr;
mod isr_log;
mod messages;
mod metrics;
mod reconnect;
mod replica;
mod replicas;
mod responder;
pub(crate) mod restored;
mod send_timer;
mod throttle;

pub(crate) use conditions::Conditions;
pub(crate) use connections::FollowerConnections;
pub(crate) use detours::run_detours;
pub(crate) use health::{hand_over, hand_over_gap, watch_contact, watch_disk};
pub(crate) use isr::{announce_offline, start_replication, still_leads, still_leads_eventually};
pub(crate) use isr_log::IsrChanges;
#[cfg(test)]
pub(crate) use metrics::REPLICATION_METRICS;
pub(crate) use metrics::write_replication_metrics;
pub(crate) use replicas::Replicas;
pub(crate) use throttle::ThrottleSchedule;
