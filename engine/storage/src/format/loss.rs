//! The batch that takes the place of records that a recovery has dropped.
//!
//! Compaction keeps it, unlike other empty batches. A gap in the offsets therefore always means that
//! the records were obsolete, and no replica mistakes a loss for that.

use std::ops::Range;

use bytes::Bytes;
use record::{BatchHeader, empty_batch, without_records};
use types::{LeaderEpoch, Offset, ProducerEpoch};

/// Clients ignore the producer epoch of a batch without a producer, which is normally -1.
const LOSS_EPOCH: ProducerEpoch = ProducerEpoch(-2);
const PRODUCER_EPOCH_BYTES: Range<usize> = 51..53;

/// Returns the batch for `count` lost offsets. Panics unless `count` is between 1 and `i32::MAX`.
pub fn loss_batch(first: Offset, count: u32, epoch: LeaderEpoch) -> Bytes {
    let mut bytes = empty_batch(first, count, epoch).to_vec();
    bytes.splice(PRODUCER_EPOCH_BYTES, LOSS_EPOCH.0.to_be_bytes());
    without_records(BatchHeader::read(&bytes).expect("the framing has not changed"))
}

/// Returns whether a batch is a [`loss_batch`].
pub fn is_loss_batch(header: &BatchHeader) -> bool {
    header.record_count() == 0 && header.producer_epoch() == LOSS_EPOCH
}

#[cfg(test)]
mod tests {
    use record::{Batch, check_stored};

    use super::*;

    #[test]
    fn a_loss_batch_is_valid_and_differs_from_other_empty_batches() {
        let bytes = loss_batch(Offset::ZERO.advance(4), 3, LeaderEpoch::ZERO);
        let batch = check_stored(Batch::parse(&bytes).unwrap()).unwrap();
        assert_eq!(batch.end_offset().get(), 7);
        assert_eq!(batch.header().producer_id(), None);
        assert!(is_loss_batch(batch.header()));
        let other = empty_batch(Offset::ZERO, 3, LeaderEpoch::ZERO);
        assert!(!is_loss_batch(BatchHeader::read(&other).unwrap()));
    }
}
