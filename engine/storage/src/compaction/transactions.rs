//! The transaction state of a compaction pass.
//!
//! Aborted records never supersede a key and are removed. A marker is needed as long as any batch
//! of its transaction remains, even an empty one.

use std::collections::{BTreeMap, BTreeSet};

use record::CheckedBatch;
use types::{CollectMap, Offset, ProducerId};

use crate::transactions::Aborted;

/// The aborted transactions of the segment that a pass is reading.
#[derive(Debug, Default)]
pub(crate) struct AbortedBatches {
    /// The first offset of each transaction, by producer and marker offset.
    first_offsets: BTreeMap<(ProducerId, Offset), Offset>,
}

impl AbortedBatches {
    pub(crate) fn new(aborted: &[Aborted]) -> Self {
        let entry = |it: &Aborted| ((it.producer, it.marker), it.first);
        Self {
            first_offsets: aborted.iter().map(entry).collect_map(),
        }
    }

    /// Returns whether a data batch belongs to an aborted transaction.
    pub(crate) fn contains(&self, batch: &CheckedBatch<'_>) -> bool {
        let Some(producer) = transactional_producer(batch) else {
            return false;
        };
        let offset = batch.base_offset();
        let next = self.first_offsets.range((producer, offset)..).next();
        next.is_some_and(|(&(of, _), &first)| of == producer && first <= offset)
    }
}

/// The producers of which the pass has kept a batch since their last marker.
pub(crate) type Unfinished = BTreeSet<ProducerId>;

pub(crate) fn transactional_producer(batch: &CheckedBatch<'_>) -> Option<ProducerId> {
    let header = batch.header();
    let is_transactional = header.attributes().is_transactional();
    header.producer_id().filter(|_| is_transactional)
}
