//! Consumer groups: the handlers, and one coordinator for each partition of `__consumer_offsets` that this node leads.
//!
//! ```text
//! handler ─► routing ─► coordinators ─► driver ─► partition
//! ```
//!
//! A handler submits its request before it returns and waits for the response afterwards, so the requests of a
//! connection reach the coordinator in order.

mod admin;
mod catalog;
mod consumer_describe;
mod consumer_heartbeat;
mod coordinators;
mod delivery;
mod driver;
mod error;
mod find_coordinator;
mod jobs;
mod lag;
mod lag_monitor;
mod load;
mod log_ranges;
mod logger;
mod lost_offsets;
mod membership;
mod metrics;
mod offset_commit;
mod offset_fetch;
mod retention;
mod routing;
mod selection;
mod txn_offset_commit;

pub(crate) use admin::{delete_groups, describe_groups, list_groups};
pub(crate) use consumer_describe::{consumer_group_describe, share_group_describe};
pub(crate) use consumer_heartbeat::{consumer_group_heartbeat, member_heartbeat};
pub(crate) use coordinators::Coordinators;
pub(crate) use error::group_code;
pub(crate) use find_coordinator::find_coordinator;
pub(crate) use lag::GroupLag;
pub(crate) use lag_monitor::LagMonitor;
pub(crate) use log_ranges::high_watermarks;
pub(crate) use membership::{heartbeat, join_group, leave_group, sync_group};
#[cfg(test)]
pub(crate) use metrics::GROUP_METRICS;
pub(crate) use metrics::{
    GroupReport, by_group, write_coordinator_metrics, write_group_metrics, write_retention_metrics,
};
pub(crate) use offset_commit::{offset_commit, offset_delete};
pub(crate) use offset_fetch::offset_fetch;
pub(crate) use routing::{
    allowed_group, partition_of, report, serve_request, submit, submit_unchecked,
};
pub(crate) use txn_offset_commit::txn_offset_commit;
