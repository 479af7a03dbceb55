//! Checks that a log still has its files.

use std::collections::BTreeSet;

use types::Offset;

use super::handle::Log;
use crate::disk::{fs, segment_of};
use crate::error::ReadError;
use crate::faults::FaultLifetime;
use crate::segment::{restore_closed, restore_written};
use crate::shared::health;
use crate::state::SegmentPosition;

impl Log {
    /// Finds segment files that were deleted or truncated externally. Their records count as
    /// damaged from then on ([`Log::fault`]), and their descriptors are closed to free the space.
    ///
    /// Returns the number of segments on disk. This loads the log and lists its directory, unless
    /// the log has no files.
    pub async fn inspect_files(&self) -> Result<usize, ReadError> {
        self.load().await?;
        let inspected = self.inspect().await;
        inspected.map_err(|error| self.record_error(error))
    }

    /// Returns whether the last read of the log's files failed, for example because a file was
    /// deleted.
    pub fn is_unreadable(&self) -> bool {
        let fault = self.core.fault.borrow();
        fault
            .as_ref()
            .is_some_and(|it| it.lifetime == FaultLifetime::UntilRead)
    }

    async fn inspect(&self) -> Result<usize, ReadError> {
        let (shared, core) = (&self.shared, &self.core);
        let known: Vec<SegmentPosition> = {
            let state = core.state.borrow();
            let written = Some(state.written_at).filter(|at| at.position > 0);
            let closed = state
                .segments
                .closed()
                .iter()
                .map(|(&base, &length)| SegmentPosition::new(base, length));
            closed.chain(written).collect()
        };
        if known.is_empty() {
            return Ok(0);
        }
        let listed = fs::list_if_there(&shared.layout.log(&core.id)).await?;
        let listed = listed.iter().filter_map(|entry| segment_of(&entry.name));
        let listed: BTreeSet<Offset> = listed.collect();
        let is_suspect = |end: &&SegmentPosition| {
            !listed.contains(&end.segment)
                || shared
                    .files
                    .is_shortened(core.id.incarnation, end.segment, end.position)
        };
        let suspects: Vec<Offset> = known
            .iter()
            .filter(is_suspect)
            .map(|it| it.segment)
            .collect();
        if suspects.is_empty() {
            return Ok(known.len());
        }
        // The log itself may have deleted or replaced them meanwhile, so each is checked again.
        let segments_lock = core.locks.replace_segments().await;
        core.check_online()?;
        let restored = restore_closed(shared, core, &suspects).await;
        drop(segments_lock);
        if suspects.contains(&core.state.borrow().written_at.segment) {
            let _io = core.locks.io().await;
            core.check_online()?;
            restore_written(shared, core).await?;
        }
        restored?;
        health::clear_read_fault(core);
        Ok(known.len())
    }
}
