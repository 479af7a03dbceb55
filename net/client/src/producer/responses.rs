//! Handles Produce responses, retries and delivery timeouts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use record::BuildError;
use types::{ErrorCode, Monotonic};
use wire::messages::produce;

use super::batch::{Batch, Outcome, RecordNumber};
use super::machine::{Producer, ProducerIdState};
use crate::error::BrokerError;
use crate::metadata::Metadata;
use crate::mutants::{self, Mutant};
use crate::request::{RequestId, SharedPartitionKey};

/// A record fails if it is not delivered within this time after it was pushed.
const DELIVERY_TIMEOUT: Duration = Duration::from_mins(2);

impl Producer {
    pub fn handle_response(
        &mut self,
        now: Monotonic,
        id: RequestId,
        response: &produce::Response,
        metadata: &Metadata,
    ) {
        let mut by_partition = BTreeMap::new();
        for topic in &response.responses {
            let name = if topic.topic_id.is_zero() {
                Some(topic.name.as_str())
            } else {
                metadata.name_of(topic.topic_id)
            };
            for partition in &topic.partition_responses {
                by_partition.insert((name, partition.index), partition);
            }
        }
        for (partition_key, first) in self.complete(id) {
            match by_partition.get(&(Some(&*partition_key.0), partition_key.1)) {
                Some(partition) if partition.error_code == ErrorCode::None.code() => {
                    self.delivered(&partition_key, first, Some(partition.base_offset));
                }
                Some(partition) => {
                    let message = partition.error_message.clone();
                    let refusal = BrokerError {
                        code: partition.error_code,
                        message,
                    };
                    self.handle_error(now, &partition_key, first, refusal);
                }
                None => self.handle_error(now, &partition_key, first, no_response()),
            }
        }
    }

    /// Reports that a request will get no response because its connection failed.
    pub fn handle_failure(&mut self, now: Monotonic, id: RequestId) {
        self.metadata_is_stale = true;
        for (partition_key, first) in self.complete(id) {
            self.handle_error(now, &partition_key, first, no_response());
        }
    }

    /// Removes a request from those in flight, and returns its batches.
    fn complete(&mut self, id: RequestId) -> Vec<(SharedPartitionKey, RecordNumber)> {
        let request = self.in_flight.remove(&id);
        request.map_or_default(|it| it.batches)
    }

    pub(super) fn delivered(
        &mut self,
        partition_key: &SharedPartitionKey,
        first: RecordNumber,
        base_offset: Option<i64>,
    ) {
        let Some(queue) = self.queues.get_mut(partition_key) else {
            return;
        };
        let Some((batch, _)) = queue.take(first) else {
            return;
        };
        // Older batches still need their retry, because a broker that does not know the producer
        // accepts any sequence number.
        let mut inferred = Vec::new();
        if mutants::is_on(Mutant::DeliveryInferred) {
            inferred = queue.take_retries_before(first);
        }
        queue.mark_passed(first);
        queue.requeue_retries();
        for older in inferred {
            self.deliver(partition_key, older, None);
        }
        self.deliver(
            partition_key,
            batch,
            base_offset.filter(|&offset| offset >= 0),
        );
    }

    fn deliver(
        &mut self,
        partition_key: &SharedPartitionKey,
        batch: Batch,
        base_offset: Option<i64>,
    ) {
        self.release(&batch);
        self.outcomes.push_back(Outcome::Delivered {
            topic: Arc::clone(&partition_key.0),
            partition: partition_key.1,
            base_offset,
            records: batch.numbers,
        });
    }

    fn handle_error(
        &mut self,
        now: Monotonic,
        partition_key: &SharedPartitionKey,
        first: RecordNumber,
        refusal: BrokerError,
    ) {
        let Some(queue) = self.queues.get_mut(partition_key) else {
            return;
        };
        let Some((mut batch, older_remain)) = queue.take(first) else {
            return;
        };
        let known = refusal.known();
        if known == Some(ErrorCode::DuplicateSequenceNumber) {
            queue.in_flight.push_front(batch);
            self.delivered(partition_key, first, None);
            return;
        }
        // A sequence gap is expected if an older batch is being retried or has failed.
        let is_expected_gap = known == Some(ErrorCode::OutOfOrderSequenceNumber)
            && (older_remain || self.producer_id == ProducerIdState::Stale);
        batch.ambiguous |= is_ambiguous(known);
        let expired = now.since(batch.since) > DELIVERY_TIMEOUT;
        if (refusal.is_retriable() || is_expected_gap) && !expired {
            batch.refusal = Some(refusal);
            queue.push_retry(batch, now.after(self.options.retry_backoff));
            queue.requeue_retries();
            self.metadata_is_stale |= !is_expected_gap;
            return;
        }
        queue.requeue_retries();
        self.break_sequence();
        self.fail(partition_key, batch, refusal);
    }

    fn fail(&mut self, partition_key: &SharedPartitionKey, batch: Batch, refusal: BrokerError) {
        self.release(&batch);
        if let Some(transaction) = &mut self.transaction {
            transaction.failure.get_or_insert_with(|| refusal.clone());
        }
        self.outcomes.push_back(Outcome::Failed {
            topic: Arc::clone(&partition_key.0),
            partition: partition_key.1,
            refusal,
            is_ambiguous: batch.ambiguous,
            records: batch.numbers,
        });
    }

    /// Marks the producer ID for replacement, because a failed batch has left a gap in the sequence
    /// numbers.
    fn break_sequence(&mut self) {
        if matches!(self.producer_id, ProducerIdState::Known(..)) {
            self.producer_id = ProducerIdState::Stale;
        }
    }

    /// Fails all buffered records of a transaction that has failed, once nothing is in flight.
    pub(super) fn abandon_transaction(&mut self) {
        let failure = self
            .transaction_failure()
            .filter(|_| self.in_flight.is_empty());
        let Some(refusal) = failure.cloned() else {
            return;
        };
        let mut abandoned = Vec::new();
        for (partition_key, queue) in &mut self.queues {
            queue.close();
            abandoned.extend(
                queue
                    .ready
                    .drain(..)
                    .map(|batch| (partition_key.clone(), batch)),
            );
        }
        for (partition_key, batch) in abandoned {
            self.fail(&partition_key, batch, refusal.clone());
        }
    }

    pub(super) fn fail_front(&mut self, partition_key: &SharedPartitionKey, error: &BuildError) {
        let batch = self
            .queues
            .get_mut(partition_key)
            .and_then(|queue| queue.ready.pop_front());
        if let Some(batch) = batch {
            let code = ErrorCode::InvalidRecord.code();
            let refusal = BrokerError {
                code,
                message: Some(error.to_string()),
            };
            self.fail(partition_key, batch, refusal);
        }
    }

    fn release(&mut self, batch: &Batch) {
        self.buffered -= batch.body_size();
    }

    /// Fails queued batches that have exceeded the delivery timeout. Batches in flight are checked
    /// when their request completes.
    pub(super) fn expire(&mut self, now: Monotonic) {
        let Some(oldest) = now
            .since_start()
            .checked_sub(DELIVERY_TIMEOUT)
            .map(Monotonic::from_start)
        else {
            return;
        };
        let mut expired = Vec::new();
        for (partition_key, queue) in &mut self.queues {
            expired.extend(
                queue
                    .expire(oldest)
                    .into_iter()
                    .map(|batch| (partition_key.clone(), batch)),
            );
        }
        for (partition_key, mut batch) in expired {
            if batch.encoded.is_some() {
                self.break_sequence();
            }
            let refusal = batch.refusal.take().unwrap_or_else(no_response);
            self.fail(&partition_key, batch, refusal);
        }
    }

    /// Resets all sequence numbers for a new producer ID. Batches that may have been appended under
    /// the old ID are failed, to avoid duplicates.
    pub(super) fn restart_sequences(&mut self) {
        let mut ambiguous = Vec::new();
        for (partition_key, queue) in &mut self.queues {
            ambiguous.extend(
                queue
                    .restart()
                    .into_iter()
                    .map(|batch| (partition_key.clone(), batch)),
            );
        }
        for (partition_key, mut batch) in ambiguous {
            let refusal = batch.refusal.take().unwrap_or_else(no_response);
            self.fail(&partition_key, batch, refusal);
        }
    }
}

/// Returns the retriable error that represents a missing response.
fn no_response() -> BrokerError {
    BrokerError {
        code: ErrorCode::Network.code(),
        message: None,
    }
}

/// Returns whether the records may have been appended despite this error.
fn is_ambiguous(code: Option<ErrorCode>) -> bool {
    if code == Some(ErrorCode::NotLeaderOrFollower) && mutants::is_on(Mutant::FormerLeaderTrusted) {
        return false;
    }
    matches!(
        code,
        None | Some(
            ErrorCode::Network
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::RequestTimedOut
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::KafkaStorageError
                | ErrorCode::UnknownServerError
        )
    )
}
