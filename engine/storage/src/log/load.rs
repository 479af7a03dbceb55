//! Loads a log's state from disk: its segments, leader epochs, producers, and the end of its index.
//!
//! Opening a log does no I/O, and the state is loaded when it is first needed. The amount read
//! depends on the distance to the last snapshot and index entry, not on the size of the log.

use std::collections::BTreeMap;
use std::rc::Rc;

use types::limits::PRODUCER_BATCHES_MAX;
use types::{ByteCount, LeaderEpoch, Offset};

use crate::disk::{START_SNAPSHOT_NAME, cut_snapshot_name, fs, read_dispensable, snapshot_name};
use crate::error::ReadError;
use crate::faults::Hole;
use crate::format::LogEnd;
use crate::index::{Boundary, Entry, IndexKey, IndexTail};
use crate::mutants::append_times;
use crate::producers::{LOG_PRODUCERS_MAX, ProducerBatch, Producers};
use crate::segment::{
    Continuity, Found, Marker, ScanError, Scanner, list_closed, open_or_report, open_written,
    read_index, restore_closed,
};
use crate::shared::{Shared, health};
use crate::state::{AppendTimes, Epochs, LoadState, LogCore, SegmentPosition, Snapshot};
use crate::transactions::{CompactedPrefix, Event, Transactions, end_before_gap};

/// The largest snapshot file that is read.
const SNAPSHOT_SIZE_MAX: ByteCount = ByteCount::mib(32);

const _: () =
    assert!((LOG_PRODUCERS_MAX * (64 + PRODUCER_BATCHES_MAX * 48)) as u64 <= SNAPSHOT_SIZE_MAX.0);

/// The state read from disk, before it is installed in the log.
struct LoadResult {
    /// The length of each closed segment.
    closed: BTreeMap<Offset, u64>,
    epochs: Epochs,
    producers: Producers,
    /// `None` if the log has never had a transaction.
    transactions: Option<Transactions>,
    prefix: CompactedPrefix,
    append_times: AppendTimes,
    /// The log's end in the journal.
    end: LogEnd,
    /// The entries in the last segment's index file.
    flushed: Vec<Entry>,
    /// The index entries that follow those in the file.
    index: IndexTail,
    holes: Vec<Hole>,
    snapshot: Option<(u64, Offset)>,
    /// The end offset of the snapshot.
    known: Offset,
    /// The end of the snapshot, or of the last batch or hole after it.
    next: Offset,
}

/// Loads a log, unless it is already loaded.
///
/// Damaged batches and missing segments are skipped and recorded as [`Hole`]s. Fails if the files
/// cannot be read, and so do all operations that need the loaded state.
pub(crate) async fn load(shared: &Rc<Shared>, core: &Rc<LogCore>) -> Result<(), ReadError> {
    core.check_online()?;
    if core.state.borrow().load_state == LoadState::Loaded {
        return Ok(());
    }
    health::check_access(shared, core).await?;
    let permit = core.locks.loading().await;
    let (load_state, end) = {
        let state = core.state.borrow();
        (state.load_state, state.opened)
    };
    let permit_for_producers = if load_state != LoadState::Loaded && end.has_producers {
        Some(shared.logs.producer_loads.acquire(1).await)
    } else {
        None
    };
    core.check_online()?;
    if load_state != LoadState::Loaded {
        let result = loop {
            // Boxed, because loads are rare and every append that may wait holds this future.
            Box::pin(check_last(shared, core, &end)).await?;
            let _buffers = shared.reads.reserve_for_load(end.position).await;
            let revision = core.state.borrow().segments.revision();
            let result = Box::pin(read_state(shared, core, &end)).await;
            // Retry if a placeholder has replaced one of the files meanwhile.
            if core.state.borrow().segments.revision() == revision {
                break result?;
            }
        };
        install(shared, core, &end, result);
        apply_lowered_mark(core, &end);
        core.publish();
        shared.logs.recount_producers(core);
        health::report_doubts(shared, core);
        health::report_holes(shared, core);
        // Write the new index entries, so that the next load does not repeat the scan.
        shared.queues.enqueue_write_out(core);
        shared.notify_unblocked();
    }
    drop((permit_for_producers, permit));
    Ok(())
}

/// Ends the transactions that [`crate::Log::limit_tombstones_removed`] could not end before the load.
fn apply_lowered_mark(core: &LogCore, opened: &LogEnd) {
    let is_lowered = opened.tombstones_removed > opened.next
        && core.state.borrow().submitted_mark() == opened.next;
    if is_lowered {
        core.update(|state| end_before_gap(&mut state.transactions, &mut state.producers));
    }
}

/// Restores the file of the segment that was active at startup if it is missing, and records
/// whether it is a placeholder.
async fn check_last(shared: &Shared, core: &LogCore, end: &LogEnd) -> Result<(), ReadError> {
    if end.position == 0 {
        return Ok(());
    }
    let open = async || open_or_report(shared, core, end.segment).await;
    let size = match open().await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        opened => opened?.file.linked_size()?,
    };
    let is_missing = core.state.borrow().segments.is_missing(end.segment);
    if size.is_none_or(|size| size < end.position && !is_missing) {
        let _io = core.locks.io().await;
        core.check_online()?;
        open_written(shared, core).await?;
        restore_closed(shared, core, &[end.segment]).await?;
    }
    if let Some(marker) = Marker::read(&open().await?.file).await? {
        health::record_missing(shared, core, end.segment, marker.next);
    }
    Ok(())
}

async fn read_state(
    shared: &Shared,
    core: &LogCore,
    end: &LogEnd,
) -> Result<LoadResult, ReadError> {
    let closed = list_closed(shared, core, end).await?;
    let snapshot = newest_snapshot(shared, core, end).await?;
    let key = IndexKey {
        segment: end.segment,
        truncations: end.truncations,
    };
    let index = read_index(shared, core, end.segment).await?;
    let mut entries = key.read(&index).unwrap_or_default();
    drop(index);
    entries.truncate(entries.partition_point(|entry| entry.position < end.position));
    let mut result = LoadResult {
        closed,
        epochs: Epochs::default(),
        producers: Producers::default(),
        transactions: end.has_transactions.then(Transactions::default),
        prefix: CompactedPrefix::new(end.tombstones_removed, end.start),
        append_times: core.state.borrow().append_times.clone(),
        end: *end,
        index: entries
            .last()
            .map_or_else(IndexTail::default, IndexTail::after),
        flushed: Vec::new(),
        holes: Vec::new(),
        snapshot: None,
        known: Offset::ZERO,
        next: end.first_segment,
    };
    let first = SegmentPosition::new(end.first_segment, 0);
    let mut from = (first, end.first_segment, LeaderEpoch::ZERO);
    if let Some(mut snapshot) = snapshot {
        // The journal, not the snapshot, determines whether there is an empty epoch.
        snapshot.epochs.drop_empty(snapshot.next);
        let is_missing = core.state.borrow().segments.is_missing(snapshot.segment);
        from = resume_point(&snapshot, &result.closed, end, is_missing);
        (result.known, result.next) = (snapshot.next, snapshot.next);
        result.prefix.resume_at(snapshot.next);
        result.epochs = snapshot.epochs;
        result.producers = snapshot.producers;
        if let Some(transactions) = &mut result.transactions {
            *transactions = snapshot.transactions;
            let open = transactions.open().map(|open| open.producer);
            result.producers.pin_only(open);
        }
        result.snapshot = Some((snapshot.sequence, snapshot.segment));
    }
    scan_closed(shared, core, end, from, &mut result).await?;
    for entry in &entries {
        result.epochs.record(entry.epoch, entry.offset);
    }
    scan_last(shared, core, end, from, &entries, &mut result).await?;
    if let Some(transactions) = &mut result.transactions {
        result.prefix.finish(transactions);
    }
    result.flushed = entries;
    Ok(result)
}

/// Returns the position at which to resume scanning after a snapshot, with the offset and epoch to
/// expect there.
fn resume_point(
    snapshot: &Snapshot,
    closed: &BTreeMap<Offset, u64>,
    end: &LogEnd,
    is_missing: bool,
) -> (SegmentPosition, Offset, LeaderEpoch) {
    if snapshot.segment == end.segment && is_missing {
        let at = SegmentPosition::new(end.segment, 0);
        return (at, end.segment, LeaderEpoch::ZERO);
    }
    if snapshot.segment != end.segment {
        // The segment may have been replaced since, so only the snapshot's offset is still valid.
        let containing = closed.range(..=snapshot.next).next_back();
        let segment = containing.map_or(end.first_segment, |(&segment, _)| segment);
        let at = SegmentPosition::new(segment, 0);
        return (at, segment, LeaderEpoch::ZERO);
    }
    let at = SegmentPosition::new(snapshot.segment, snapshot.position);
    (at, snapshot.next, snapshot.epochs.latest().0)
}

/// Reads the snapshot files, and returns the newest one among those that are valid for this log.
async fn newest_snapshot(
    shared: &Shared,
    core: &LogCore,
    end: &LogEnd,
) -> Result<Option<Snapshot>, ReadError> {
    let mut newest: Option<Snapshot> = None;
    if end.segment == Offset::ZERO && !end.has_producers {
        // There is no producer state, and the index has all epochs. Those of deleted segments would
        // be only in a snapshot, and clients need them if the records are tiered.
        return Ok(newest);
    }
    let cut = cut_snapshot_name(end.first_segment, end.truncations);
    for name in [
        snapshot_name(0),
        snapshot_name(1),
        START_SNAPSHOT_NAME,
        &cut,
    ] {
        let is_start = name == START_SNAPSHOT_NAME;
        if (is_start && (newest.is_some() || end.truncations == 0))
            || (name == cut && (newest.is_some() || end.first_segment == Offset::ZERO))
        {
            continue;
        }
        let path = shared.layout.log(&core.id).join(name);
        let bytes = fs::unless_missing(read_dispensable(&path, SNAPSHOT_SIZE_MAX).await)?;
        let is_valid = |snapshot: &Snapshot| {
            snapshot.truncations == end.truncations
                && snapshot.segment >= end.first_segment
                && (snapshot.segment, snapshot.position) <= (end.segment, end.position)
                && snapshot.next <= end.next
                && !may_miss_marker(snapshot, end)
                // A crash may have prevented the restart, and a truncation then reached its count.
                && (!is_start || snapshot.segment == end.first_segment)
        };
        let Some(found) = Snapshot::from_bytes(&bytes).filter(is_valid) else {
            continue;
        };
        if newest
            .as_ref()
            .is_none_or(|known| known.sequence < found.sequence)
        {
            newest = Some(found);
        }
    }
    Ok(newest)
}

/// Returns whether compaction may have removed the marker of a transaction that is open in the
/// snapshot. A scan from there would leave the transaction open.
fn may_miss_marker(snapshot: &Snapshot, end: &LogEnd) -> bool {
    // The active segment lacks a marker only if it was copied from a compacted log.
    (snapshot.segment < end.segment || end.tombstones_removed <= end.next)
        && snapshot.next < end.tombstones_removed
        && snapshot.transactions.open().next().is_some()
}

/// Scans the parts of the closed segments that the snapshot does not cover.
///
/// For a log without idempotent producers, only the leader epochs are collected.
async fn scan_closed(
    shared: &Shared,
    core: &LogCore,
    end: &LogEnd,
    (from, next, epoch): (SegmentPosition, Offset, LeaderEpoch),
    result: &mut LoadResult,
) -> Result<(), ReadError> {
    let (mut next, mut epoch) = (next, epoch);
    let closed = result.closed.clone();
    let end_offset = closed.keys().skip(1).copied();
    let end_offset: Vec<Offset> = end_offset.chain([end.segment]).collect();
    for ((segment, length), end_offset) in closed.into_iter().zip(end_offset) {
        if segment < from.segment {
            continue;
        }
        let start = if segment == from.segment {
            from.position
        } else {
            0
        };
        if start == 0 {
            next = segment;
        }
        let file = shared.open_segment(core, segment).await?;
        let entries = closed_index(shared, core, segment, Boundary::new(end_offset, length)).await;
        let entries = entries.as_slice();
        let scanner = Scanner::new(&file.file, start, length, next, epoch);
        let continuity = Continuity::below(end_offset, end.has_gaps);
        let mut scanner = scanner
            .with_continuity(continuity)
            .with_epoch_max(end.epoch)
            .with_known_epochs(&entries)
            .with_known_offsets(&entries)
            .with_scheduler(shared);
        let known = async |position| {
            first_after(entries, position).unwrap_or_else(|| Boundary::new(end_offset, length))
        };
        while let Some(found) = result.next_valid(&mut scanner, segment, &known).await? {
            result.record(&found, end.has_producers);
            epoch = found.epoch;
        }
        next = scanner.next_offset();
    }
    Ok(())
}

/// Scans the part of the last segment that the snapshot or the index does not cover.
async fn scan_last(
    shared: &Shared,
    core: &LogCore,
    end: &LogEnd,
    (from, next, epoch): (SegmentPosition, Offset, LeaderEpoch),
    entries: &[Entry],
    result: &mut LoadResult,
) -> Result<(), ReadError> {
    if end.position == 0 {
        return Ok(());
    }
    let by_snapshot = if from.segment == end.segment {
        (from.position, next, epoch)
    } else {
        (0, end.segment, LeaderEpoch::ZERO)
    };
    let by_index = entries
        .last()
        .map_or((0, end.segment, LeaderEpoch::ZERO), |entry| {
            (entry.position, entry.offset, entry.epoch)
        });
    let start = if end.has_producers {
        by_snapshot.min(by_index)
    } else {
        by_index
    };
    let interval = core.state.borrow().config.index_interval.0;
    let file = shared.open_segment(core, end.segment).await?;
    let continuity = Continuity::below(end.next, end.has_gaps);
    let scanner = Scanner::new(&file.file, start.0, end.position, start.1, start.2);
    let mut scanner = scanner
        .with_continuity(continuity)
        .with_epoch_max(end.epoch)
        .with_known_epochs(&entries)
        .with_known_offsets(&entries)
        .with_scheduler(shared);
    let known = async |position| {
        first_after(entries, position).unwrap_or_else(|| Boundary::new(end.next, end.position))
    };
    while let Some(found) = result.next_valid(&mut scanner, end.segment, &known).await? {
        if found.position >= by_snapshot.0 {
            result.record(&found, end.has_producers);
        }
        if found.position >= by_index.0 {
            result.index.record(&found.indexed(), interval);
        }
    }
    if !continuity.reaches(scanner.next_offset(), end.next) {
        return Err(ReadError::Corrupt {
            segment: end.segment,
            position: scanner.position(),
        });
    }
    Ok(())
}

/// Reads the index of a closed segment that ends at `end`. Returns no entries if it is incomplete.
async fn closed_index(
    shared: &Shared,
    core: &LogCore,
    segment: Offset,
    end: Boundary,
) -> Vec<Entry> {
    let bytes = read_index(shared, core, segment).await.ok();
    let entries = bytes.and_then(|bytes| IndexKey::of_file(segment, &bytes)?.read(&bytes));
    let is_whole = |entries: &Vec<Entry>| entries.last().is_some_and(|it| it.boundary() == end);
    entries.filter(is_whole).unwrap_or_default()
}

fn first_after(entries: &[Entry], position: u64) -> Option<Boundary> {
    let entry = entries.get(entries.partition_point(|entry| entry.position <= position))?;
    Some(entry.boundary())
}

impl LoadResult {
    /// Returns the next valid batch, or `None` at the end.
    ///
    /// `known` returns the first known batch boundary after a position, or the end of the segment.
    /// Damage of unknown extent is assumed to reach that far.
    async fn next_valid(
        &mut self,
        scanner: &mut Scanner<'_>,
        segment: Offset,
        known: &impl AsyncFn(u64) -> Boundary,
    ) -> Result<Option<Found>, ReadError> {
        loop {
            let position = match scanner.next().await {
                Ok(found) => return Ok(found),
                Err(ScanError::Io(error)) => return Err(error.into()),
                Err(ScanError::Damaged { position }) => position,
            };
            let hole = scanner.skip_hole(segment, known(position).await).await?;
            if let Some(transactions) = self.transactions.as_mut()
                && hole.next > self.known
            {
                transactions.skip(&hole);
            }
            self.next = self.next.max(hole.next);
            self.holes.push(hole);
        }
    }

    fn record(&mut self, found: &Found, has_producers: bool) {
        if found.next <= self.known {
            return;
        }
        if found.first > std::mem::replace(&mut self.next, found.next) {
            self.producers.record_gap(found.first);
        }
        if found.is_empty && found.producer.is_none() {
            self.producers.record_gap(found.next);
        }
        self.epochs.record(found.epoch, found.first);
        if let Some(transactions) = &mut self.transactions {
            let (offsets, newest) = (found.first..found.next, found.max_timestamp);
            self.prefix
                .record(transactions, found.event, offsets, newest);
        }
        if let Some((transactions, event)) = self.transactions.as_mut().zip(found.event) {
            let high_watermark = self.end.high_watermark();
            transactions.record(event, found.first, found.max_timestamp, high_watermark);
            transactions.forget_aborted_below(self.end.segment);
            let is_open = matches!(event, Event::Data(..));
            self.producers.set_pinned(event.producer(), is_open);
        }
        let Some(producer) = found.producer.filter(|_| has_producers) else {
            return;
        };
        let batch = ProducerBatch::of(&producer, found.first, found.next, found.max_timestamp);
        let mut seen = found.max_timestamp;
        if !append_times::is_on(append_times::Mutant::ProducerSeenAtTimestamp) {
            seen = seen.max(self.append_times.at(found.first));
        }
        self.producers.record(&producer, batch, seen);
    }
}

/// Merges the loaded state with the state that this run has added meanwhile.
fn install(shared: &Shared, core: &LogCore, end: &LogEnd, result: LoadResult) {
    let state = &mut *core.state.borrow_mut();
    for (segment, length) in result.closed {
        if segment >= state.offsets.first_segment() {
            state.segments.add_loaded(segment, length);
        }
    }
    let mut epochs = result.epochs;
    for hole in result.holes {
        let Hole {
            segment,
            first,
            next,
            ..
        } = hole;
        tracing::error!(log = %core.id, %segment, %first, %next, "records are damaged: reads of them return an error");
        state.active.is_damaged |= segment == state.active.at.segment;
        if next > result.known {
            state.holes.record(hole);
            // The last epoch may start inside the hole.
            epochs.drop_empty(end.epoch_start);
        }
    }
    for (epoch, start) in state.epochs.iter() {
        epochs.record(epoch, start);
    }
    state.epochs = epochs;
    if end.has_producers {
        // Idempotent appends were rejected until now, so there is nothing to merge.
        state.producers = result.producers;
    }
    if let Some(transactions) = result.transactions {
        state.set_transactions(transactions);
    }
    if let Some(index) = state.segments.index_mut(end.segment) {
        index.prepend(ByteCount::from(result.flushed.len()).0, result.index);
        index.truncations = end.truncations;
        // The operation that triggered the load usually reads the segment next.
        let incarnation = core.id.incarnation;
        shared
            .indexes
            .insert_if_small(incarnation, end.segment, result.flushed);
    }
    if let Some((sequence, segment)) = result.snapshot {
        state.snapshots.sequence = sequence;
        state.snapshots.segment = segment;
    }
    state.load_state = LoadState::Loaded;
}

#[cfg(test)]
mod tests {
    use types::{Incarnation, PartitionIndex, ShardId, TopicId, TopicPartition};

    use super::*;
    use crate::config::{LogConfig, StoreOptions};
    use crate::disk::Layout;
    use crate::log_id::LogId;

    /// Creates a log that has no files.
    fn log(incarnation: u64, has_producers: bool) -> Rc<LogCore> {
        let partition = TopicPartition {
            topic: TopicId([7; 16]),
            partition: PartitionIndex::new(0).unwrap(),
        };
        let incarnation = Incarnation(incarnation);
        let id = LogId {
            partition,
            incarnation,
        };
        let end = LogEnd {
            has_producers,
            truncations: 1,
            ..LogEnd::empty(incarnation)
        };
        let core = Rc::new(LogCore::new(id, LogConfig::default(), end));
        assert_eq!(core.state.borrow().load_state, LoadState::Unloaded);
        core
    }

    runtime::both_backends!(
        the_limit_on_loads_with_producers_does_not_delay_other_logs,
        |dir| async move {
            let layout = Layout::new(dir, 0);
            let shared = Rc::new(Shared::new(
                layout,
                ShardId(0),
                StoreOptions::default(),
                runtime::BlockingWork::new(),
            ));
            let others = shared
                .logs
                .producer_loads
                .acquire(shared.logs.producer_loads.capacity());
            let others = others.await;
            let (crowded, plain) = (log(1, true), log(2, false));
            let loading = {
                let (shared, crowded) = (Rc::clone(&shared), Rc::clone(&crowded));
                runtime::spawn(runtime::Queue::Latency, async move {
                    load(&shared, &crowded).await
                })
            };
            load(&shared, &plain).await.unwrap();
            assert_eq!(plain.state.borrow().load_state, LoadState::Loaded);
            assert_eq!(crowded.state.borrow().load_state, LoadState::Unloaded);
            drop(others);
            loading.await.unwrap();
            assert_eq!(crowded.state.borrow().load_state, LoadState::Loaded);
            let free = shared.logs.producer_loads.available();
            assert_eq!(free, shared.logs.producer_loads.capacity());
        }
    );
}
