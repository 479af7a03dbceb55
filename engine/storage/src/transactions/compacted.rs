//! Recognizes batches whose marker compaction has removed.
//!
//! Replicas are compacted to different degrees, so a repair can combine a batch that one has kept
//! with a range in which another has removed the marker. A scan would leave that transaction open
//! for good. But markers are only removed below the last stable offset, and after all earlier
//! aborted records, so every record before a removed marker or tombstone is committed.
//!
//! The log's `tombstones_removed` alone does not prove such a removal, because an unclean election
//! can leave it above records that are written later. There must also be a gap in the offsets.
//!
//! A repair also loses the damaged markers below the log start offset, which no replica has.

use std::collections::BTreeMap;
use std::ops::Range;

use types::{Offset, ProducerId, TimestampMs};

use super::tracker::{Event, OpenTransaction, Transactions};
use crate::mutants::{self, Mutant};
use crate::producers::Producers;

/// Follows a scan, to find the open transactions that began before a removal.
#[derive(Debug)]
pub(crate) struct CompactedPrefix {
    tombstones_removed: Offset,
    /// The durable log start offset.
    start: Offset,
    /// The end of the last batch that was scanned.
    next: Offset,
    /// The start of the last gap below `tombstones_removed`.
    end: Offset,
    /// The transactions that began below `tombstones_removed` and have no marker so far, each with
    /// its first batch after `end`.
    open: BTreeMap<ProducerId, Option<OpenTransaction>>,
}

impl CompactedPrefix {
    pub(crate) fn new(tombstones_removed: Offset, start: Offset) -> Self {
        Self {
            tombstones_removed,
            start,
            next: Offset::ZERO,
            end: Offset::ZERO,
            open: BTreeMap::new(),
        }
    }

    /// Call this if the scan continues a snapshot that ends at `next`.
    pub(crate) fn resume_at(&mut self, next: Offset) {
        self.next = next;
    }

    /// Records any batch, before `transactions` does.
    pub(crate) fn record(
        &mut self,
        transactions: &mut Transactions,
        event: Option<Event>,
        offsets: Range<Offset>,
        max_timestamp: TimestampMs,
    ) {
        let (first, previous) = (
            offsets.start,
            std::mem::replace(&mut self.next, offsets.end),
        );
        // A repair fills a gap at the end of a segment with an empty batch.
        let is_filler = event.is_none() && max_timestamp == TimestampMs::NONE;
        let is_gap = previous < first || is_filler;
        if is_gap && previous < self.tombstones_removed {
            self.end = previous;
        }
        if is_gap && previous < self.start {
            // The gap may have had any marker, and no consumer can read the batches before it.
            transactions.forget_open();
        }
        match event {
            Some(Event::Marker(marker)) => {
                self.open.remove(&marker.producer);
            }
            Some(Event::Data(producer, epoch)) => {
                if first < self.tombstones_removed && transactions.open_of(producer).is_none() {
                    self.open.insert(producer, None);
                }
                if let Some(rest) = self.open.get_mut(&producer)
                    && rest.is_none_or(|it| it.first < self.end)
                {
                    *rest = Some(OpenTransaction {
                        producer,
                        epoch,
                        first,
                    });
                }
            }
            None => {}
        }
    }

    /// Call this if the scan stopped at `end` for a truncation. The transactions whose marker may be
    /// in the truncated offsets stay open, as they are on the leader. `before` is the state of the
    /// whole log.
    pub(crate) fn truncate(&mut self, end: Offset, before: &Transactions) {
        let keeps_removals = self.tombstones_removed <= end;
        self.open.retain(|&producer, _| {
            keeps_removals
                && before
                    .last_marker(producer)
                    .is_none_or(|it| it.offset < end)
        });
    }

    /// Takes the batches before the last gap out of the transactions that are still open.
    pub(crate) fn finish(&self, transactions: &mut Transactions) {
        if mutants::is_on(Mutant::CompactedTransactionReopened) {
            return;
        }
        for (&producer, &rest) in &self.open {
            // Damage may have ended the transaction since.
            let open = transactions.open_of(producer);
            if open.is_some_and(|open| open.first < self.end) {
                transactions.remove_open(producer);
                if let Some(rest) = rest.filter(|it| it.first >= self.end) {
                    transactions.begin(rest);
                }
            }
        }
    }
}

/// Like [`CompactedPrefix::finish`], for a follower that has just copied the log up to its
/// `tombstones_removed`. A transaction with later batches continues at the end of the gap.
pub(crate) fn end_before_gap(transactions: &mut Transactions, producers: &mut Producers) {
    let is_kept = mutants::is_on(Mutant::CopiedTransactionReopened);
    let Some(gap_end) = producers.gap_end().filter(|_| !is_kept) else {
        return;
    };
    let earlier = transactions.open().take_while(|open| open.first < gap_end);
    for open in earlier.collect::<Vec<_>>() {
        transactions.remove_open(open.producer);
        let last = producers
            .get(open.producer)
            .and_then(|it| it.batches.back());
        if last.is_some_and(|last| last.first >= gap_end) {
            transactions.begin(OpenTransaction {
                first: gap_end,
                ..open
            });
        } else {
            producers.set_pinned(open.producer, false);
        }
    }
}
