//! Enforces client quotas (decisions 0014 and 0081).
//!
//! ```text
//! the request's shard                                  the shard that owns the entity's buckets
//!   admit          waits while the client is in debt
//!   Meter::payer   collects the time on all threads
//!   Meter::finish  ──────── ShardRequest::Charge ───────►   Usage::charge: fills a bucket
//!                  ◄─────── throttle time ───────
//!   the session is muted; the response carries the throttle time
//! ```
//!
//! A quota applies to the whole node, but a client's connections are spread over shards. Each quota
//! entity is therefore tracked by one shard, which keeps the count exact without a lock. A request
//! from a client without a quota sends no message to another shard, and costs one comparison if no
//! quotas are set at all.

mod admission;
mod meter;
mod usage;

pub(crate) use admission::{Admitted, Applicant, admit, is_fetch};
pub(crate) use meter::{Meter, quota_client_id, throttle_ms};
pub(crate) use usage::Usage;
