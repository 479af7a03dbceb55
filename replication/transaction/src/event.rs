//! What the coordinator has done without being asked to, for the operator's log.

use std::time::Duration;

use crate::identity::{Producer, TransactionalId};

/// A change whose record is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub id: TransactionalId,
    /// The ID's producer before the change.
    pub producer: Producer,
    pub kind: EventKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The transaction was aborted because it was open for this long.
    TimedOut(Duration),
    /// The transaction was aborted because a producer has initialized the ID again.
    Superseded,
    /// The transaction was aborted on behalf of one of its partitions.
    AbortRequested,
    /// The transaction was aborted because a restore may have undone some of it.
    Restored,
    /// The idle ID was deleted after its expiration time.
    Expired,
    /// The idle ID was deleted early, to make room for another.
    Evicted,
}
