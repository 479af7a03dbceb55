//! The adaptive choices of the write path: when a write starts, and what bypasses the journal.

mod bandwidth;
mod forecast;
mod io_scheduler;
mod pace;
#[cfg(test)]
mod pace_tests;
mod sync_limit;
mod write_path;

pub(crate) use forecast::Forecast;
pub(crate) use io_scheduler::IoScheduler;
pub(crate) use pace::{Backlog, LINGER_BYTES_MAX, Linger, Round, RoundPacer};
pub(crate) use sync_limit::SyncLimit;
pub(crate) use write_path::{Pass, WritePath};
