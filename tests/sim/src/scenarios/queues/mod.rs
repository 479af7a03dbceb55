//! Share groups in a queues run, which is a transactions run with more topics and more faults.
//!
//! ```text
//!   feeder: plain batches ──┐                 ┌──► workers ──► jobs: what a share-partition
//!   copiers: transactions ──┴──► cluster ─────┤                  ▲   may deliver, and must
//!                                             └──► admin ────────┘
//!                                                  (is the member; resets and deletes)
//! ```

mod admin;
mod feeder;
mod group;
mod jobs;
mod records;
mod session;
mod worker;
mod workload;

pub(crate) use group::SETTINGS;
pub(crate) use workload::Queues;
