//! Decides which batch comes first in a log that has no sequences of its producer.
//!
//! The log may have forgotten the producer, so any sequence can be the next one. But if the leader
//! refused one batch and appended the one behind it, every retry of the first would be out of order
//! (KAFKA-14920).

use std::collections::BTreeMap;

use types::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};

use crate::identity::{Producer, Protocol};
use crate::leader::ProducerView;
use crate::mutants::{Mutant, is_on};

/// The maximum number of producers with a refused batch per partition. Beyond it, the oldest refusal
/// is dropped, because its producer is the least likely to return.
const PRODUCERS_MAX: usize = 1_024;

/// What applies to a batch if the log has no sequences of its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstBatch {
    Accepted,
    /// An earlier batch is missing.
    OutOfOrder,
    /// An earlier batch is either missing or forgotten. The leader refuses this one with a retriable
    /// error, and a client repeats it only after all earlier ones have succeeded.
    MustBeRepeated,
}

/// The lowest sequence that a leader has refused and not appended since, for each producer.
#[derive(Debug, Default)]
pub struct RefusedSequences {
    /// The latest leader epoch for which this node has received a batch.
    leader_epoch: Option<LeaderEpoch>,
    lowest: BTreeMap<ProducerId, Refused>,
    /// The number of refusals that have been recorded.
    recorded: u64,
}

#[derive(Clone, Copy, Debug)]
struct Refused {
    epoch: ProducerEpoch,
    sequence: Sequence,
    /// Higher for later refusals.
    number: u64,
}

impl RefusedSequences {
    pub fn is_empty(&self) -> bool {
        self.lowest.is_empty()
    }

    /// Returns the number of producers with a refused batch.
    pub fn len(&self) -> usize {
        self.lowest.len()
    }

    /// Call this for each batch, with the epoch in which the metadata named this node as the leader.
    /// It drops the refusals if another leader may have stored those batches since. Returns `false`
    /// if the same holds for this batch, whose refusal must then not be recorded.
    pub fn enter(&mut self, epoch: LeaderEpoch) -> bool {
        let latest = self.leader_epoch.unwrap_or(epoch);
        if epoch > latest.next() {
            self.lowest.clear();
        }
        self.leader_epoch = Some(latest.max(epoch));
        epoch.next() >= latest
    }

    /// Returns whether a batch would overtake one that was refused.
    pub fn is_behind(&self, (producer, sequence): (Producer, Sequence)) -> bool {
        self.lowest(producer).is_some_and(|it| sequence.follows(it))
            && !is_on(Mutant::RefusedBatchOvertaken)
    }

    /// Returns whether a batch is the earliest one that was refused.
    pub fn is_repeated(&self, (producer, sequence): (Producer, Sequence)) -> bool {
        self.lowest(producer) == Some(sequence)
    }

    /// Returns what applies to a transactional batch.
    pub fn check(
        &self,
        (producer, sequence): (Producer, Sequence),
        protocol: Protocol,
        log: ProducerView,
    ) -> FirstBatch {
        let may_be_forgotten = log.last_batch.is_none()
            && !is_on(match log.epoch {
                Some(_) => Mutant::ExpiryRestartsSequences,
                None => Mutant::DeletionRestartsSequences,
            });
        match protocol {
            Protocol::V1 if self.is_behind((producer, sequence)) => FirstBatch::OutOfOrder,
            _ if sequence == Sequence::ZERO => FirstBatch::Accepted,
            Protocol::V1 if log.epoch.is_some() && is_on(Mutant::MarkerRestartsSequences) => {
                FirstBatch::OutOfOrder
            }
            Protocol::V1 => FirstBatch::Accepted,
            Protocol::V2 if !may_be_forgotten => FirstBatch::OutOfOrder,
            // A version 2 transaction starts at sequence 0, unless the previous one ended with a
            // version 1 EndTxn. DeleteRecords can also remove its first batches.
            Protocol::V2 if self.is_repeated((producer, sequence)) => FirstBatch::Accepted,
            Protocol::V2 => FirstBatch::MustBeRepeated,
        }
    }

    /// Records a batch that was not appended, and that the client may repeat. The log may forget a
    /// known producer before the next batch.
    pub fn refused(&mut self, (producer, sequence): (Producer, Sequence), log: ProducerView) {
        let precedes = |(epoch, other): (ProducerEpoch, Sequence)| {
            epoch < producer.epoch || (epoch == producer.epoch && sequence.follows(other))
        };
        let is_stored = log.last_batch.is_some_and(|it| !precedes(it));
        let is_superseded = self.lowest.get(&producer.id).is_some_and(|it| {
            it.epoch > producer.epoch
                || (it.epoch == producer.epoch && sequence.follows(it.sequence))
        });
        if is_stored || is_superseded {
            return;
        }
        self.recorded += 1;
        let refused = Refused {
            epoch: producer.epoch,
            sequence,
            number: self.recorded,
        };
        self.lowest.insert(producer.id, refused);
        if self.lowest.len() > PRODUCERS_MAX
            && let Some((&oldest, _)) = self.lowest.iter().min_by_key(|(_, it)| it.number)
        {
            self.lowest.remove(&oldest);
        }
    }

    /// Records that the log now has the producer's sequences.
    pub fn appended(&mut self, producer: Producer) {
        if self
            .lowest
            .get(&producer.id)
            .is_some_and(|it| it.epoch <= producer.epoch)
        {
            self.lowest.remove(&producer.id);
        }
    }

    fn lowest(&self, producer: Producer) -> Option<Sequence> {
        let refused = self.lowest.get(&producer.id)?;
        (refused.epoch == producer.epoch).then_some(refused.sequence)
    }
}
