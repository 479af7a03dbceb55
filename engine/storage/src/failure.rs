//! What goes out of service when a file cannot be used, by the cause.
//!
//! | error | it says | out of service |
//! |---|---|---|
//! | no descriptor, or no memory for one, while opening | nothing of the disk | nothing: the runtime waits for one |
//! | no space | the disk is full | appends, until there is room (`space`) |
//! | a segment or a log's directory is missing | somebody deleted it | nothing: its records count as damaged (`segment::missing`) |
//! | a name may not be used, while opening | somebody changed the files; nothing was written | the log; nothing, if only an index or a snapshot is meant |
//! | there is no directory where there was one | the data directory is another | the store |
//! | any other, of a write or a sync above all | nothing is known of the disk any more | the store |
//!
//! What a log that went out of service alone had acknowledged stands in the journal. Its files there are
//! kept for the next start (`journal::checkpoint`).

use std::io;

use types::Offset;

use crate::error::Offline;
use crate::health;
use crate::log_core::LogCore;
use crate::shared::Shared;

/// Returns whether an error concerns only a path. Reads, writes and syncs of an open file never
/// return these.
fn is_of_name(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidFilename, IsADirectory, NotFound, PermissionDenied};
    matches!(
        error.kind(),
        NotFound | PermissionDenied | IsADirectory | InvalidFilename
    )
}

/// Returns whether the error can be ignored for a file that can be rebuilt from its segment.
pub(crate) fn is_dispensable(error: &io::Error) -> bool {
    runtime::is_disk_full(error) || is_of_name(error)
}

impl Shared {
    /// Handles an error on one of a log's files by taking the log or the whole store offline.
    ///
    /// | error | cause | effect |
    /// |---|---|---|
    /// | out of descriptors or memory on open | not the disk | none: the runtime waits and retries |
    /// | no space | the disk is full | appends are rejected until space is freed (`space`) |
    /// | a segment or log directory is missing | deleted externally | its records count as damaged (`segment::missing`) |
    /// | a path cannot be opened | changed externally | the log goes offline, unless it is only an index or snapshot |
    /// | not a directory | the data directory was replaced | the store goes offline |
    /// | any other, especially of a write or sync | the state of the disk is unknown | the store goes offline |
    ///
    /// If only the log goes offline, its acknowledged records are still in the journal, and those
    /// journal files are kept for the next start (`journal::checkpoint`).
    pub(crate) fn fail_log(&self, core: &LogCore, what: &str, error: &io::Error) -> Offline {
        if !is_of_name(error) {
            return self.fail(what, error);
        }
        if let Err(known) = core.check_online() {
            return known;
        }
        let reason = format!("{what}: {error}");
        tracing::debug!(log = %core.id, reason, "the log is offline until the next restart");
        health::note_failure(self, core, reason);
        core.take_offline(Offline::Failed);
        // The journal still has the tail's acknowledged batches.
        let released = core.state.borrow_mut().tail.cut_from(Offset::ZERO);
        self.release_tail(released);
        Offline::Failed
    }
}
