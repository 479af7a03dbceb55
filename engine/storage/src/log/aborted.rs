//! Keeps the aborted transactions of a store within their memory, by closing segments early.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use super::handle::Log;
use crate::error::Error;
use crate::segment::flush_summaries;
use crate::shared::Shared;

/// The pause after an attempt that has freed nothing, for example because the disk is full.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Whenever too many aborted transactions are in no file, writes those of the log with the most.
pub(crate) async fn limit_aborted(shared: Rc<Shared>) -> Infallible {
    loop {
        let largest = shared.logs.aborted.until_exceeded().await;
        if shared.is_closing() || shared.check_online().is_err() {
            std::future::pending::<Infallible>().await;
        }
        let core = largest.and_then(|log| shared.logs.get(log));
        let log = Log::new(core.expect("every counted log exists"), Rc::clone(&shared));
        let before = log.core.state.borrow().pending_aborted();
        if let Err(error) = log.write_aborted().await {
            tracing::debug!(log = %log.core.id, %error, "cannot write the aborted transactions");
        }
        shared.logs.recount_aborted(&log.core);
        if log.core.state.borrow().pending_aborted() >= before {
            runtime::sleep(RETRY_AFTER).await;
        }
    }
}

impl Log {
    /// Moves the log's aborted transactions from memory to `.aborted` files.
    async fn write_aborted(&self) -> Result<(), Error> {
        let end = {
            let state = &mut *self.core.state.borrow_mut();
            let active = state.active.at.segment;
            state.transactions.forget_aborted_below(active);
            // Closed segments come first, because writing their files may be enough.
            let has_closed = state.summaries.unwritten().any(|it| !it.aborted.is_empty());
            state.active.is_full |= !has_closed && !state.transactions.aborted().is_empty();
            state.offsets.end()
        };
        // Either an append rolls the segment meanwhile, or the log is settled afterwards.
        self.durable_to(end).await?;
        self.close_last_segment(|state| state.active.is_full)
            .await?;
        Ok(flush_summaries(&self.shared, &self.core).await?)
    }
}
