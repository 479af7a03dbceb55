//! The priorities of helper threads, which share their cores with shards.
//!
//! None is in `SCHED_IDLE`, because a saturated shard would starve it.

use std::cell::Cell;

use super::sys;

/// A shard that wakes up preempts the threads of every priority but the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// For reads, writes and syncs, which take little CPU time.
    Normal,
    /// Half of a saturated core, for calls that hold locks of a file system.
    Files,
    /// A quarter of a saturated core, for computations that a client may be waiting for.
    Offload,
    /// A tenth of a saturated core.
    Background,
}

thread_local! {
    static IS_LOWERED: Cell<bool> = const { Cell::new(false) };
}

impl Priority {
    /// Gives the calling thread this priority for good, unless it has been lowered before.
    pub(super) fn apply(self) {
        let increment = match self {
            Self::Normal => return,
            Self::Files => 0,
            Self::Offload => 5,
            Self::Background => 10,
        };
        if !IS_LOWERED.replace(true)
            && let Err(error) = sys::lower_priority(increment)
        {
            tracing::debug!(%error, "the priority of a helper thread could not be lowered");
        }
    }
}
