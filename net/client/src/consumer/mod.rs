//! A sans-IO consumer for manually assigned partitions. See [`crate::group`] for group membership.
//!
//! ```text
//!  assign(partition, start) ─► no position ─── ListOffsets ─► position known ─┐
//!                                   ▲                                         ▼
//!                                   └──── out of range ──── Fetch, one in flight per node
//!                                                                             │
//!                         next_record() ◄─ batch by batch ◄─ fetched bytes ◄──┘
//! ```
//!
//! The owner of the sockets calls [`Consumer::poll`] after each response and after consuming
//! records. It sends the returned requests and passes the responses back in. The next fetch for a
//! node is issued as soon as the previous one completes, so fetching overlaps with processing.
//!
//! Invariants:
//! 1. The records of a partition are returned in offset order, without duplicates, and never from
//!    before the requested position, unless a [`Reset`] reports that the log has lost records.
//! 2. A partition is in at most one request at a time.
//! 3. No fetch is issued while more than `buffer_max` bytes are buffered.

mod fetched;
mod machine;
mod options;
mod polling;
mod responses;
#[cfg(test)]
mod tests;
mod validation;

pub(crate) use fetched::visit_records;
pub use fetched::{ConsumedRecord, Fetched, aborted_filter};
pub use machine::{Consumer, Reset};
pub use options::{ConsumerOptions, Isolation, OutOfRange, Start};
pub use polling::{ConsumerRequest, RequestBody};
