//! Appends transactional batches and markers under the rules of [`Confirmations`].
//!
//! Each check and its append happen without an `await` in between.

use std::cell::RefMut;

use bytes::Bytes;
use storage::{AppendContext, AppendError, FirstSequence};
use transaction::{
    Admission, Claim, Confirmation, Confirmations, Producer, ProducerView, Protocol,
    TransactionError,
};
use types::{LeaderEpoch, Marker, Offset, ProducerEpoch, ProducerId, TimestampMs};

use super::handle::{Acks, AppendRejection, AppendedBatch, Partition};
use super::role::Role;

/// A request for a confirmation that is in flight.
pub(crate) struct ConfirmationRequest<'a> {
    partition: &'a Partition,
    epoch: LeaderEpoch,
    producer: ProducerId,
}

impl ConfirmationRequest<'_> {
    /// Accepts the response. Returns whether a transaction that no coordinator knows had to be
    /// aborted first.
    pub(crate) async fn accept(
        self,
        claim: &Claim,
        confirmation: Confirmation,
    ) -> Result<bool, AppendRejection> {
        let (partition, epoch) = (self.partition, self.epoch);
        let mut has_aborted = false;
        let accepted = partition.as_leader(epoch, || {
            partition.abort_namesake(epoch, claim.producer)?;
            loop {
                let view = partition.producer_view(claim.producer)?;
                let admission = partition
                    .confirmations_in(epoch)
                    .offer(claim, confirmation, view);
                match admission {
                    Admission::Confirmed => return Ok(Ok(())),
                    Admission::Fenced => return Ok(Err(TransactionError::Fenced)),
                    Admission::Stale | Admission::Full => {
                        return Ok(Err(TransactionError::NotAvailable));
                    }
                    Admission::AbortFirst(marker) => {
                        partition.append_marker(epoch, &marker)?;
                        has_aborted = true;
                    }
                }
            }
        });
        accepted.await?.map_err(AppendRejection::Transaction)?;
        Ok(has_aborted)
    }
}

impl Drop for ConfirmationRequest<'_> {
    fn drop(&mut self) {
        let (epoch, confirmations) = &mut *self.partition.confirmations.borrow_mut();
        if *epoch == self.epoch {
            confirmations.end_request(self.producer);
        }
    }
}

impl Partition {
    /// Calls `listener` as each marker is appended, in place of the previous listener.
    pub(crate) fn listen_for_markers(&self, listener: impl Fn(&Marker, AppendedBatch) + 'static) {
        *self.on_marker.borrow_mut() = Some(Box::new(listener));
    }

    /// Returns the confirmations of a leader epoch, dropping those of any other.
    fn confirmations_in(&self, epoch: LeaderEpoch) -> RefMut<'_, Confirmations> {
        let mut held = self.confirmations.borrow_mut();
        if held.0 != epoch {
            *held = (epoch, Confirmations::default());
        }
        RefMut::map(held, |held| &mut held.1)
    }

    pub(crate) fn producer_view(&self, producer: ProducerId) -> Result<ProducerView, AppendError> {
        let known = self.log().producer_transactions(producer)?;
        Ok(ProducerView {
            epoch: known.epoch,
            open: known.open.map(|open| open.epoch),
            last_decision: known.last_decision,
            last_batch: known.last_batch,
        })
    }

    /// Returns whether a producer's batches can be appended without asking its coordinator.
    pub(crate) fn is_confirmed(&self, producer: Producer, protocol: Protocol) -> bool {
        let Role::Leader(epoch) = self.role() else {
            return false;
        };
        self.confirmations_in(epoch)
            .admits_batch(producer, protocol)
    }

    /// Like [`Self::append`], for a batch of a transaction that must still be confirmed.
    pub(crate) async fn append_transactional(
        &self,
        records: &Bytes,
        now: TimestampMs,
        first_sequence: FirstSequence,
        (producer, protocol): (Producer, Protocol),
    ) -> Result<AppendedBatch, AppendRejection> {
        let is_confirmed = || self.is_confirmed(producer, protocol);
        self.append_if(records, now, first_sequence, is_confirmed)
            .await
    }

    /// Call this before asking for a confirmation, which is valid only in this leader epoch.
    pub(crate) fn request_confirmation(
        &self,
        epoch: LeaderEpoch,
        producer: ProducerId,
    ) -> ConfirmationRequest<'_> {
        self.confirmations_in(epoch).begin_request(producer);
        ConfirmationRequest {
            partition: self,
            epoch,
            producer,
        }
    }

    /// Appends a coordinator's marker unless it is late or repeated. Pass the result to
    /// [`Self::marker_committed`].
    pub(crate) async fn write_marker(
        &self,
        epoch: LeaderEpoch,
        marker: &Marker,
    ) -> Result<AppendedBatch, AppendRejection> {
        let write = || {
            if self.is_mirror() {
                // The transaction was in a deleted topic of the same name.
                return Ok(self.up_to(self.high_watermark(), epoch));
            }
            let view = self.producer_view(marker.producer)?;
            let is_admitted = self.confirmations_in(epoch).admits_marker(marker, view);
            if is_admitted {
                self.abort_namesake(epoch, marker.producer)?;
                return self.append_marker(epoch, marker);
            }
            let positions = self.log().positions();
            Ok(self.up_to(
                if Confirmations::repeated_marker_waits() {
                    positions.end
                } else {
                    positions.high_watermark
                },
                epoch,
            ))
        };
        self.as_leader(epoch, write).await
    }

    /// Aborts the transaction that starts at `first` without a coordinator's decision. Returns
    /// `None` if it is no longer open.
    pub(crate) async fn abort_orphan(
        &self,
        epoch: LeaderEpoch,
        producer: Producer,
        first: Offset,
    ) -> Result<Option<AppendedBatch>, AppendRejection> {
        let marker = undecided_abort(producer.id, producer.epoch);
        let abort = || {
            let open = self.log().producer_transactions(producer.id)?.open;
            let is_open = open.is_some_and(|open| open.first == first);
            is_open
                .then(|| self.append_marker(epoch, &marker))
                .transpose()
        };
        self.as_leader(epoch, abort).await
    }

    /// Aborts a copied transaction whose producer had the same ID in its own cluster. A mirror of
    /// this topic cannot tell the two producers apart, so their transactions must not overlap.
    fn abort_namesake(&self, epoch: LeaderEpoch, producer: ProducerId) -> Result<(), AppendError> {
        let open = self.log().producer_transactions(producer.copied())?.open;
        if let Some(open) = open.filter(|_| !self.is_mirror()) {
            self.append_marker(epoch, &undecided_abort(open.producer, open.epoch))?;
        }
        Ok(())
    }

    pub(crate) async fn marker_committed(
        &self,
        written: AppendedBatch,
    ) -> Result<(), AppendRejection> {
        self.acknowledged(written, Acks::InSync).await.map(drop)
    }

    fn append_marker(
        &self,
        leader_epoch: LeaderEpoch,
        marker: &Marker,
    ) -> Result<AppendedBatch, AppendError> {
        let context = AppendContext {
            now: runtime::stamp_time(),
            leader_epoch,
            first_sequence: FirstSequence::Unchecked,
        };
        let appended = self.log().append_marker(marker, context)?;
        self.confirmations_in(leader_epoch).marker_appended(marker);
        let appended = self.appended_batch(appended, leader_epoch);
        if let Some(listener) = &*self.on_marker.borrow() {
            listener(marker, appended);
        }
        self.notify_log_change();
        Ok(appended)
    }

    /// Returns an empty batch that is acknowledged once the log is committed up to `end`.
    pub(super) fn up_to(&self, end: Offset, leader_epoch: LeaderEpoch) -> AppendedBatch {
        AppendedBatch {
            first: end,
            end,
            log_append_time: None,
            log_start: self.start_offset(),
            duplicate: storage::Duplicate::Yes,
            leader_epoch,
        }
    }

    /// Runs `step` as the leader in `epoch`, again whenever the log was not ready for it.
    async fn as_leader<T>(
        &self,
        epoch: LeaderEpoch,
        mut step: impl FnMut() -> Result<T, AppendError>,
    ) -> Result<T, AppendRejection> {
        loop {
            if self.role() != Role::Leader(epoch) {
                return Err(AppendRejection::NotLeader);
            }
            match step() {
                Ok(done) => return Ok(done),
                Err(error) => self.prepare_retry(error).await?,
            }
        }
    }
}

fn undecided_abort(producer: ProducerId, epoch: ProducerEpoch) -> Marker {
    Marker {
        producer,
        epoch,
        result: types::TransactionResult::Abort,
        decision: None,
    }
}
