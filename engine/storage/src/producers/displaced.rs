//! Batches that were evicted from the producer state by batches that are not committed yet.
//!
//! If a truncation removes the newer batches, the older ones are restored from here. They cannot
//! always be read from the log, because retention or compaction may have removed them.

use std::collections::VecDeque;

use record::Producer;
use types::limits::PRODUCER_BATCHES_MAX;
use types::{Offset, ProducerEpoch, ProducerId};

use super::table::{ProducerBatch, Producers};

/// The maximum number of displaced batches per log. A truncation reads any others from the log.
const DISPLACED_MAX: usize = 256;

/// A batch with the producer that wrote it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Written {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) batch: ProducerBatch,
}

/// The displaced batches of one log, each with the end offset of the batch that displaced it, and
/// sorted by that offset.
#[derive(Debug, Default)]
pub(crate) struct Displaced(VecDeque<(Offset, Written)>);

impl Displaced {
    /// Saves the batches that a batch ending at `next` is about to displace, and drops those that
    /// no truncation above the high watermark can need.
    pub(crate) fn record(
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

    /// Iterates over the batches that were displaced by batches ending after `end`, newest first.
    pub(crate) fn beyond(&self, end: Offset) -> impl Iterator<Item = Written> {
        let beyond = self.0.iter().rev().take_while(move |&&(by, _)| by > end);
        beyond.map(|&(_, written)| written)
    }

    /// Drops the batches that a truncation to `end` has restored.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.0.retain(|&(by, _)| by <= end);
    }
}
