//! The leader's append path. A batch gets its offsets and goes into the tail, where the next round
//! picks it up.

use record::{
    BATCH_HEADER_SIZE, Batch, CheckedBatch, Producer, Stamp, TimestampType, check_stored,
    marker_batch,
};
use runtime::Payer;
use types::limits::FRAME_SIZE_MAX;
use types::{LeaderEpoch, Marker, Offset, ProducerId, TimestampMs};

use super::extend::NewBatch;
use super::handle::Log;
use crate::disk::{Priority, Uncovered};
use crate::error::AppendError;
use crate::producers::{FirstSequence, SequenceCheck};
use crate::state::LogState;
use crate::transactions::Event;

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
        if let Some(producer) = batch.producer() {
            self.claim(producer.id);
        }
        let (first, next, log_append_time) = self.store(batch, context);
        if batch.producer().is_some() {
            self.shared.logs.recount_producers(&self.core);
        }
        self.shared
            .queues
            .enqueue_appended(&self.core, batch.size().0);
        Ok(Appended {
            first,
            end: next,
            log_append_time,
            duplicate: Duplicate::No,
        })
    }

    /// Counts a producer toward the share of the current user, if the log does not know it yet.
    fn claim(&self, id: ProducerId) {
        let payer = Payer::current();
        if !payer.user().is_anonymous() && self.core.state.borrow().producers.get(id).is_none() {
            let end = self.positions().end;
            self.shared.logs.claim(&self.core, payer.user(), id, end);
        }
    }

    /// Like [`runtime::yield_if_due`], for a request that has made `appends` appends and has more. A
    /// round does not start for those alone, because the response needs another one anyway.
    pub async fn yield_within_request(&self, appends: u64) {
        let _unfinished = self.shared.queues.backlog.mark_unfinished(appends);
        runtime::yield_if_due().await;
    }

    /// Appends a marker, which ends its producer's open transaction if there is one.
    ///
    /// The caller decides whether the marker is repeated or late. Fails like [`Log::append`].
    pub fn append_marker(
        &self,
        marker: &Marker,
        context: AppendContext,
    ) -> Result<Appended, AppendError> {
        let bytes = marker_batch(marker, context.now);
        let batch = Batch::parse(&bytes)
            .ok()
            .and_then(|it| check_stored(it).ok());
        let batch = batch.expect("the batch was just built");
        self.core.check_online()?;
        self.core.state.borrow().check_producers_known()?;
        let appended = self.append(&batch, context)?;
        self.shared.logs.recount_producers(&self.core);
        Ok(appended)
    }

    /// Performs the checks that do not depend on the producer.
    fn admit(&self, batch: &CheckedBatch<'_>, context: AppendContext) -> Result<(), AppendError> {
        self.check_open()?;
        let priority = if batch.header().attributes().is_control() {
            Priority::EndsTransaction
        } else {
            Priority::Ordinary
        };
        match self.check_space([batch.size().0], 1, priority) {
            Ok(()) => {}
            Err(Uncovered::Growing) => return Err(AppendError::Busy),
            Err(Uncovered::Full) => return Err(AppendError::Full),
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
        if !self.may_extend(state, [size], priority) {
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
        state.check_producers_known()?;
        let (count, first) = (batch.offset_count(), context.first_sequence);
        let has_transactions = state.transactions.first().is_some();
        if has_transactions {
            check_last_marker(&state, &producer)?;
        }
        let checked = state.producers.check(&producer, count, first)?;
        let SequenceCheck::Duplicate(known) = checked else {
            if has_transactions {
                check_open_transaction(&state, &producer, batch)?;
            }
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
            (state.offsets.end(), state.config.timestamp_type)
        };
        let stamps = timestamp_type == TimestampType::LogAppendTime;
        let log_append_time = stamps.then_some(context.now);
        let stamp = Stamp {
            base_offset: first,
            leader_epoch: context.leader_epoch,
            log_append_time,
        };
        let bytes = batch.stamped(&stamp, |header: &[u8; BATCH_HEADER_SIZE], body| {
            self.copy_batch(header, body)
        });
        let next = first.advance(batch.offset_count());
        let new = NewBatch {
            bytes,
            first,
            next,
            epoch: context.leader_epoch,
            max_timestamp: log_append_time.unwrap_or_else(|| batch.max_timestamp()),
            producer: batch.producer(),
            event: Event::of(&batch.batch()),
            is_empty: false,
        };
        self.extend(new, context.now);
        (first, next, log_append_time)
    }
}

/// Checks that no marker has fenced the producer. A marker says nothing about the next sequence,
/// because the log may have forgotten the batches before it.
fn check_last_marker(state: &LogState, producer: &Producer) -> Result<(), AppendError> {
    match state.transactions.last_marker(producer.id) {
        Some(marker) if producer.epoch < marker.epoch => Err(AppendError::InvalidProducerEpoch {
            producer: producer.id,
            got: producer.epoch,
            current: marker.epoch,
        }),
        _ => Ok(()),
    }
}

fn check_open_transaction(
    state: &LogState,
    producer: &Producer,
    batch: &CheckedBatch<'_>,
) -> Result<(), AppendError> {
    let is_open = state.transactions.open_of(producer.id).is_some();
    match (batch.header().attributes().is_transactional(), is_open) {
        (false, true) => Err(AppendError::TransactionOpen {
            producer: producer.id,
        }),
        (true, false) if !state.transactions.may_open_another() => {
            Err(AppendError::TooManyTransactions)
        }
        _ => Ok(()),
    }
}

/// The caller's parameters for an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendContext {
    /// The wall clock time, used for log append time, rolling by age and producer expiry.
    pub now: TimestampMs,
    /// The appending leader's epoch. See [`crate::Log::start_epoch`].
    pub leader_epoch: LeaderEpoch,
    pub first_sequence: FirstSequence,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of the batch's first record.
    pub first: Offset,
    /// The offset after the batch's last record.
    pub end: Offset,
    /// The assigned timestamp, if the log uses log append time.
    pub log_append_time: Option<TimestampMs>,
    pub duplicate: Duplicate,
}

/// Whether a batch was an idempotent producer's retry of one that the log already has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duplicate {
    /// The batch was appended by this call.
    No,
    /// The batch was appended by an earlier attempt.
    Yes,
}
