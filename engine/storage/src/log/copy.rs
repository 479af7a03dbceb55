//! The follower's append path, which copies the leader's batches.
//!
//! | | append | copy |
//! |---|---|---|
//! | offsets, epoch, timestamps | assigned here | kept as the leader assigned them |
//! | offset gaps | never | wherever the leader has compacted its log |
//! | producer sequences | validated | only recorded, since the leader has validated them |

use bytes::{Bytes, BytesMut};
use record::{Batch, CheckedBatch, Damaged, check_stored, stamp};
use types::limits::FRAME_SIZE_MAX;
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::extend::NewBatch;
use super::handle::Log;
use super::roll::segments_max;
use crate::disk::{Priority, Uncovered};
use crate::error::CopyError;
use crate::mutants::{self, Mutant};
use crate::state::{LoadState, LogState};
use crate::transactions::{Event, end_before_gap};

impl Log {
    /// Copies whole batches from the leader unchanged, and returns the new log end offset.
    ///
    /// This never blocks. Use [`Log::acknowledged_to`] or [`Log::durable_to`] to wait until the
    /// batches are safe. All of them are validated before any is stored. A batch's epoch may be
    /// older than [`Log::latest_epoch`] if that epoch is empty in this log.
    ///
    /// On an error the log is unchanged. After [`CopyError::Busy`], await [`Log::until_writable`]
    /// and retry.
    ///
    /// The cost is one checksum (30 us per MiB) and one copy. A batch that is too large for the
    /// journal is not copied, and keeps all of `bytes` in memory until it is written to its
    /// segment.
    pub fn copy(&self, bytes: &Bytes, now: TimestampMs) -> Result<Offset, CopyError> {
        self.check_open()?;
        let batches = split(bytes)?;
        self.check_space_for_copy(&batches)?;
        let has_producers = batches
            .iter()
            .any(|batch| batch.header().producer_id().is_some());
        self.admit_copy(&batches, has_producers)?;
        let checked = self.check_copy(&batches)?;
        let mut removed = {
            let state = self.core.state.borrow();
            let removed = pending_removal(&state);
            // Gaps and removals also change the producer state, which a later load would replace.
            if state.needs_load() && (removed.is_some() || has_gap(&checked, state.offsets.end())) {
                return Err(CopyError::Busy);
            }
            removed
        };
        for (batch, epoch) in checked {
            self.store_copy(bytes, &batch, epoch, now);
            if removed.take_if(|it| *it <= batch.end_offset()).is_some() {
                self.end_compacted_transactions();
            }
        }
        if has_producers {
            self.shared.logs.recount_producers(&self.core);
        }
        self.shared
            .queues
            .enqueue_appended(&self.core, ByteCount::of(bytes).0);
        Ok(self.core.state.borrow().offsets.end())
    }

    /// Checks that the reserve covers the batches. A marker is committed only once the followers have
    /// it, so a full disk also accepts what lies between an open transaction and its marker.
    fn check_space_for_copy(&self, batches: &[Batch<'_>]) -> Result<(), CopyError> {
        let state = self.core.state.borrow();
        let priority = priority_of(&state, batches);
        let sizes = batches.iter().map(|batch| ByteCount::of(batch.bytes()).0);
        match self.check_space(sizes, segments_max(&state, batches), priority) {
            Ok(()) => Ok(()),
            Err(Uncovered::Growing) => Err(CopyError::Busy),
            // After a start, only a load shows whether a transaction is open.
            Err(Uncovered::Full) if state.lacks_transactions() && state.needs_load() => {
                Err(CopyError::Busy)
            }
            Err(Uncovered::Full) => Err(CopyError::Full),
        }
    }

    /// Checks that the log can accept the batches now.
    fn admit_copy(&self, batches: &[Batch<'_>], has_producers: bool) -> Result<(), CopyError> {
        let state = &mut *self.core.state.borrow_mut();
        let first_epoch = batches.first().map(|batch| batch.header().leader_epoch());
        // An older epoch can only be validated against the earlier epochs, which requires loading
        // the log.
        let is_older = first_epoch.is_some_and(|epoch| epoch < Some(state.epochs.latest().0));
        if is_older && state.load_state == LoadState::Unloaded {
            state.load_state = LoadState::Requested;
        }
        let needs_load_first =
            state.load_state == LoadState::Requested || (has_producers && state.needs_load());
        let sizes = batches.iter().map(|batch| ByteCount::of(batch.bytes()).0);
        let priority = priority_of(state, batches);
        if !self.may_extend(state, sizes, priority) || needs_load_first {
            return Err(CopyError::Busy);
        }
        Ok(())
    }

    /// Checks that the batches are valid and can follow the log's last batch.
    fn check_copy<'a>(
        &self,
        batches: &[Batch<'a>],
    ) -> Result<Vec<(CheckedBatch<'a>, LeaderEpoch)>, CopyError> {
        let state = self.core.state.borrow();
        let (mut end, mut latest) = (
            state.offsets.end(),
            state.epochs.of_last_record(state.offsets.end()),
        );
        let mut checked = Vec::with_capacity(batches.len());
        for &batch in batches {
            let batch = check_stored(batch)?;
            let first = batch.base_offset();
            if first < end {
                return Err(CopyError::Offset { first, end });
            }
            let epoch = batch.header().leader_epoch();
            let Some(epoch) = epoch.filter(|&epoch| latest <= Some(epoch)) else {
                return Err(CopyError::LeaderEpoch {
                    first,
                    epoch,
                    latest,
                });
            };
            (end, latest) = (batch.end_offset(), Some(epoch));
            checked.push((batch, epoch));
        }
        Ok(checked)
    }

    fn store_copy(
        &self,
        all: &Bytes,
        batch: &CheckedBatch<'_>,
        epoch: LeaderEpoch,
        now: TimestampMs,
    ) {
        let bytes = if self.is_direct(batch.size().0) {
            // Copying such a large batch would stall the shard.
            all.slice_ref(batch.bytes()).into()
        } else {
            self.copy_batch(batch.bytes(), &[])
        };
        let mut new = NewBatch {
            bytes,
            first: batch.base_offset(),
            next: batch.end_offset(),
            epoch,
            max_timestamp: batch.max_timestamp(),
            producer: batch.producer(),
            event: Event::of(&batch.batch()),
            is_empty: batch.header().record_count() == 0,
        };
        if mutants::is_on(Mutant::CopyRestamped) {
            self.restamp(&mut new, batch.offset_count());
        }
        self.extend(new, now);
    }

    /// Takes the batches before the last gap out of the open transactions, as a scan does. Call this
    /// once the log has reached the last marker or tombstone that the leader has removed.
    pub(super) fn end_compacted_transactions(&self) {
        self.core
            .update(|state| end_before_gap(&mut state.transactions, &mut state.producers));
        self.shared.logs.recount_producers(&self.core);
    }

    /// Implements [`Mutant::CopyRestamped`].
    fn restamp(&self, new: &mut NewBatch, offset_count: u32) {
        let state = self.core.state.borrow();
        (new.first, new.epoch) = (state.offsets.end(), state.epochs.latest().0);
        new.next = new.first.advance(offset_count);
        let mut bytes = BytesMut::from(&new.bytes[..]);
        stamp(&mut bytes, new.first, new.epoch);
        new.bytes = bytes.freeze().into();
    }
}

fn priority_of(state: &LogState, batches: &[Batch<'_>]) -> Priority {
    let is_marker = |batch: &Batch<'_>| batch.header().attributes().is_control();
    if batches.iter().all(is_marker) {
        Priority::EndsTransaction
    } else if state.transactions.open_count() > 0 || batches.iter().any(is_marker) {
        Priority::BeforeMarker
    } else {
        Priority::Ordinary
    }
}

/// Returns whether batches that follow `end` skip any offsets, or fill them with an empty batch.
fn has_gap(batches: &[(CheckedBatch<'_>, LeaderEpoch)], mut end: Offset) -> bool {
    batches.iter().any(|(batch, _)| {
        let previous = std::mem::replace(&mut end, batch.end_offset());
        batch.base_offset() > previous || batch.header().record_count() == 0
    })
}

/// Returns the leader's [`Log::tombstones_removed`], unless the log has already reached it.
pub(super) fn pending_removal(state: &LogState) -> Option<Offset> {
    let removed = state.submitted_mark();
    (removed > state.offsets.end()).then_some(removed)
}

/// Splits bytes into whole batches.
fn split(bytes: &[u8]) -> Result<Vec<Batch<'_>>, CopyError> {
    let mut batches = Vec::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        let batch;
        (batch, rest) = Batch::split_first(rest).map_err(Damaged::from)?;
        let (size, size_max) = (ByteCount::of(batch.bytes()).0, FRAME_SIZE_MAX.0);
        if size > size_max {
            return Err(CopyError::TooLarge { size, size_max });
        }
        batches.push(batch);
    }
    Ok(batches)
}
