//! Drives tiered storage. The `tier` crate makes the decisions (decision 0050).
//!
//! ```text
//!   every replica    local      admits a log that matches the tier, and deletes local records
//!                    eviction   checks the objects of those records first
//!                    removal    does so before a move deletes the whole log
//!   its leader       adoption   verifies the tier after a recovery of the quorum
//!                    retention  raises the log start offset
//!                    upload     uploads and commits objects
//!                    compacted  leaves a formerly compacted log to the replica that began it
//!                    sweep      deletes expired and orphaned objects
//!   every node       claims     checks the claim; the controller's node also renews it, and
//!                               deletes retired tiers
//! ```

mod adoption;
mod claims;
mod compacted;
mod driver;
mod eviction;
mod local;
mod metrics;
mod removal;
mod retention;
mod service;
mod sweep;
mod upload;

pub(crate) use claims::start_claims;
#[cfg(test)]
pub(crate) use metrics::TIERING_METRICS;
pub(crate) use metrics::{report_tiering, write_tiering_metrics};
pub(crate) use service::Tiering;
