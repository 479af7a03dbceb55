//! Syncing a log's segments, for the checkpoint.

use std::io;
use std::rc::Rc;

use types::Offset;

use crate::error::Offline;
use crate::log_core::LogCore;
use crate::mutants::{self, Mutant};
use crate::shared::Shared;

/// Syncs every segment with unsynced writes, for a checkpoint, and advances `synced` to the value
/// that `written` had at the start. Fails if the log is offline.
pub(crate) async fn sync(shared: &Rc<Shared>, core: &Rc<LogCore>) -> Result<(), Offline> {
    // Serialize syncs, so that a second one cannot return before the first has finished.
    let permit = core.syncing.acquire(1).await;
    core.check_online()?;
    let (segments, written, truncations) = {
        let mut state = core.state.borrow_mut();
        let segments = std::mem::take(&mut state.unsynced);
        (segments, state.written, state.truncations)
    };
    for segment in segments {
        let opened = shared.files.open(&shared.layout, &core.id, segment).await;
        let file = match opened {
            Ok(file) => file,
            // Retention and truncation sync the files that they keep.
            Err(_) if is_gone(core, segment, truncations) => continue,
            // The file was deleted externally, along with the data to sync. The next write or
            // inspection reports that.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(shared.fail_log(core, "opening a segment", &error)),
        };
        file.file
            .sync_data()
            .await
            .map_err(|error| shared.fail("segment sync", &error))?;
    }
    let moved = {
        let mut state = core.state.borrow_mut();
        // A sync that began before a truncation does not cover the records now at those offsets.
        let is_stale = state.truncations != truncations;
        if is_stale && !mutants::is_on(Mutant::StaleSyncMovesDurable) {
            return Ok(());
        }
        if !is_stale {
            state.synced = state.synced.max(written);
        }
        state.durable = state.durable.max(written);
        state.acknowledged = state.acknowledged.max(written);
        state.check();
        state.progress()
    };
    core.publish(moved);
    drop(permit);
    Ok(())
}

/// Returns whether a segment may have been deleted or truncated meanwhile.
fn is_gone(core: &LogCore, segment: Offset, truncations: u32) -> bool {
    let state = core.state.borrow();
    let is_removed = core.progress.get().offline.is_some();
    is_removed || segment < state.first_segment || truncations != state.truncations
}
