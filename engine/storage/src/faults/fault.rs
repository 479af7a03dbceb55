//! Log faults as they are reported to operators: the affected file and the cause.

use std::rc::Rc;

use types::Offset;

/// A fault of one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFault {
    pub kind: FaultKind,
    /// The file and the cause, in one line.
    pub text: Rc<str>,
}

/// The kind of a fault. Faults of the same kind in one data directory usually have the same cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// The data directory is offline, and so is every log in it.
    Directory,
    /// The log is offline, because this process has no permission to use its files.
    Denied,
    /// The log is offline, because one of its files could not be opened or created.
    Failed,
    /// Part of the log is damaged.
    Damaged,
    /// Segment files of the log were deleted.
    Missing,
    /// The log could not be read.
    Unreadable,
}

/// A fault, and the condition under which it is cleared.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) report: LogFault,
    pub(crate) lifetime: FaultLifetime,
}

/// A place in a segment that is corrupt or unreadable.
#[derive(Clone, Debug)]
pub(crate) struct Damage {
    pub(crate) segment: Offset,
    pub(crate) position: u64,
    pub(crate) report: LogFault,
}

/// A range of records that is missing from the start of a segment.
#[derive(Clone, Debug)]
pub(crate) struct Missing {
    /// The end offset of the range.
    pub(crate) next: Offset,
    pub(crate) report: LogFault,
}

/// The condition under which a fault is cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultLifetime {
    /// The fault lasts until the process exits.
    Permanent,
    /// The fault lasts until a read succeeds.
    UntilRead,
}
