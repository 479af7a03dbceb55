//! Crash recovery. It trusts the following, in this order:
//!
//! 0. The `ends` file, which has the end of every log and identifies the last run. Journals of
//!    other runs are obsolete.
//! 1. That run's newest head, and the chunks that follow it without a gap. Only the newest file may
//!    have a torn tail, or a torn head with nothing after it. A gap before data that was synced
//!    later is damage, which is reported and never truncated away. Copies in the journals of other
//!    shards may continue the journal, and their heads and `ends` say how far it must reach.
//! 2. Every frame from the oldest needed file on. Its payload overwrites exactly its range of the
//!    segment, unless it was written there directly.
//!    The batches in the spool follow, as far as they continue their logs.
//! 3. The log end according to the journal. Anything after it in a segment is truncated, and the
//!    segment is synced.
//!
//! Logs without frames in those files are not touched, because the head's table has their ends. The
//! cost is therefore proportional to the data written since the last checkpoint.

mod chain;
mod ends;
mod files;
mod journals;
mod kept;
mod known_logs;
mod new_ring;
mod old_files;
mod reclaim;
mod redo;
mod replay;
mod spare;

pub(crate) use ends::{read as read_ends, record_journals, write as write_ends};
pub(crate) use files::list_journals;
pub(crate) use journals::read_journals;
pub(crate) use known_logs::Disposition;
pub(crate) use new_ring::{is_space_short, open_ring};
pub(crate) use reclaim::{with_reclaim, with_reserves, with_spare_journals};

pub use journals::FoundJournal;
pub use known_logs::KnownLogs;
pub use old_files::{OldFiles, OldLog};
pub use replay::{Replayed, replay_journals};

/// The way in which the last run on a data directory ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// The run called [`DataDir::close_clean`](crate::DataDir::close_clean).
    Clean,
    /// The run was killed, or there was no earlier run.
    Unclean,
}
