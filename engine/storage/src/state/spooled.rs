//! A log's batches that are acknowledged, but not durable yet. `shared/spool.rs` maintains this state.

use std::collections::VecDeque;
use std::ops::Range;

use types::{Monotonic, Offset};

#[derive(Debug, Default)]
pub(crate) struct Spooled {
    pub(crate) waiting: Waiting,
    /// The log's records in the spool, oldest first.
    pub(crate) runs: VecDeque<SpooledRun>,
    /// The size of those that are not on their way to the disk yet.
    pub(crate) held: HeldSize,
    /// The time at which they set out, or at which the log is checked again if none is held.
    pub(crate) due: Option<Monotonic>,
    /// The number of entries that must be durable before a later batch is acknowledged.
    pub(crate) barriers: usize,
}

/// The reason why a log's batches are not acknowledged yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Waiting {
    #[default]
    Nothing,
    Writer,
    /// Room in the window, or else their own sync.
    Room,
}

#[derive(Debug)]
pub(crate) struct SpooledRun {
    /// The offset after the last batch.
    pub(crate) next: Offset,
    /// The part of the spool that must not be overwritten.
    pub(crate) space: Range<u64>,
    /// The bytes of the run that count against the store's window.
    pub(crate) windowed: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeldSize {
    pub(crate) total: u64,
    /// The part that no longer window of the log covers.
    pub(crate) windowed: u64,
}
