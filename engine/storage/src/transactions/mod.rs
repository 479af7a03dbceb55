//! The transaction state of a log, which every replica derives from its batches.
//!
//! This module does no I/O. `tracker` follows the batches and gives the last stable offset,
//! `markers` has each producer's last marker, and `summary` has the aborted transactions of the
//! segments before the active one. See decision 0043.

mod compacted;
mod markers;

mod stored;
mod summary;
mod tracker;

pub(crate) use compacted::{CompactedPrefix, end_before_gap};

pub(crate) use stored::StoredTransactions;
pub use summary::AbortedTransaction;
pub(crate) use summary::{Aborted, Doubt, Summaries, Summary};
pub use tracker::OpenTransaction;
pub(crate) use tracker::{Event, Transactions};
