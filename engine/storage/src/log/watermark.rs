//! The high watermark: who moves it, and how far.
//!
//! The log keeps it, whoever moves it: here alone it is asked for, waited for and made to last. The journal
//! gets it with the next frame of the log, and with the next head.

use types::Offset;

use super::handle::Log;
use crate::positions::Watermark;

impl Log {
    /// Selects what advances the high watermark. A new log has [`Watermark::Local`]. The choice
    /// survives a restart if the log has been journaled since.
    ///
    /// Switching to [`Watermark::Replicated`] keeps the current value. Switching to
    /// [`Watermark::Local`] moves it to [`crate::Positions::acknowledged`].
    pub fn set_watermark(&self, watermark: Watermark) {
        let moved = {
            let state = &mut *self.core.state.borrow_mut();
            state.told_watermark = match watermark {
                Watermark::Own => None,
                Watermark::Told => Some(state.high_watermark()),
            };
            state.check();
            state.progress()
        };
        self.core.publish(moved);
    }

    /// Advances the high watermark to `to`, but not beyond the log end offset. It is persisted with
    /// the log's next frame and with the next head.
    ///
    /// This never lowers the high watermark, and has no effect with [`Watermark::Local`].
    pub fn advance_high_watermark(&self, to: Offset) {
        let moved = {
            let state = &mut *self.core.state.borrow_mut();
            let to = to.min(state.end);
            state.told_watermark = state.told_watermark.map(|told| told.max(to));
            state.progress()
        };
        self.core.publish(moved);
    }
}
