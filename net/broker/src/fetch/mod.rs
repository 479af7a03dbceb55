//! Fetch, and the APIs that look up or delete offsets in a log.

mod gather;
mod handler;
mod memory;
mod metrics;
mod minimum;
mod offsets;
mod read;
mod session;
mod wait;
mod wake;
mod watchlist;

pub(crate) use gather::RESPONSE_SIZE_MAX;
pub(crate) use handler::{FetchManager, fetch};
#[cfg(test)]
pub(crate) use metrics::FETCH_METRICS;
pub(crate) use metrics::write_fetch_metrics;
pub(crate) use offsets::{delete_records, list_offsets, offset_for_leader_epoch};
pub(crate) use read::{is_unknown, serve_read};
pub(crate) use wait::Deadline;
