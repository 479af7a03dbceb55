//! Keeps a producer's batches behind one that this shard has refused. The log cannot do that if it
//! has forgotten the producer. See [`transaction::RefusedSequences`].

use record::BatchHeader;
use storage::{AppendError, FirstSequence};
use transaction::{FirstBatch, Producer, ProducerView, Protocol};
use types::{ErrorCode, Sequence};

use super::error::append_code;
use crate::mutants::{self, Mutant};
use crate::partition::{AppendRejection, AppendedBatch};
use crate::shard::{AppendPart, Shard};

type AppendResult = Result<AppendedBatch, AppendRejection>;

/// Returns the sequence that a plain batch must have if the log does not know its producer.
pub(super) fn first_sequence(shard: &Shard, part: &AppendPart) -> FirstSequence {
    let (refusals, partition) = (&shard.refusals, part.partition);
    if refusals.has_any(partition)
        && let Some((batch, _)) = batch_of(part)
        && refusals.with(partition, part.leader_epoch, |it| it.is_behind(batch))
        && !mutants::is_on(Mutant::RefusedPlainBatchOvertaken)
    {
        return FirstSequence::Zero;
    }
    part.first_sequence
}

/// Appends a batch to a partition that has just changed its leader.
///
/// The producer's previous batch may still be in flight to the old leader. If the log does not know
/// the producer, a sequence above 0 is therefore refused once with a retriable error. A client repeats
/// the batch only after all earlier ones have succeeded.
pub(super) async fn append_after_election(
    shard: &Shard,
    part: &AppendPart,
    first: FirstSequence,
    append: impl AsyncFn(FirstSequence) -> AppendResult,
) -> AppendResult {
    let is_new = |&batch: &_| {
        let refusals = &shard.refusals;
        !refusals.with(part.partition, part.leader_epoch, |it| {
            it.is_repeated(batch)
        })
    };
    let batch = batch_of(part).map(|it| it.0).filter(is_new);
    let is_doubtful =
        first == FirstSequence::Any && !mutants::is_on(Mutant::NewLeaderAcceptsAnySequence);
    let Some((producer, _)) = batch.filter(|_| is_doubtful) else {
        return append(first).await;
    };
    // Only an append loads the log's producers.
    match append(FirstSequence::Zero).await {
        Err(AppendRejection::Storage(AppendError::OutOfOrderSequence { .. })) => {
            match view_of(shard, part, producer).last_batch {
                None => Err(AppendRejection::MustBeRepeated),
                Some(_) => append(first).await,
            }
        }
        result => result,
    }
}

/// Returns what applies to a transactional batch if the log lacks its producer's sequences.
pub(super) fn check_transactional(
    shard: &Shard,
    part: &AppendPart,
    batch: (Producer, Sequence),
    protocol: Protocol,
) -> FirstBatch {
    let view = view_of(shard, part, batch.0);
    (shard.refusals).with(part.partition, part.leader_epoch, |it| {
        it.check(batch, protocol, view)
    })
}

/// Records whether a batch was appended. Call this for every batch that reaches its shard.
pub(super) fn record_result(shard: &Shard, part: &AppendPart, result: &AppendResult) {
    let (refusals, partition, epoch) = (&shard.refusals, part.partition, part.leader_epoch);
    if result.is_ok() && !refusals.has_any(partition) {
        return;
    }
    let Some((batch, is_transactional)) = batch_of(part) else {
        return;
    };
    match result {
        Ok(_) => refusals.with(partition, epoch, |it| it.appended(batch.0)),
        Err(AppendRejection::Transaction(error)) if !error.is_temporary() => {}
        // A transaction cannot commit without the batch, whereas another producer may move on.
        Err(rejection) if is_transactional || is_retried(part, append_code(rejection)) => {
            let view = view_of(shard, part, batch.0);
            refusals.with(partition, epoch, |it| it.refused(batch, view));
        }
        Err(_) => {}
    }
}

fn is_retried(part: &AppendPart, code: ErrorCode) -> bool {
    if code == ErrorCode::OutOfOrderSequenceNumber {
        return part.is_forwarded;
    }
    matches!(
        code,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::KafkaStorageError
            | ErrorCode::RequestTimedOut
            | ErrorCode::CorruptMessage
    )
}

/// Returns an empty view if the log is not available. The append reports why.
fn view_of(shard: &Shard, part: &AppendPart, producer: Producer) -> ProducerView {
    let partition = shard.partition(part.partition);
    let view = partition.and_then(|it| it.producer_view(producer.id).ok());
    view.unwrap_or_default()
}

/// Returns a batch's producer and sequence if it has them, and whether it is transactional.
pub(super) fn batch_of(part: &AppendPart) -> Option<((Producer, Sequence), bool)> {
    let header = BatchHeader::read(&part.records).ok()?;
    let producer = record::Producer::of(header)?;
    let identity = Producer::new(producer.id.0, producer.epoch.0);
    let is_transactional = header.attributes().is_transactional();
    Some(((identity, producer.base_sequence), is_transactional))
}
