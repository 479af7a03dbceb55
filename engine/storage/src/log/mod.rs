//! The operations on one partition's log: load, append, copy, read, truncate and delete.
//!
//! ```text
//!   start          synced      written        durable       end
//!     |--------------|------------|--------------|-----------|
//!      segments, synced  segments    journal and    tail, next
//!                                       tail          round
//! ```

mod aborted;
mod append;
mod append_times;
mod aside;
mod checksum;
mod control;
mod copy;
mod delete;
mod extend;
mod guards;
mod handle;
mod inspect;
mod load;
mod read;
mod refetch_note;
mod reset;
mod rewind;
mod roll;
mod tiering;
mod time;
mod transactions;
mod truncate;
mod verify;

pub(crate) use aborted::limit_aborted;
pub use append::{AppendContext, Appended, Duplicate};
pub use delete::{Expired, RetentionLimit};
pub use guards::CompactionPause;
pub use handle::Log;
pub(crate) use load::load;
pub use read::{ReadLimits, ReadResult};
pub use refetch_note::RefetchNote;
pub use tiering::ObjectLimits;
pub use time::{TimeSearch, TimestampOffset, search_block};
pub use transactions::ProducerTransactions;
