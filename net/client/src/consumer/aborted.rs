//! Identifies the batches of aborted transactions in a Fetch response.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use record::{Batch, read_marker};
use types::{ProducerId, TransactionResult};
use wire::messages::fetch::AbortedTransaction;

/// Follows the batches of one partition in one response. A transaction's batches are those of its
/// producer from its first offset up to the next abort marker.
#[derive(Debug, Default)]
pub struct AbortedFilter {
    /// The transactions that have not been reached yet, latest first.
    ahead: Vec<AbortedTransaction>,
    aborting: BTreeSet<ProducerId>,
}

impl AbortedFilter {
    pub fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_by_key(|it| Reverse(it.first_offset));
        Self {
            ahead: aborted,
            aborting: BTreeSet::new(),
        }
    }

    /// Returns whether the application may see the records of the next batch, which is false for
    /// markers and aborted batches.
    pub fn admits(&mut self, batch: &Batch<'_>) -> bool {
        let header = batch.header();
        let base_offset = header.base_offset().get();
        let last_offset = base_offset.saturating_add(header.last_offset_delta().into());
        while let Some(reached) = self.ahead.pop_if(|it| it.first_offset <= last_offset) {
            self.aborting.insert(ProducerId(reached.producer_id));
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
    use record::{BatchBuilder, Compression, NewRecord, Producer, marker_batch, stamp};
    use types::{LeaderEpoch, Marker, Offset, ProducerEpoch, Sequence, TimestampMs};

    use super::*;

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
        let mut filter = AbortedFilter::new(vec![AbortedTransaction {
            producer_id: 1,
            first_offset: 2,
        }]);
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
