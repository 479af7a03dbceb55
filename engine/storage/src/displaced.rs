//! Batches that the producer state has dropped in favour of batches that are not committed yet.
//!
//! A truncation that removes the newer ones takes the older ones back from here. They could not always be read
//! from the log, because retention or compaction may have removed them.

use std::collections::VecDeque;

use record::Producer;
use types::limits::PRODUCER_BATCHES_MAX;
use types::{Offset, ProducerEpoch, ProducerId};

use crate::producers::{ProducerBatch, Producers};

/// A log keeps at most so many. A truncation reads the others from the log.
const DISPLACED_MAX: usize = 256;

/// A batch with the producer that wrote it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Written {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) batch: ProducerBatch,
}

/// The displaced batches of one log, each with the end of the batch that displaced it, in the order of those.
#[derive(Debug, Default)]
pub(crate) struct Displaced(VecDeque<(Offset, Written)>);

impl Displaced {
    /// Keeps what a batch that ends at `next` is about to displace, and drops what no truncation above the high
    /// watermark needs.
    pub(crate) fn note(
        &mut self,
        producers: &Producers,
        producer: &Producer,
        next: Offset,
        high_watermark: Offset,
    ) {
        let committed = self.0.partition_point(|&(by, _)| by <= high_watermark);
        self.0.drain(..committed);
        let Some(state) = producers.get(producer.id) else {
            return;
        };
        let count = if producer.epoch > state.epoch {
            state.batches.len()
        } else {
            usize::from(state.batches.len() == PRODUCER_BATCHES_MAX)
        };
        for &batch in state.batches.iter().take(count) {
            if self.0.len() == DISPLACED_MAX {
                self.0.pop_front();
            }
            let (id, epoch) = (producer.id, state.epoch);
            self.0.push_back((next, Written { id, epoch, batch }));
        }
    }

    /// Walks those that were displaced by batches that reach beyond `end`, the newest first.
    pub(crate) fn beyond(&self, end: Offset) -> impl Iterator<Item = Written> {
        let beyond = self.0.iter().rev().take_while(move |&&(by, _)| by > end);
        beyond.map(|&(_, written)| written)
    }

    /// Drops those that a truncation to `end` has taken back.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.0.retain(|&(by, _)| by <= end);
    }
}
