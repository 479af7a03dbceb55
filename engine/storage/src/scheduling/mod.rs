//! The adaptive choices of the write path: when a write starts, and what bypasses the journal.

mod forecast;
mod pace;
mod write_path;

pub(crate) use forecast::Forecast;
pub(crate) use pace::{Backlog, LINGER_BYTES_MAX, Linger, RoundPacer};
pub(crate) use write_path::{Pass, WritePath};
