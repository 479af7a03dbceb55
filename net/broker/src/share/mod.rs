//! Share groups (KIP-932) on a partition's leader, their starts, and the APIs for their offsets.
//! Membership is in `groups`.
//!
//! ```text
//!  the connection's shard      the member's shard     the partition's shard
//!  fetch, acknowledge ───────► sessions
//!         └─────────────────────────────────────────► visit ─► led ─► driver ─► calls ─► coordinator
//!                                                                       └─► copier ─► target
//! ```
//!
//! Comments refer to the rules of docs/decisions/0049-share-groups.md by their numbers.

mod acknowledge;
mod buffer;
mod calls;
mod copier;
mod deletion;
mod driver;
mod fetch;
mod heartbeat;
mod led;
mod letters;
mod memory;
mod metrics;
mod offsets;
mod readers;
mod resume;
mod service;
mod sessions;
mod start;
mod target;
mod visit;

pub(crate) use acknowledge::share_acknowledge;
pub(crate) use calls::serve_peer;
pub(crate) use deletion::delete_topics;
pub(crate) use fetch::share_fetch;
pub(crate) use heartbeat::share_group_heartbeat;
#[cfg(test)]
pub(crate) use metrics::SHARE_METRICS;
pub(crate) use metrics::{counts_by_group, write_share_metrics};
pub(crate) use offsets::{
    alter_share_group_offsets, delete_share_group_offsets, describe_share_group_offsets,
};
pub(crate) use service::Shares;
