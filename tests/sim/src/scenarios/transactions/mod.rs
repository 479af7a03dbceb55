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
pub(crate) mod caller;
pub(crate) mod clients;
mod copier;
pub(crate) mod faults;
mod id;
pub(crate) mod ledger;
mod members;
mod operator;
pub(crate) mod plan;
mod producer;
pub(crate) mod reader;
mod run;
mod stable;
pub(crate) mod topics;
mod workload;

pub(crate) use members::group_timeout_ms;
pub(crate) use run::{run, run_with_queues, run_with_tiers};
pub(crate) use topics::TOPICS;
pub(crate) use workload::Workload;
