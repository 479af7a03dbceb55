//! The operations on one partition's log: append, copy, read, truncate and delete.
//!
//! ```text
//!   start          synced      written        durable       end
//!     |--------------|------------|--------------|-----------|
//!      segments, synced  segments    journal and    tail, next
//!                                       tail          round
//! ```

mod aborted;
mod append;
mod aside;
mod control;
mod copy;
mod delete;
mod extend;
mod guards;
mod handle;
mod inspect;
mod read;
mod reset;
mod retention;
mod rewind;
mod time;
mod transactions;
mod truncate;

pub(crate) use aborted::limit_aborted;
pub use guards::CompactionPause;
pub use handle::Log;
pub use read::{ReadLimits, ReadResult};
pub use time::TimestampOffset;
pub use transactions::ProducerTransactions;
