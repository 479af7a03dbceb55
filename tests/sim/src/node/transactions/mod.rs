//! Transactions in a run: copiers write their inputs to changing sets of partitions and commit
//! their positions, while a reader and a final audit check what `read_committed` shows.
//!
//! ```text
//!   copiers, group members ── producers ──► cluster ◄── operator: deletes records and topics,
//!                                 │            │                  moves replicas and coordinators
//!                                 ▼            ▼
//!                   faults ──► clients       reader ──► ledger, stable
//!                 (is this error justified?)           (is every transaction whole?)
//! ```
//!
//! Cluster and operations runs add this workload to their own. A transactions run ([`run`]) has
//! nothing else, and records when each of its faults lasts, so it excuses much less. A queues run
//! is a transactions run with the share groups of [`queues`]. Its topics may be tiered.

mod audit;
mod batches;
mod caller;
mod clients;
mod copier;
mod driver;
mod faults;
mod id;
mod ledger;
mod members;
mod operator;
mod plan;
mod producer;
mod queues;
mod reader;
mod stable;
mod topics;
mod workload;

pub(crate) use driver::{run, run_with_queues, run_with_tiers};
pub(super) use members::group_timeout_ms;
pub(super) use topics::TOPICS;
pub(super) use workload::Workload;
