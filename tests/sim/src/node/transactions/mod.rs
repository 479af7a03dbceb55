//! Transactions in a run: copiers write each input to every partition exactly once, together with
//! their position, while readers and a final audit check what `read_committed` shows.
//!
//! The inputs of a copier are the numbers from 0 on. Two instances share each transactional ID, so
//! each is at times the other's zombie. Half of the runs also have a group of both protocols.

mod audit;
mod caller;
mod copier;
mod ledger;
mod members;
mod workload;

pub(super) use members::group_timeout_ms;
pub(super) use workload::{TOPICS, Workload};
