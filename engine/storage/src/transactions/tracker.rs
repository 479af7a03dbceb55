//! Follows the transactional batches and markers of a log in offset order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use record::{Batch, BatchHeader, read_marker};
use types::{Marker, Offset, ProducerEpoch, ProducerId, TimestampMs, TransactionResult};

use super::markers::{LastMarker, Markers};
use super::summary::{Aborted, Doubt, Summary};
use crate::faults::Hole;
use crate::mutants::{self, Mutant};
use crate::producers::LOG_PRODUCERS_MAX;

/// The number of open transactions at which a leader refuses to open another.
const OPEN_MAX: usize = 10_000;

/// A segment is rolled when it has this many abort markers, because they are kept in memory and in
/// every snapshot until then.
const SEGMENT_ABORTS_MAX: usize = 16 * 1024;

/// A transaction that has a batch in the log, but no marker yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    pub producer: ProducerId,
    /// The epoch of its first batch.
    pub epoch: ProducerEpoch,
    /// The offset of its first batch, which may have been deleted since.
    pub first: Offset,
}

/// The meaning of a batch for transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Data(ProducerId, ProducerEpoch),
    Marker(Marker),
}

impl Event {
    /// Returns `None` for a batch that is not part of a transaction.
    #[inline]
    pub(crate) fn of(batch: &Batch<'_>) -> Option<Self> {
        if batch.header().attributes().is_control() {
            return read_marker(batch).map(Self::Marker);
        }
        Self::of_data(batch.header())
    }

    /// Like [`Event::of`], but returns `None` for a marker, whose result is not in its header.
    #[inline]
    pub(crate) fn of_data(header: &BatchHeader) -> Option<Self> {
        let attributes = header.attributes();
        if !attributes.is_transactional() || attributes.is_control() {
            return None;
        }
        Some(Self::Data(header.producer_id()?, header.producer_epoch()))
    }

    pub(crate) fn producer(&self) -> ProducerId {
        match *self {
            Self::Data(producer, _) | Self::Marker(Marker { producer, .. }) => producer,
        }
    }
}

/// A marker that may not be committed yet, with the state from before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Uncommitted {
    pub(super) offset: Offset,
    pub(super) producer: ProducerId,
    /// The transaction that the marker ended.
    pub(super) ended: Option<OpenTransaction>,
    pub(super) previous: Option<LastMarker>,
    /// The first offset of the oldest transaction that was open just before the marker.
    pub(super) open_from: Offset,
}

/// The transactions of one log. It allocates nothing until the first transactional batch.
///
/// Invariants:
/// 1. `open` and `by_first` have the same transactions, whose producers are pinned in `markers`.
/// 2. `uncommitted` has every marker from `undoable_from` on, in offset order.
/// 3. `aborted` is in the order of the markers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transactions {
    /// No batch below this offset is transactional. `None` if no batch is.
    pub(super) first: Option<Offset>,
    pub(super) open: BTreeMap<ProducerId, OpenTransaction>,
    pub(super) by_first: BTreeSet<(Offset, ProducerId)>,
    pub(super) markers: Markers,
    pub(super) uncommitted: VecDeque<Uncommitted>,
    pub(super) undoable_from: Offset,
    /// The transactions whose abort marker is in the active segment.
    pub(super) aborted: VecDeque<Aborted>,
    pub(super) doubts: Vec<Doubt>,
}

impl Default for Transactions {
    fn default() -> Self {
        Self {
            first: None,
            open: BTreeMap::new(),
            by_first: BTreeSet::new(),
            markers: Markers::default(),
            uncommitted: VecDeque::new(),
            undoable_from: Offset::ZERO,
            aborted: VecDeque::new(),
            doubts: Vec::new(),
        }
    }
}

impl Transactions {
    /// Records the batch at `offset`, and forgets how to undo the markers that are committed.
    pub(crate) fn record(
        &mut self,
        event: Event,
        offset: Offset,
        seen: TimestampMs,
        high_watermark: Offset,
    ) {
        self.first.get_or_insert(offset);
        match event {
            Event::Data(producer, _) if self.open.contains_key(&producer) => {}
            Event::Data(producer, epoch) => self.begin(OpenTransaction {
                producer,
                epoch,
                first: offset,
            }),
            Event::Marker(marker) => self.end(&marker, offset, seen),
        }
        let is_committed = |it: &mut Uncommitted| it.offset < high_watermark;
        while let Some(committed) = self.uncommitted.pop_front_if(is_committed) {
            self.undoable_from = self.undoable_from.max(committed.offset.advance(1));
        }
    }

    pub(super) fn begin(&mut self, open: OpenTransaction) {
        self.open.insert(open.producer, open);
        self.by_first.insert((open.first, open.producer));
        self.markers.set_pinned(open.producer, true);
    }

    pub(crate) fn remove_open(&mut self, producer: ProducerId) -> Option<OpenTransaction> {
        let open = self.open.remove(&producer)?;
        self.by_first.remove(&(open.first, producer));
        self.markers.set_pinned(producer, false);
        Some(open)
    }

    fn end(&mut self, marker: &Marker, offset: Offset, seen: TimestampMs) {
        let producer = marker.producer;
        let open_from = self.open_from(offset);
        let ended = self.remove_open(producer);
        if let Some(ended) = ended.filter(|_| marker.result == TransactionResult::Abort) {
            self.aborted.push_back(Aborted {
                producer,
                first: ended.first,
                marker: offset,
                open_from: self.open_from(offset.advance(1)),
            });
        }
        let previous = self.markers.get(producer);
        let known = previous.map(|it| it.epoch).max(ended.map(|it| it.epoch));
        let epoch = known.map_or(marker.epoch, |known| known.max(marker.epoch));
        let last = LastMarker {
            offset,
            epoch,
            decision: marker.decision.max(previous.and_then(|it| it.decision)),
            has_batches: ended.is_some_and(|it| it.epoch == epoch)
                || previous.is_some_and(|it| it.epoch == epoch && it.has_batches),
            seen,
        };
        self.markers.set(producer, Some(last));
        self.uncommitted.push_back(Uncommitted {
            offset,
            producer,
            ended,
            previous,
            open_from,
        });
        if self.markers.count() > LOG_PRODUCERS_MAX {
            self.evict_oldest();
        }
    }

    /// Records that damaged batches were skipped. They may have ended any open transaction, so the
    /// outcome of those is unknown, and none counts as open afterwards.
    pub(crate) fn skip(&mut self, hole: &Hole) {
        self.first.get_or_insert(hole.first);
        self.doubts.push(Doubt {
            from: self.open_from(hole.first),
            until: hole.next,
            segment: hole.segment,
            position: hole.position,
        });
        self.forget_open();
        self.undoable_from = self.undoable_from.max(hole.next);
    }

    pub(super) fn forget_open(&mut self) {
        while let Some(&(_, producer)) = self.by_first.first() {
            self.remove_open(producer);
        }
    }

    /// Returns the first offset of the oldest open transaction, or `end` if there is none.
    pub(crate) fn open_from(&self, end: Offset) -> Offset {
        self.by_first.first().map_or(end, |&(first, _)| first)
    }

    /// Returns the first offset of the oldest transaction whose marker is not below the high
    /// watermark, or else the high watermark.
    pub(crate) fn last_stable(&self, high_watermark: Offset) -> Offset {
        let is_committed = |it: &Uncommitted| it.offset < high_watermark;
        let next = self.uncommitted.partition_point(is_committed);
        let open_from = match self.uncommitted.get(next) {
            Some(next) if !mutants::is_on(Mutant::StableBeforeMarkerCommitted) => next.open_from,
            _ => self.open_from(high_watermark),
        };
        open_from.min(high_watermark)
    }

    /// Returns an offset below which no batch is transactional, or `None` if no batch is.
    pub(crate) fn first(&self) -> Option<Offset> {
        self.first
    }

    /// Records that a repair may have added transactional batches from `offset` on.
    pub(crate) fn may_start_at(&mut self, offset: Offset) {
        self.first = Some(self.first.map_or(offset, |first| first.min(offset)));
    }

    pub(crate) fn open_of(&self, producer: ProducerId) -> Option<OpenTransaction> {
        self.open.get(&producer).copied()
    }

    /// Iterates over the open transactions, oldest first.
    pub(crate) fn open(&self) -> impl Iterator<Item = OpenTransaction> {
        let producers = self.by_first.iter();
        producers.filter_map(|&(_, producer)| self.open_of(producer))
    }

    pub(crate) fn open_count(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn may_open_another(&self) -> bool {
        self.open.len() < OPEN_MAX
    }

    pub(crate) fn last_marker(&self, producer: ProducerId) -> Option<LastMarker> {
        self.markers.get(producer)
    }

    /// Iterates over each producer's last marker, oldest first.
    pub(crate) fn last_markers(&self) -> impl Iterator<Item = (ProducerId, LastMarker)> {
        self.markers.iter()
    }

    /// Iterates over the markers that are a producer's last, or may be so after a truncation.
    pub(crate) fn anchors(&self) -> impl Iterator<Item = Offset> {
        let previous = self.uncommitted.iter().filter_map(|it| it.previous);
        let last = self.markers.iter().map(|(_, marker)| marker);
        last.chain(previous).map(|marker| marker.offset)
    }

    /// Returns the number of last markers that can be evicted.
    pub(crate) fn evictable(&self) -> usize {
        self.markers.evictable()
    }

    /// Returns the number of entries that a snapshot stores.
    pub(crate) fn entry_count(&self) -> usize {
        self.open.len() + self.markers.count() + self.uncommitted.len() + self.aborted.len()
    }

    /// Evicts the oldest last marker of a producer without an open transaction.
    pub(crate) fn evict_oldest(&mut self) {
        if let Some((producer, _)) = self.markers.oldest_idle() {
            self.markers.set(producer, None);
        }
    }

    /// Evicts the last markers that were seen before `oldest`, and stops at the first that was not.
    pub(crate) fn expire(&mut self, oldest: TimestampMs) {
        let is_expired = |(_, marker): (_, LastMarker)| marker.seen < oldest;
        while self.markers.oldest_idle().is_some_and(is_expired) {
            self.evict_oldest();
        }
    }

    /// Returns the aborted transactions of the active segment.
    pub(crate) fn aborted(&self) -> &VecDeque<Aborted> {
        &self.aborted
    }

    pub(crate) fn doubts(&self) -> &[Doubt] {
        &self.doubts
    }

    pub(crate) fn is_segment_full(&self) -> bool {
        self.aborted.len() >= SEGMENT_ABORTS_MAX
    }

    /// Drops the aborted transactions whose markers are below `segment`.
    pub(crate) fn forget_aborted_below(&mut self, segment: Offset) {
        let below = self.aborted.partition_point(|it| it.marker < segment);
        self.aborted.drain(..below);
    }

    /// Ends the segment with the offsets from `segment` to `next`, and returns its summary.
    pub(crate) fn close_segment(&mut self, segment: Offset, next: Offset) -> Summary {
        self.forget_aborted_below(segment);
        self.aborted.shrink_to_fit();
        Summary {
            segment,
            next,
            open_from: self.open_from(next),
            aborted: std::mem::take(&mut self.aborted).into(),
            doubts: Vec::new(),
        }
    }

    /// Returns whether [`Transactions::truncate`] can go back to `end`.
    pub(crate) fn can_undo_to(&self, end: Offset) -> bool {
        end >= self.undoable_from
    }

    /// Undoes the batches from `end` on. `reopened` is the summary of the segment that becomes
    /// active, unless it already is.
    pub(crate) fn truncate(&mut self, end: Offset, reopened: Option<&Summary>) {
        assert!(self.can_undo_to(end));
        loop {
            // Drop the later transactions first, since their producers may have had earlier ones.
            let undone = self.uncommitted.pop_back_if(|it| it.offset >= end);
            let from = undone.map_or(end, |it| it.offset);
            for (_, producer) in self.by_first.split_off(&(from, ProducerId(i64::MIN))) {
                self.remove_open(producer);
            }
            let Some(undone) = undone else {
                break;
            };
            self.markers.set(undone.producer, undone.previous);
            if let Some(ended) = undone.ended
                && !mutants::is_on(Mutant::TruncatedMarkerStillEnds)
            {
                self.begin(ended);
            }
        }
        if let Some(summary) = reopened {
            self.aborted = summary.aborted.iter().copied().collect();
            self.doubts.extend(&summary.doubts);
        }
        self.aborted.retain(|it| it.marker < end);
        self.doubts.retain(|it| it.until <= end);
        self.first = self.first.map(|first| first.min(end));
    }

    /// Completes the result of a scan with what `old` knows about the deleted segments, which are
    /// those below `first_segment`.
    pub(crate) fn inherit(&mut self, old: &Self, first_segment: Offset, end: Offset) {
        // The journal remembers that the log has had transactions, and so must its snapshots.
        self.first = Some(self.first.unwrap_or(end).min(old.first.unwrap_or(end)));
        for (producer, marker) in old.markers.iter() {
            if marker.offset < first_segment && self.markers.get(producer).is_none() {
                self.markers.set(producer, Some(marker));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An append looks only at the first entry of the eviction order.
    #[test]
    fn open_transactions_are_not_in_the_eviction_order() {
        let (mut state, mut next) = (Transactions::default(), Offset::ZERO);
        let mut record = |state: &mut Transactions, event| {
            state.record(event, next, TimestampMs(0), next);
            next = next.advance(1);
        };
        let marker = |id| {
            Event::Marker(Marker {
                producer: ProducerId(id),
                epoch: ProducerEpoch(0),
                result: TransactionResult::Commit,
                decision: None,
            })
        };
        for id in 0..1_000 {
            record(&mut state, marker(id));
            record(&mut state, Event::Data(ProducerId(id), ProducerEpoch(0)));
        }
        record(&mut state, marker(1_000));
        assert_eq!((state.evictable(), state.markers.count()), (1, 1_001));
        state.expire(TimestampMs(1));
        assert_eq!((state.evictable(), state.markers.count()), (0, 1_000));
        record(&mut state, marker(7));
        assert_eq!(state.evictable(), 1);
        state.truncate(Offset::new(2_001).unwrap(), None);
        assert_eq!((state.evictable(), state.markers.count()), (0, 1_000));
    }
}
