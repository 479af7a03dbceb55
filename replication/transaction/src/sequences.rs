//! Decides which batch of a transaction comes first in a log that has no sequences of its producer.
//!
//! The log may have forgotten the producer, so any sequence can be the next one. But if the leader
//! refused one batch and appended the one behind it, every retry of the first would be out of order
//! (KAFKA-14920).

use std::collections::BTreeMap;

use types::{ProducerEpoch, ProducerId, Sequence};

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
    /// An earlier batch is either missing or deleted. The leader refuses this one with a retriable
    /// error, and a client repeats it only after all earlier ones have succeeded.
    MustBeRepeated,
}

/// The lowest sequence that a leader has refused and not appended since, for each producer.
#[derive(Debug, Default)]
pub struct RefusedSequences(BTreeMap<ProducerId, (ProducerEpoch, Sequence)>);

impl RefusedSequences {
    pub fn check(
        &self,
        (producer, sequence): (Producer, Sequence),
        protocol: Protocol,
        log: ProducerView,
    ) -> FirstBatch {
        let lowest = self.lowest(producer);
        let is_behind = lowest.is_some_and(|it| sequence.follows(it));
        let may_be_deleted = log.has_deleted_records
            && log.epoch.is_none()
            && !is_on(Mutant::DeletionRestartsSequences);
        match protocol {
            Protocol::V1 if is_behind && !is_on(Mutant::RefusedBatchOvertaken) => {
                FirstBatch::OutOfOrder
            }
            _ if sequence == Sequence::ZERO => FirstBatch::Accepted,
            Protocol::V1 if log.epoch.is_some() && is_on(Mutant::MarkerRestartsSequences) => {
                FirstBatch::OutOfOrder
            }
            Protocol::V1 => FirstBatch::Accepted,
            // Each version 2 transaction starts at sequence 0, and its producer is not evicted.
            Protocol::V2 if !may_be_deleted => FirstBatch::OutOfOrder,
            Protocol::V2 if lowest == Some(sequence) => FirstBatch::Accepted,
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
        let is_superseded = self.0.get(&producer.id).is_some_and(|&(epoch, lowest)| {
            epoch > producer.epoch || (epoch == producer.epoch && sequence.follows(lowest))
        });
        if is_stored || is_superseded {
            return;
        }
        self.0.insert(producer.id, (producer.epoch, sequence));
        if self.0.len() > PRODUCERS_MAX {
            self.0.pop_first();
        }
    }

    /// Records that the log now has the producer's sequences.
    pub fn appended(&mut self, producer: Producer) {
        if self
            .0
            .get(&producer.id)
            .is_some_and(|it| it.0 <= producer.epoch)
        {
            self.0.remove(&producer.id);
        }
    }

    fn lowest(&self, producer: Producer) -> Option<Sequence> {
        let &(epoch, lowest) = self.0.get(&producer.id)?;
        (epoch == producer.epoch).then_some(lowest)
    }
}
