//! The leader's append path. A batch gets its offsets and goes into the tail, where the next round
//! picks it up.

use record::{BATCH_HEADER_SIZE, CheckedBatch, Stamp, TimestampType};
use types::limits::FRAME_SIZE_MAX;
use types::{Offset, TimestampMs};

use super::extend::NewBatch;
use super::handle::Log;
use crate::error::AppendError;
use crate::positions::{AppendContext, Appended, Duplicate};
use crate::producers::SequenceCheck;
use crate::tail::copy_batch;

impl Log {
    /// Appends one validated batch and returns its offsets.
    ///
    /// This never blocks. Use [`Log::acknowledged_to`] or [`Log::durable_to`] to wait until the
    /// batch is safe. The batch is copied into the tail at most once.
    ///
    /// On an error the log is unchanged. After [`AppendError::Busy`], await [`Log::until_writable`]
    /// and retry.
    pub fn append(
        &self,
        batch: &CheckedBatch<'_>,
        context: AppendContext,
    ) -> Result<Appended, AppendError> {
        self.admit(batch, context)?;
        if let Some(duplicate) = self.check_duplicate(batch, context)? {
            return Ok(duplicate);
        }
        let (first, next, log_append_time) = self.store(batch, context);
        if batch.producer().is_some() {
            self.shared.recount_producers(&self.core);
        }
        self.shared.enqueue_pending(&self.core, batch.size().0);
        Ok(Appended {
            first,
            end: next,
            log_append_time,
            duplicate: Duplicate::No,
        })
    }

    /// Performs the checks that do not depend on the producer.
    fn admit(&self, batch: &CheckedBatch<'_>, context: AppendContext) -> Result<(), AppendError> {
        self.core.check_online()?;
        if self.shared.is_closing() {
            return Err(AppendError::Offline(crate::error::Offline::Closed));
        }
        if self.shared.space.is_full() {
            return Err(AppendError::Full);
        }
        let (size, size_max) = (batch.size().0, FRAME_SIZE_MAX.0);
        if size > size_max {
            return Err(AppendError::TooLarge { size, size_max });
        }
        let state = &mut *self.core.state.borrow_mut();
        let (current, _) = state.epochs.latest();
        if context.leader_epoch != current {
            return Err(AppendError::LeaderEpoch {
                got: context.leader_epoch,
                current,
            });
        }
        if !self.may_extend(state, [size]) {
            return Err(AppendError::Busy);
        }
        Ok(())
    }

    /// Checks an idempotent producer's sequence. Returns the original result if the batch is a
    /// duplicate.
    fn check_duplicate(
        &self,
        batch: &CheckedBatch<'_>,
        context: AppendContext,
    ) -> Result<Option<Appended>, AppendError> {
        let Some(producer) = batch.producer() else {
            return Ok(None);
        };
        let state = self.core.state.borrow();
        if state.needs_load() {
            return Err(AppendError::Busy);
        }
        if state.lacks_producers() {
            return Err(AppendError::Repairing);
        }
        let (count, first) = (batch.offset_count(), context.first_sequence);
        let checked = state.producers.check(&producer, count, first)?;
        let SequenceCheck::Duplicate(known) = checked else {
            return Ok(None);
        };
        let stamps = state.config.timestamp_type == TimestampType::LogAppendTime;
        Ok(Some(Appended {
            first: known.first,
            end: known.next,
            log_append_time: stamps.then_some(known.timestamp),
            duplicate: Duplicate::Yes,
        }))
    }

    /// Assigns the batch its offsets and copies it into the tail.
    fn store(
        &self,
        batch: &CheckedBatch<'_>,
        context: AppendContext,
    ) -> (Offset, Offset, Option<TimestampMs>) {
        let (first, timestamp_type) = {
            let state = self.core.state.borrow();
            (state.end, state.config.timestamp_type)
        };
        let stamps = timestamp_type == TimestampType::LogAppendTime;
        let log_append_time = stamps.then_some(context.now);
        let stamp = Stamp {
            base_offset: first,
            leader_epoch: context.leader_epoch,
            log_append_time,
        };
        let bytes = batch.stamped(&stamp, |header: &[u8; BATCH_HEADER_SIZE], body| {
            copy_batch(header, body)
        });
        let next = first.advance(batch.offset_count());
        let new = NewBatch {
            bytes,
            first,
            next,
            epoch: context.leader_epoch,
            max_timestamp: log_append_time.unwrap_or_else(|| batch.max_timestamp()),
            producer: batch.producer(),
            is_empty: false,
        };
        self.extend(new, context.now);
        (first, next, log_append_time)
    }
}
