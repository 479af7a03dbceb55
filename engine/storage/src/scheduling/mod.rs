//! The adaptive choices of the write path: when a round starts, and what bypasses the journal.

mod pace;
mod write_path;

pub(crate) use pace::{Backlog, LINGER_BYTES_MAX, Linger, RoundPacer};
pub(crate) use write_path::{Pass, WritePath};
