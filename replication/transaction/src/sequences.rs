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

/// The maximum number of producers with a refused batch per partition.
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
    lowest: BTreeMap<ProducerId, (ProducerEpoch, Sequence)>,
}

impl RefusedSequences {
    pub fn is_empty(&self) -> bool {
        self.lowest.is_empty()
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
            Protocol::V2 if self.lowest(producer) == Some(sequence) => FirstBatch::Accepted,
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
        let is_superseded = self
            .lowest
            .get(&producer.id)
            .is_some_and(|&(epoch, lowest)| {
                epoch > producer.epoch || (epoch == producer.epoch && sequence.follows(lowest))
            });
        if is_stored || is_superseded {
            return;
        }
        self.lowest.insert(producer.id, (producer.epoch, sequence));
        if self.lowest.len() > PRODUCERS_MAX {
            self.lowest.pop_first();
        }
    }

    /// Records that the log now has the producer's sequences.
    pub fn appended(&mut self, producer: Producer) {
        if self
            .lowest
            .get(&producer.id)
            .is_some_and(|it| it.0 <= producer.epoch)
        {
            self.lowest.remove(&producer.id);
        }
    }

    fn lowest(&self, producer: Producer) -> Option<Sequence> {
        let &(epoch, lowest) = self.lowest.get(&producer.id)?;
        (epoch == producer.epoch).then_some(lowest)
    }
}
