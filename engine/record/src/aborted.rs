//! Identifies the batches of aborted transactions among those that were read from a log.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use types::{ProducerId, TransactionResult};

use crate::marker::read_marker;
use crate::view::Batch;

/// Follows the batches of one partition in one read. A transaction's batches are those of its
/// producer from its first offset up to the next abort marker.
#[derive(Debug, Default)]
pub struct AbortedFilter {
    /// The transactions that have not been reached yet, latest first.
    ahead: Vec<(i64, ProducerId)>,
    aborting: BTreeSet<ProducerId>,
}

impl AbortedFilter {
    /// Takes the first offset and the producer of each aborted transaction.
    pub fn new(aborted: impl Iterator<Item = (i64, ProducerId)>) -> Self {
        let mut ahead: Vec<_> = aborted.collect();
        ahead.sort_by_key(|it| Reverse(it.0));
        Self {
            ahead,
            aborting: BTreeSet::new(),
        }
    }

    /// Returns whether the application may see the records of the next batch, which is false for
    /// markers and aborted batches.
    pub fn admits(&mut self, batch: &Batch<'_>) -> bool {
        let header = batch.header();
        let base_offset = header.base_offset().get();
        let last_offset = base_offset.saturating_add(header.last_offset_delta().into());
        while let Some(reached) = self.ahead.pop_if(|it| it.0 <= last_offset) {
            self.aborting.insert(reached.1);
        }
        if let Some(marker) = read_marker(batch).filter(|it| it.result == TransactionResult::Abort)
        {
            self.aborting.remove(&marker.producer);
        }
        let is_aborted = header.attributes().is_transactional()
            && header
                .producer_id()
                .is_some_and(|id| self.aborting.contains(&id));
        !header.attributes().is_control() && !is_aborted
    }
}

#[cfg(test)]
mod tests {
    use types::{LeaderEpoch, Marker, Offset, ProducerEpoch, Sequence, TimestampMs};

    use super::*;
    use crate::{BatchBuilder, Compression, NewRecord, Producer, marker_batch, stamp};

    fn batch(id: i64, result: Option<TransactionResult>) -> Vec<u8> {
        let (producer, epoch, timestamp) = (ProducerId(id), ProducerEpoch(0), TimestampMs(1));
        if let Some(result) = result {
            let marker = Marker {
                producer,
                epoch,
                result,
                decision: None,
            };
            return marker_batch(&marker, timestamp).to_vec();
        }
        let producer = Producer {
            id: producer,
            epoch,
            base_sequence: Sequence::ZERO,
        };
        let mut builder = BatchBuilder::new(Compression::None)
            .with_producer(producer)
            .transactional();
        builder
            .push(&NewRecord {
                timestamp,
                key: None,
                value: None,
                headers: &[],
            })
            .unwrap();
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn only_the_batches_between_a_first_offset_and_its_abort_marker_are_hidden() {
        let (commit, abort) = (
            Some(TransactionResult::Commit),
            Some(TransactionResult::Abort),
        );
        let log = [
            (1, None),
            (1, commit),
            (1, None),
            (2, None),
            (1, None),
            (1, abort),
            (1, None),
        ];
        let mut filter = AbortedFilter::new([(2, ProducerId(1))].into_iter());
        let mut admitted = Vec::new();
        for ((id, result), offset) in log.into_iter().zip(0..) {
            let mut bytes = batch(id, result);
            stamp(&mut bytes, Offset::ZERO.advance(offset), LeaderEpoch::ZERO);
            if filter.admits(&Batch::parse(&bytes).unwrap()) {
                admitted.push(offset);
            }
        }
        assert_eq!(admitted, [0, 3, 6]);
    }
}
