//! Taking in what [`super::run_direct_writes`] wrote ahead of the journal, once that names it.

use crate::log_core::LogCore;
use crate::shared::Shared;
use crate::tail::TailBatch;

/// Advances `written` past directly written batches once their frame is durable.
///
/// The caller must hold the log's `io` permit.
pub(crate) fn take_over(shared: &Shared, core: &LogCore) {
    let released = {
        let state = &mut *core.state.borrow_mut();
        let durable = state.durable;
        let written = &mut state.direct.written;
        let Some(direct) = written.take_if(|direct| direct.first < durable) else {
            return;
        };
        // No other write can have happened before the frame became durable.
        assert!(state.written <= direct.first);
        let ends = direct.batches.first().zip(direct.batches.last());
        let (batch, last) = ends.expect("a run has a batch");
        let size = direct.batches.iter().map(TailBatch::size).sum();
        let next = last.next;
        let place = state.written_at;
        assert_eq!(
            (place.segment, place.position),
            (batch.segment, batch.position)
        );
        state.written_at.position += size;
        state.partial = Some(direct.partial);
        state.note_verified(place, size);
        shared.keep_recent(state.content(), direct.batches);
        state.release_written(next)
    };
    shared.release_tail(released);
}
