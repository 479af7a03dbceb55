//! Handles the batches that a producer has pipelined after a rejected one. See
//! [`server::FirstBatches`] and [`server::RejectedBatches`].

use record::{BatchHeader, Producer};
use server::Session;
use storage::FirstSequence;
use types::{ErrorCode, Monotonic, PartitionIndex, Sequence, TopicPartition};
use wire::messages::produce::{PartitionResponse, RequestView};
use wire::messages::topic::TopicRef;

use crate::api::resolve;
use crate::mutants::{self, Mutant};
use crate::shard::Shard;

/// Returns the sequence number that a batch must have if the log does not know its producer. Call
/// this for a connection's requests in order, even for partitions that are not on this node.
///
/// Tracking every batch would slow down plain writes. So of those, only a producer's very first
/// batch and one that `is_refused` already hold back the batches behind them. The partition's shard
/// does the same for the batches that it refuses.
pub(super) fn first_sequence(
    session: &Session,
    (topic, index): (&TopicRef<'_>, i32),
    header: Option<&BatchHeader>,
    is_refused: bool,
    received: Monotonic,
) -> FirstSequence {
    let Some((header, producer)) = header.and_then(|it| Some((it, Producer::of(it)?))) else {
        return FirstSequence::Any;
    };
    let (mut first_batches, sequence) = (session.first_batches(), producer.base_sequence);
    // The node that has forwarded a batch may have refused the one before it.
    if session.is_forwarded() || first_batches.is_behind(topic, index, sequence, received) {
        return FirstSequence::Zero;
    }
    let may_be_forgotten = (is_refused || header.attributes().is_transactional())
        && !mutants::is_on(Mutant::OnlySequenceZeroComesFirst);
    if sequence == Sequence::ZERO || may_be_forgotten {
        first_batches.note(topic, index, sequence, received);
    }
    FirstSequence::Any
}

/// Returns whether a batch of the request may be behind one that its client will retry.
pub(super) fn may_overtake(session: &Session, view: &RequestView) -> bool {
    let first_batches = session.first_batches();
    view.topics().any(|mut topic| {
        (topic.partitions).any(|it| first_batches.contains(&topic.topic, it.index))
    })
}

/// Holds back the batches behind those in `slots`, which may not have reached their shard.
pub(super) fn note_unsent(
    session: &Session,
    view: &RequestView,
    slots: &[usize],
    received: Monotonic,
) {
    let mut numbers = 0..;
    for topic in view.topics() {
        for (partition, slot) in topic.partitions.zip(&mut numbers) {
            let header = partition
                .records
                .as_ref()
                .and_then(|it| BatchHeader::read(it).ok());
            if let Some(producer) = header.and_then(Producer::of)
                && slots.binary_search(&slot).is_ok()
            {
                let sequence = producer.base_sequence;
                (session.first_batches()).note(&topic.topic, partition.index, sequence, received);
            }
        }
    }
}

/// Adjusts the error codes of batches that follow a rejected batch, or may do so.
///
/// This must see a connection's responses in order, so call it from a [`server::Reply::Later`].
pub(super) fn adjust_errors<'a>(
    shard: &Shard,
    session: &Session,
    view: &RequestView,
    mut outcomes: impl Iterator<Item = &'a mut PartitionResponse>,
) {
    let image = shard.image();
    let mut rejected = session.rejected_batches();
    let mut first_batches = session.first_batches();
    for topic in view.topics() {
        let id = resolve(&image, &topic.topic).map(|topic| topic.id);
        for (requested, outcome) in topic.partitions.zip(&mut outcomes) {
            let Some(code) = ErrorCode::from_wire(outcome.error_code) else {
                continue;
            };
            let held_back = first_batches.record_result(&topic.topic, requested.index, code);
            let adjusted = match (id, PartitionIndex::new(requested.index)) {
                (Ok(topic), Some(partition)) => {
                    rejected.record_result(TopicPartition { topic, partition }, code)
                }
                // The topic may have been deleted since the batch was held back.
                _ => code,
            };
            let adjusted = match held_back.filter(|_| adjusted == code).unwrap_or(adjusted) {
                // The producer may only have been forgotten, so its client must retry directly.
                ErrorCode::OutOfOrderSequenceNumber if session.is_forwarded() => {
                    ErrorCode::NotLeaderOrFollower
                }
                adjusted => adjusted,
            };
            if adjusted != code {
                outcome.error_code = adjusted.code();
                outcome.error_message = None;
            }
        }
    }
}
