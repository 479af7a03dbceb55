//! Lets a pending future say what it waits for.
//!
//! The mark only lasts until the poll returns to a [`crate::Stopwatch`], so it carries nothing from
//! one task to another.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::Pin;

/// A phase in the handling of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Memory,
    Disk,
    Followers,
    Socket,
    /// A wait that the client has asked for, such as a long poll.
    Delay,
    /// A coordinator, the controller or another node.
    Other,
    /// Running on a shard or its helper threads, or waiting to. This is all the remaining time.
    Shard,
}

thread_local! {
    static MARK: Cell<Option<Phase>> = const { Cell::new(None) };
}

impl Phase {
    pub const ALL: [Self; 7] = [
        Self::Memory,
        Self::Disk,
        Self::Followers,
        Self::Socket,
        Self::Delay,
        Self::Other,
        Self::Shard,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
            Self::Followers => "followers",
            Self::Socket => "socket",
            Self::Delay => "delay",
            Self::Other => "other",
            Self::Shard => "shard",
        }
    }

    /// Counts the waits of `future` as this phase, except for those that it marks itself.
    pub fn during<F: Future + Unpin>(
        self,
        mut future: F,
    ) -> impl Future<Output = F::Output> + Unpin {
        poll_fn(move |context| {
            MARK.set(None);
            let polled = Pin::new(&mut future).poll(context);
            let phase = MARK.get().unwrap_or(self);
            MARK.set(polled.is_pending().then_some(phase));
            polled
        })
    }

    /// Marks the wait of a future that is about to return `Pending`. The last mark of a poll counts.
    pub fn mark(self) {
        MARK.set(Some(self));
    }

    pub(crate) fn take_mark() -> Option<Self> {
        MARK.take()
    }
}
