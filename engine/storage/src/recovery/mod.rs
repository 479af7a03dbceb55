//! Recovery: what is trusted after a crash, and in what order.
//!
//! 0. What the last run wrote down of all logs (`ends`), and which run that was: journals of others mean
//!    nothing any more.
//! 1. The newest head of that run, and the chunks that continue it without a gap. A torn tail is legal in
//!    the newest file alone, and so is a torn head with nothing behind it; a hole where something later
//!    was synced is damage, which is reported and never cut away.
//! 2. From the oldest file still needed on, every frame: its bytes are written where it says, over
//!    whatever stands there and nothing beside it; or they are there already.
//! 3. The end that the journal knows. What stands behind it in a segment is cut off, and synced.
//!
//! Logs without frames in those files are not touched: the head's table has their end. So the cost
//! is that of what was written since the last checkpoint.

mod chain;
mod ends;
mod files;
mod overlay;
mod redo;
mod replay;
mod spare;
mod start_room;
mod window;

pub(crate) use ends::write as write_ends;
pub(crate) use files::{find_files, list_journals};
pub use replay::{Replayed, replay_journals};
pub(crate) use start_room::{with_reserves, with_room};

/// How the last run of a data directory ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// With [`DataDir::close_clean`](crate::DataDir::close_clean).
    Clean,
    /// Killed, or there was none.
    Unclean,
}
