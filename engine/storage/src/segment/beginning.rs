//! When a segment began that an earlier run left: its first batch says so.

use types::{LeaderEpoch, TimestampMs};

use super::scan::{ScanError, Scanner};
use super::succession::Succession;
use crate::log_core::{Began, LogCore};
use crate::shared::Shared;

/// Reads the roll base of an active segment from its first batch. This happens at most once per
/// run.
///
/// If the batch is unreadable, the segment's age is measured from now.
pub(crate) async fn find_beginning(shared: &Shared, core: &LogCore) {
    let (segment, in_tail) = {
        let state = core.state.borrow();
        let segment = state.active.place.segment;
        let first = state.tail.from(segment).next();
        let first = first.filter(|batch| (batch.segment, batch.position) == (segment, 0));
        (segment, first.map(|batch| batch.max_timestamp))
    };
    let newest = match in_tail {
        Some(newest) => newest,
        None => match first_timestamp(shared, core, segment).await {
            Ok(newest) => newest,
            Err(error) => {
                tracing::warn!(log = %core.id, %segment, %error, "cannot determine the age of a segment");
                TimestampMs::NONE
            }
        },
    };
    let active = &mut core.state.borrow_mut().active;
    if active.place.segment == segment && active.place.position > 0 {
        active.began = Some(Began::with(newest, runtime::wall_clock()));
    }
}

/// Returns the largest timestamp of a segment's first batch, or [`TimestampMs::NONE`] if it has
/// none.
pub(crate) async fn first_timestamp(
    shared: &Shared,
    core: &LogCore,
    segment: types::Offset,
) -> Result<TimestampMs, ScanError> {
    let file = shared.files.open(&shared.layout, &core.id, segment).await?;
    let end = file.file.size().await?;
    let scanner = Scanner::new(&file.file, 0, end, segment, LeaderEpoch::ZERO);
    let succession = {
        let state = core.state.borrow();
        Succession::below(state.end, state.placed_end.has_gaps)
    };
    let first = scanner
        .with_succession(succession)
        .with_piece_size(super::WALK_PIECE_SIZE)
        .next()
        .await?;
    Ok(first.map_or(TimestampMs::NONE, |found| found.max_timestamp))
}
