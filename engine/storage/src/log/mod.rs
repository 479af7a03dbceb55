//! The operations on one partition's log: append, copy, read, truncate and delete.
//!
//! ```text
//!   start          synced      written        durable       end
//!     |--------------|------------|--------------|-----------|
//!      segments, synced  segments    journal and    tail, next
//!                                       tail          round
//! ```

mod append;
mod aside;
mod begin;
mod control;
mod copy;
mod delete;
mod extend;
mod handle;
mod hold;
mod inspect;
mod pause;
mod read;
mod retention;
mod rewind;
mod state;
mod time;
mod truncate;
mod watermark;

pub use handle::Log;
pub use pause::CompactionPause;
pub use read::{ReadLimits, ReadResult};
pub use time::TimestampOffset;
