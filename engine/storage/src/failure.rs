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

/// Returns whether an error is about a name alone. Reads, writes and syncs of an open file have none of
/// these.
fn is_of_name(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidFilename, IsADirectory, NotFound, PermissionDenied};
    matches!(
        error.kind(),
        NotFound | PermissionDenied | IsADirectory | InvalidFilename
    )
}

/// Returns whether the store does without a file that can be made again from its segment.
pub(crate) fn is_dispensable(error: &io::Error) -> bool {
    runtime::is_disk_full(error) || is_of_name(error)
}

impl Shared {
    /// Takes out of service what an error of one log's files concerns: the log or the store.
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
        // The journal has it too.
        let released = core.state.borrow_mut().tail.cut_from(Offset::ZERO);
        self.release_tail(released);
        Offline::Failed
    }
}
