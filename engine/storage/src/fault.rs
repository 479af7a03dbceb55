//! What is wrong with one log, for people: which file, and why.

use std::rc::Rc;

use types::Offset;

/// What is wrong with a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFault {
    /// The kind of the cause.
    pub kind: FaultKind,
    /// The file and the cause, in one line.
    pub text: Rc<str>,
}

/// Kinds of causes. Faults of one kind in one data directory most often have the same cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// The data directory is offline, with every log in it.
    Directory,
    /// The log is offline: its files belong to somebody else.
    Denied,
    /// The log is offline: one of its files could not be opened or made.
    Failed,
    /// A part of the log is damaged.
    Damaged,
    /// Segment files of the log were deleted.
    Missing,
    /// The log could not be read.
    Unreadable,
}

/// Something that is wrong with a log, as long as it holds.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) told: LogFault,
    pub(crate) holds: Holds,
}

/// Records that are missing from the start of a segment on.
#[derive(Clone, Debug)]
pub(crate) struct Missing {
    /// The offset behind them.
    pub(crate) next: Offset,
    pub(crate) told: LogFault,
}

/// How long something is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holds {
    /// Until the process ends.
    ForEver,
    /// As long as there is this segment.
    WithSegment(Offset),
    /// Until a read succeeds.
    UntilRead,
}
