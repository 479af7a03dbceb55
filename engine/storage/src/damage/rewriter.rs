//! Builds the new file for a segment under repair from its valid batches and replacements for the
//! damaged ones.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use record::{BatchHeader, Batches, CheckedBatch, Producer, check_stored, empty_batch};
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use super::spots::Spot;
use crate::compaction::{Output, Segment};
use crate::error::ReadError;
use crate::format::{is_loss_batch, loss_batch};
use crate::index::{IndexTail, Indexed};
use crate::log::Log;
use crate::producers::{ProducerBatch, Producers};
use crate::segment::{Continuity, OpenSegment, ScanError, Scanner};
use crate::state::{Epochs, LogState};

/// Missing segments of a compacted log are restored in files of up to this size. Whether another
/// replica's version may be used is decided per file, and is more often allowed for the first one.
const COMPACTED_SIZE_MAX: ByteCount = ByteCount::mib(1024);

/// The batches that another replica has from some offset on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundBatches {
    /// Whole batches in offset order, exactly as stored.
    pub batches: Bytes,
    /// Every batch that starts below this offset is included, unless compaction has removed it.
    pub next: Offset,
    /// Compaction may have removed tombstones below this offset.
    pub tombstones_removed: Offset,
}

/// Offsets that no replica can read. An empty batch never spans two such ranges, so a follower
/// whose log ends between them can continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost {
    pub offsets: Range<Offset>,
    /// The lowest leader epoch for the empty batch, in case the true one is lost too.
    pub epoch_min: LeaderEpoch,
}

/// The batches to take from other replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Only the damaged batches.
    Damage,
    /// All batches, as for every earlier segment. The batches taken so far have no record that a
    /// tombstone below `cleared` deleted. `cleared` is `None` until the first batch is taken.
    Whole { cleared: Option<Offset> },
}

/// The reason why a new file was not finished.
pub(super) enum Stop {
    Write(io::Error),
    Read(io::Error),
    NotFound(Offset),
    Compacted(Offset),
}

impl From<ScanError> for Stop {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Io(error) => Self::Read(error),
            ScanError::Damaged { .. } => Self::Read(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// The state of the log when the repair began.
pub(super) struct Origin {
    start: Offset,
    has_gaps: bool,
    tombstones_removed: Offset,
    /// Whether the journal knows that the log has had transactions.
    has_transactions: bool,
    epochs: Epochs,
    interval: u64,
}

impl Origin {
    pub(super) fn of(state: &LogState) -> Self {
        Self {
            start: state.offsets.start(),
            has_gaps: state.staged_end.has_gaps,
            tombstones_removed: state.staged_end.tombstones_removed,
            has_transactions: state.staged_end.has_transactions,
            epochs: state.epochs.clone(),
            interval: state.config.index_interval.0.max(1),
        }
    }

    /// Returns whether the batches of a replica that has removed the tombstones below `theirs` can
    /// replace some offsets without resurrecting a deleted key.
    ///
    /// A log that has removed a tombstone has also removed all records that the tombstone deleted.
    pub(super) fn may_use(&self, scope: Scope, theirs: Offset, offsets: Range<Offset>) -> bool {
        let from = offsets.start;
        let ours = self.tombstones_removed;
        let has_no_deleted_values = ours <= from || ours <= theirs;
        let removed = theirs.min(offsets.end);
        let are_values_gone = match scope {
            Scope::Damage => from <= self.start,
            Scope::Whole { cleared } => cleared.is_none_or(|it| it >= removed),
        };
        let lacks_no_needed_tombstones = theirs <= from || ours >= removed || are_values_gone;
        has_no_deleted_values && lacks_no_needed_tombstones
    }
}

/// Writes the new file for a segment.
pub(super) struct Rewriter {
    pub(super) segment: Segment,
    pub(super) scope: Scope,
    origin: Origin,
    /// The size at which to end the file, if the whole segment is missing.
    size_max: Option<u64>,
    /// The offsets that may be dropped, if an operator has accepted a loss.
    accepted: Option<Vec<Lost>>,
    /// Whether the other replica's batches may have offset gaps.
    may_have_gaps: bool,
    /// `None` in a rehearsal.
    pub(super) output: Option<Output>,
    pub(super) index: IndexTail,
    pub(super) length: u64,
    /// Whether the new file has offset gaps.
    pub(super) leaves_gaps: bool,
    /// Whether the new file has a transactional batch that the old one may not have had.
    pub(super) restores_transactions: bool,
    /// Tombstones below this offset may be missing from the file.
    pub(super) tombstones: Offset,
    /// The number of offsets whose records are lost.
    pub(super) lost: u64,
    /// The end of the last lost offsets so far.
    lost_until: Offset,
    /// The number of empty batches from replicas that may have dropped the records.
    fillers: u64,
    /// The position of the first bytes of the old file whose records the new one lacks.
    pub(super) first_drop: Option<u64>,
    /// The file's end offset. It is below the segment's if the remainder stays missing.
    pub(super) end: Offset,
    next: Offset,
    epoch: LeaderEpoch,
    pub(super) producers: Producers,
}

impl Rewriter {
    pub(super) fn new(
        state: &LogState,
        segment: Segment,
        scope: Scope,
        lost: Option<&[Lost]>,
    ) -> Self {
        let has_gaps = state.staged_end.has_gaps;
        let size_max = match state.config.compaction {
            Some(_) => COMPACTED_SIZE_MAX,
            None => state.config.segment_size_max,
        };
        let missing = state.segments.missing(segment.base);
        Self {
            segment,
            scope,
            origin: Origin::of(state),
            size_max: missing
                .filter(|it| it.next >= segment.next)
                .map(|_| size_max.0),
            accepted: lost.map(<[Lost]>::to_vec),
            may_have_gaps: has_gaps || state.config.compaction.is_some(),
            output: None,
            index: IndexTail::default(),
            length: 0,
            leaves_gaps: false,
            restores_transactions: false,
            tombstones: Offset::ZERO,
            lost: 0,
            lost_until: Offset::ZERO,
            fillers: 0,
            first_drop: None,
            end: segment.next,
            next: segment.base,
            epoch: LeaderEpoch::ZERO,
            producers: Producers::default(),
        }
    }

    /// Fetches and checks the replacement for one spot, and returns its size.
    pub(super) async fn rehearse<F>(mut self, spot: &Spot, find: &F) -> Result<u64, Stop>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let Range { start, end } = spot.offsets;
        self.next = start;
        // A file that may end anywhere needs only its first batches.
        self.size_max = self.size_max.map(|_| 1);
        self.replace(start, end, spot.former, find).await?;
        Ok(self.length)
    }

    pub(super) async fn run<F>(
        &mut self,
        log: &Log,
        open: &OpenSegment<'_>,
        find: &F,
    ) -> Result<(), Stop>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        let Segment { base, next, length } = self.segment;
        if self.scope != Scope::Damage {
            self.replace(base, next, None, find).await?;
            self.first_drop = (self.fillers > 0 && self.size_max.is_none()).then_some(0);
            return self.fill(self.end).await;
        }
        let file = &open.file.file;
        let scanner = Scanner::new(file, 0, length, base, LeaderEpoch::ZERO);
        let mut scanner = scanner
            .with_continuity(Continuity::below(next, self.origin.has_gaps))
            .with_epoch_max(self.origin.epochs.latest().0)
            .with_known_epochs(&open.index)
            .with_known_offsets(&open.index)
            .with_scheduler(open.index.shared);
        loop {
            let copy = |batch: &CheckedBatch<'_>| Bytes::copy_from_slice(batch.bytes());
            match scanner.next_with(copy).await {
                Ok(Some((found, bytes))) => {
                    let bytes = match bytes {
                        Some(bytes) => bytes,
                        None => scanner.read_again(&found).await?,
                    };
                    self.put(&bytes, found.epoch, found.next).await?;
                }
                Ok(None) => break,
                Err(ScanError::Io(error)) => return Err(Stop::Read(error)),
                Err(ScanError::Damaged { position }) => {
                    let spot = Spot::skip(open, &mut scanner).await;
                    let spot = spot.map_err(|it| Stop::Read(io::Error::other(it)))?;
                    let Range { start, end } = spot.offsets;
                    let dropped = self.lost + self.fillers;
                    if let Err(stop) = self.replace(start, end, spot.former, find).await {
                        if open.index.is_current() {
                            // The next attempt then fails in its rehearsal.
                            let segment = base;
                            log.record_error(ReadError::Corrupt { segment, position });
                        }
                        return Err(stop);
                    }
                    let state = log.core.state.borrow();
                    let has_bytes = state.segments.missing(base).is_none_or(|it| it.next < end);
                    // A recovery also takes batches that another history has compacted.
                    let may_lack_records = self.lost + self.fillers > dropped
                        || (self.may_have_gaps && state.segments.is_loss_accepted(base));
                    if has_bytes && may_lack_records {
                        self.first_drop.get_or_insert(position);
                    }
                }
            }
        }
        if !Continuity::below(self.end, self.may_have_gaps).reaches(self.next, self.end) {
            // The file was truncated at a batch boundary.
            self.replace(self.next, self.end, None, find).await?;
        }
        // Fill up to the end offset, as compaction does, so that a reader can continue there.
        self.fill(self.end).await
    }

    /// Writes another replica's batches for the offsets from `from` to `until`. If the damage is a
    /// single batch, `former` is the checksum in its header.
    async fn replace<F>(
        &mut self,
        from: Offset,
        until: Offset,
        former: Option<u32>,
        find: &F,
    ) -> Result<(), Stop>
    where
        F: AsyncFn(Offset, Offset) -> Option<FoundBatches>,
    {
        // The other replicas no longer have records below the log start offset.
        let mut wanted = from.max(self.origin.start);
        let mut is_after_gap = wanted > from;
        while wanted < until {
            let lost = self.next_lost(wanted);
            // A replica may fail a read that reaches into its own damage.
            let before_lost = lost
                .as_ref()
                .map(|it| it.offsets.start)
                .filter(|&it| it > wanted);
            let limit = before_lost.map_or(until, |it| it.min(until));
            // A compacted log can have too many lost ranges to begin a file for each.
            let continues = self.may_have_gaps && lost.is_some() && before_lost.is_none();
            let may_end = self
                .size_max
                .filter(|_| self.length > 0 && self.next == wanted && !continues);
            let found = match may_end {
                Some(size_max) if self.length >= size_max => None,
                _ => find(wanted, limit)
                    .await
                    .filter(|found| found.next > wanted),
            };
            if let Some(found) = found {
                self.take(&found, (from, wanted, until), former, is_after_gap)
                    .await?;
                (wanted, is_after_gap) = (found.next, false);
            } else if may_end.is_some() {
                self.end = wanted;
                return Ok(());
            } else if let Some(lost) = lost.filter(|_| before_lost.is_none()) {
                self.fill(wanted).await?;
                self.epoch = self.epoch.max(lost.epoch_min);
                let available = lost.offsets.end.min(until);
                self.lost += available.since(wanted).unwrap_or(0);
                self.lost_until = available;
                (wanted, is_after_gap) = (available, true);
            } else {
                return Err(Stop::NotFound(wanted));
            }
        }
        if is_after_gap {
            self.fill(until).await?;
        }
        Ok(())
    }

    /// Returns the first range that may be dropped and ends after `offset`.
    fn next_lost(&self, offset: Offset) -> Option<Lost> {
        let all = self.accepted.as_ref()?;
        all.get(all.partition_point(|it| it.offsets.end <= offset))
            .cloned()
    }

    /// Writes the batches that another replica returned from `wanted` on, for the damaged range
    /// from `from` to `until`.
    async fn take(
        &mut self,
        found: &FoundBatches,
        (from, wanted, until): (Offset, Offset, Offset),
        former: Option<u32>,
        is_after_gap: bool,
    ) -> Result<(), Stop> {
        let continuity = Continuity::below(until, self.may_have_gaps);
        let theirs = found.tombstones_removed;
        let is_usable =
            self.accepted.is_some() || self.origin.may_use(self.scope, theirs, from..until);
        if let Scope::Whole { cleared } = &mut self.scope {
            *cleared = Some(cleared.map_or(theirs, |it| it.min(theirs)));
        }
        // An earlier response may have contained the batch.
        let mut is_same = former.is_some() && self.next > from;
        let mut is_after_gap = is_after_gap;
        for batch in Batches::new(&found.batches) {
            let checked = batch.ok().and_then(|batch| check_stored(batch).ok());
            let checked = checked.ok_or(Stop::NotFound(wanted))?;
            let header = checked.header();
            let (first, next) = (checked.base_offset(), checked.end_offset());
            if std::mem::take(&mut is_after_gap) && first <= until {
                self.fill(first).await?;
            }
            is_same = former == Some(header.crc());
            if header.record_count() == 0 && Producer::of(header).is_none() {
                // A batch that compaction has emptied keeps its timestamp.
                let may_be_loss =
                    !self.may_have_gaps || header.max_timestamp() == TimestampMs::NONE;
                self.fillers += u64::from(may_be_loss && !is_same);
                // Each replica divides the offsets that it has dropped in its own way.
                let overlaps = first < self.next || next > until;
                if overlaps && is_usable && (first <= self.next || self.may_have_gaps) {
                    self.epoch = header
                        .leader_epoch()
                        .map_or(self.epoch, |it| it.max(self.epoch));
                    if is_loss_batch(header) {
                        self.lost_until = next.min(until);
                    }
                    self.fill(next.min(until)).await?;
                    continue;
                }
            }
            let rule = continuity.after(self.next, self.epoch).ending_by(until);
            let epoch = header
                .leader_epoch()
                .filter(|&epoch| rule.allows(first..next, epoch));
            let epoch = epoch.ok_or(Stop::NotFound(wanted))?;
            if !is_usable && !is_same {
                return Err(Stop::Compacted(from));
            }
            if header.attributes().is_transactional() && !is_same && self.may_have_gaps {
                if !self.origin.has_transactions {
                    // The log was copied after compaction had removed the batch. It must stay out,
                    // because the next start would not look for its transaction.
                    continue;
                }
                self.restores_transactions |= !header.attributes().is_control();
            }
            self.put(checked.bytes(), epoch, next).await?;
        }
        if !is_usable && !is_same {
            // The other replica has compacted away the whole range, perhaps including a tombstone
            // that is needed here.
            return Err(Stop::Compacted(from));
        }
        // If no batch has followed the lost offsets, they must still not become a gap.
        self.fill(self.lost_until).await?;
        if !is_same && found.tombstones_removed > from {
            self.tombstones = self.tombstones.max(found.tombstones_removed.min(until));
        }
        if continuity.reaches(self.next, found.next.min(until)) {
            Ok(())
        } else {
            Err(Stop::NotFound(self.next))
        }
    }

    /// Fills the offsets up to `until` with empty batches. Consumers and followers skip them, like
    /// those that compaction leaves.
    async fn fill(&mut self, until: Offset) -> Result<(), Stop> {
        while self.next < until {
            let first = self.next;
            let epochs = || self.origin.epochs.iter();
            let current = epochs().take_while(|&(_, start)| start <= first).last();
            let epoch = current.map_or(self.epoch, |(epoch, _)| epoch.max(self.epoch));
            let later = epochs()
                .map(|(_, start)| start)
                .find(|&start| start > first);
            let is_lost = first < self.lost_until;
            let ends = later.into_iter().chain(is_lost.then_some(self.lost_until));
            let count = ends.fold(until, Offset::min).get() - first.get();
            let count = i32::try_from(count).unwrap_or(i32::MAX).cast_unsigned();
            let bytes = if is_lost {
                loss_batch(first, count, epoch)
            } else {
                empty_batch(first, count, epoch)
            };
            self.put(&bytes, epoch, first.advance(count)).await?;
            self.producers.record_gap(self.next);
        }
        Ok(())
    }

    async fn put(&mut self, bytes: &[u8], epoch: LeaderEpoch, next: Offset) -> Result<(), Stop> {
        let header =
            BatchHeader::read(bytes).map_err(|_| Stop::Read(io::ErrorKind::InvalidData.into()))?;
        let batch = Indexed::of(header, self.length, epoch);
        self.index.record(&batch, self.origin.interval);
        if let Some(output) = &mut self.output {
            output.write(bytes).await.map_err(Stop::Write)?;
        }
        self.length += ByteCount::of(bytes).0;
        self.leaves_gaps |= batch.offset > self.next;
        if batch.offset > self.next {
            self.producers.record_gap(batch.offset);
        }
        (self.next, self.epoch) = (next, epoch);
        if let Some(producer) = Producer::of(header) {
            let newest = header.max_timestamp();
            let batch = ProducerBatch::of(&producer, batch.offset, next, newest);
            self.producers.record(&producer, batch, newest);
        }
        Ok(())
    }
}
