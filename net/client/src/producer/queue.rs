//! The queue of batches for one partition.
//!
//! ```text
//!   open ──► ready [oldest .. newest] ──► in_flight [oldest .. newest] ──► done
//!                       ▲                          │ retriable error
//!                       └─────── retries ◄─────────┘
//! ```
//!
//! A batch that fails with a retriable error waits in `retries` until the partition has nothing in
//! flight. All such batches then move to the front of `ready`, in their original order.

use std::collections::VecDeque;

use record::{BuildError, Producer as Identity};
use types::{Monotonic, NodeId, ProducerEpoch, ProducerId, Sequence};

use super::batch::{Batch, RecordNumber};
use crate::mutants::{self, Mutant};

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) open: Option<Batch>,
    pub(super) ready: VecDeque<Batch>,
    pub(super) in_flight: VecDeque<Batch>,
    /// The broker to which the latest batch was sent.
    node: Option<NodeId>,
    retries: Vec<Batch>,
    /// The end of the current retry backoff.
    pub(super) paused_until: Monotonic,
    sequence_next: Sequence,
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            open: None,
            ready: VecDeque::new(),
            in_flight: VecDeque::new(),
            node: None,
            retries: Vec::new(),
            paused_until: Monotonic::ZERO,
            sequence_next: Sequence::ZERO,
        }
    }
}

impl Queue {
    /// Closes the open batch and marks it ready to send.
    pub(super) fn close(&mut self) {
        self.ready.extend(self.open.take());
    }

    /// Returns whether the oldest ready batch can be sent now.
    pub(super) fn may_send(&self, now: Monotonic, in_flight_max: usize) -> bool {
        self.has_room(in_flight_max) && self.paused_until <= now
    }

    /// Returns whether a batch could be sent, ignoring any retry backoff.
    pub(super) fn has_room(&self, in_flight_max: usize) -> bool {
        !self.ready.is_empty()
            && self.retries.is_empty()
            && self.in_flight.len() < in_flight_max
            && !self.in_flight.front().is_some_and(|it| it.is_passed)
    }

    /// Returns the oldest ready batch, after encoding it if necessary.
    pub(super) fn encode_front(
        &mut self,
        identity: Option<(ProducerId, ProducerEpoch)>,
        is_transactional: bool,
    ) -> Result<Option<&Batch>, BuildError> {
        let Some(batch) = self.ready.front_mut() else {
            return Ok(None);
        };
        if batch.encoded.is_none() {
            let mut builder = batch.builder.clone();
            if let Some((id, epoch)) = identity {
                builder = builder.with_producer(Identity {
                    id,
                    epoch,
                    base_sequence: self.sequence_next,
                });
            }
            if is_transactional {
                builder = builder.transactional();
            }
            let bytes = builder.build()?;
            self.sequence_next = self.sequence_next.after(builder.record_count());
            batch.encoded = Some(bytes);
        }
        Ok(Some(batch))
    }

    /// Returns whether a batch for `node` could overtake one that is in flight to another broker.
    pub(super) fn is_in_flight_elsewhere(&self, node: NodeId) -> bool {
        !self.in_flight.is_empty() && self.node != Some(node)
    }

    /// Marks the oldest ready batch as in flight.
    pub(super) fn sent(&mut self, node: NodeId) {
        self.node = Some(node);
        self.in_flight.extend(self.ready.pop_front());
    }

    /// Removes the in-flight batch that starts with `first`. Also returns whether an older batch is
    /// in flight or any batch is waiting for a retry.
    pub(super) fn take(&mut self, first: RecordNumber) -> Option<(Batch, bool)> {
        let starts = |batch: &Batch| batch.numbers.first() == Some(&first);
        let index = self.in_flight.iter().position(starts)?;
        let batch = self.in_flight.remove(index)?;
        Some((batch, index > 0 || !self.retries.is_empty()))
    }

    /// Holds a batch for a retry no earlier than `paused_until`.
    pub(super) fn push_retry(&mut self, batch: Batch, paused_until: Monotonic) {
        self.retries.push(batch);
        self.paused_until = self.paused_until.max(paused_until);
    }

    /// Records that the batch that starts with `first` was delivered.
    pub(super) fn mark_passed(&mut self, first: RecordNumber) {
        for batch in self.retries.iter_mut().chain(&mut self.in_flight) {
            batch.is_passed |= batch.numbers.first() < Some(&first);
        }
    }

    /// Removes the batches that wait for a retry and are older than `first`. Only a mutant does this.
    pub(super) fn take_retries_before(&mut self, first: RecordNumber) -> Vec<Batch> {
        let is_older = |batch: &mut Batch| batch.numbers.first() < Some(&first);
        self.retries.extract_if(.., is_older).collect()
    }

    /// Moves the batches that are waiting for a retry to the front of `ready`, once nothing is in
    /// flight.
    pub(super) fn requeue_retries(&mut self) {
        if !self.in_flight.is_empty() {
            return;
        }
        self.retries
            .sort_by_key(|batch| batch.numbers.first().copied());
        for batch in self.retries.drain(..).rev() {
            self.ready.push_front(batch);
        }
    }

    /// Resets the sequence for a new producer ID, and removes the batches that may have been
    /// appended under the old one or would be out of order. Panics if a batch is in flight.
    pub(super) fn restart(&mut self) -> Vec<Batch> {
        assert!(
            self.in_flight.is_empty(),
            "cannot reset the sequence with batches in flight"
        );
        self.requeue_retries();
        self.sequence_next = Sequence::ZERO;
        let (ambiguous, mut certain): (Vec<_>, Vec<_>) = self.ready.drain(..).partition(|batch| {
            batch.ambiguous || (batch.is_passed && !mutants::is_on(Mutant::PassedBatchResent))
        });
        for batch in &mut certain {
            batch.encoded = None;
        }
        self.ready.extend(certain);
        ambiguous
    }

    /// Removes the open and ready batches that were created before `oldest`.
    pub(super) fn expire(&mut self, oldest: Monotonic) -> Vec<Batch> {
        let mut expired = Vec::new();
        while self.ready.front().is_some_and(|batch| batch.since < oldest) {
            expired.extend(self.ready.pop_front());
        }
        if self.ready.is_empty() && self.open.as_ref().is_some_and(|batch| batch.since < oldest) {
            expired.extend(self.open.take());
        }
        expired
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_none()
            && self.ready.is_empty()
            && self.in_flight.is_empty()
            && self.retries.is_empty()
    }
}
