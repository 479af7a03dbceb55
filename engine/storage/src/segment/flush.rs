//! Writes the data that follows a segment's batches: its index, its final length, and the log's
//! snapshots.
//!
//! Durability depends on none of this. Indexes and snapshots are skipped on a full disk, and
//! rebuilt if a crash tears them.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::{File, OpenMode};
use types::size::block_floor;
use types::{ByteCount, Monotonic, Offset};

use crate::disk::{
    CUT_SNAPSHOT_PREFIX, aborted_name, cut_snapshot_name, fs, index_name, read_block, snapshot_name,
};
use crate::error::{Offline, ReadError};
use crate::index::{ENTRY_SIZE, Entry, IndexKey};
use crate::shared::{Shared, health};
use crate::state::{LoadState, LogCore, LogState, SegmentPosition, Snapshot, WaitingSnapshot};
use crate::transactions::Transactions;

/// The index and the snapshot are written once they lag this many bytes behind the log, which
/// bounds the scan when the log is loaded.
const DISTANCE_MAX: u64 = 8 * 1024 * 1024;

/// Once the last write is this old, a smaller lag is enough.
const AGE_MIN: Duration = Duration::from_secs(1);

/// The minimum number of index entries that is worth a write.
const PENDING_ENTRIES_MIN: usize = 32;

/// A full block of index entries is always written.
const PENDING_ENTRIES_MAX: usize = 128;

/// The minimum number of appended bytes that is worth a snapshot, for a log with idempotent
/// producers.
const SNAPSHOT_DISTANCE_MIN: u64 = 128 * 1024;

/// A log must grow by this many times the size of its snapshot before the next one, so that
/// snapshots stay a small share of the writes however many producers they hold.
const SNAPSHOT_DISTANCE_FACTOR: u64 = 16;

/// The size of a producer with five batches in a snapshot.
const SNAPSHOT_PRODUCER_SIZE: u64 = 192;

/// Closes the segment being written, so that writing can continue with `next_segment`.
///
/// The caller must hold the log's `io` permit.
pub(super) async fn close_segment(
    shared: &Rc<Shared>,
    core: &Rc<LogCore>,
    next_segment: Offset,
) -> Result<(), Offline> {
    let (segment, length, is_known) = {
        let mut state = core.state.borrow_mut();
        let at = state.written_at;
        assert!(at.segment < next_segment);
        // All batches of this segment have been written.
        let next = state.tail.from(state.offsets.written()).next();
        assert!(next.is_none_or(|batch| batch.segment >= next_segment));
        let is_known = is_known(&state, at.segment);
        if let Some(index) = state.segments.index_mut(at.segment) {
            index.close(next_segment, at.position);
        }
        (at.segment, at.position, is_known)
    };
    let open = Box::pin(shared.open_segment(core, segment));
    let opened = shared.writes.in_background(open).await;
    let file = opened.map_err(|error| shared.fail_log(core, "opening a segment", &error))?;
    let directory = shared.layout.log(&core.id);
    let set_length = async || {
        let resize = Box::pin(fs::set_segment_len(&directory, &file.file, length));
        shared.writes.in_background(resize).await
    };
    let unreadable = shared
        .retry_while_full(core, "closing a segment", set_length)
        .await?;
    if let Some(position) = unreadable {
        health::record_read_error(shared, core, &ReadError::Corrupt { segment, position });
    }
    file.allocated.set(length);
    let synced = shared.writes.in_background(file.file.sync_data()).await;
    synced.map_err(|error| shared.fail("closing a segment", &error))?;
    if is_known {
        flush_index(shared, core, segment).await?;
    }
    let mut state = core.state.borrow_mut();
    let left = state.segments.close(segment, length);
    if left.is_some_and(|index| !index.pending.is_empty()) {
        // The file and the cached index lack the last entries. The index is rebuilt on demand.
        shared.indexes.remove(core.id.incarnation, segment);
    }
    state.offsets.advance_written(next_segment);
    state.written_at = SegmentPosition::new(next_segment, 0);
    state.partial = None;
    Ok(())
}

/// Writes index entries and a snapshot if they are due.
///
/// The caller must hold the log's `io` permit.
pub(super) async fn flush_due(shared: &Rc<Shared>, core: &Rc<LogCore>) -> Result<(), Offline> {
    let due = {
        let state = &mut *core.state.borrow_mut();
        let segment = state.written_at.segment;
        if state.staged_end.has_gaps
            && let Some(index) = state.segments.index_mut(segment)
        {
            index.cover_gaps();
        }
        (is_flush_due(state) && is_known(state, segment)).then_some(segment)
    };
    if let Some(segment) = due {
        flush_index(shared, core, segment).await?;
    }
    if core.state.borrow().summaries.unwritten().next().is_some() {
        Box::pin(flush_summaries(shared, core)).await?;
    }
    write_waiting_snapshot(shared, core).await?;
    take_snapshot(shared, core);
    // If the log is already durable, write the new snapshot now, since there may be no further
    // write-out.
    write_waiting_snapshot(shared, core).await
}

/// Returns whether index entries are due, but cannot be written until the log is loaded.
pub(crate) fn needs_load_to_flush(core: &LogCore) -> bool {
    let state = core.state.borrow();
    is_flush_due(&state) && !is_known(&state, state.written_at.segment)
}

/// Returns whether the segment being written has accumulated enough index entries, or has a gap
/// that nothing on disk would protect after a crash.
fn is_flush_due(state: &LogState) -> bool {
    let SegmentPosition { segment, position } = state.written_at;
    let Some(index) = state.segments.index(segment) else {
        return false;
    };
    let oldest = index
        .pending
        .first()
        .map_or(position, |entry| entry.position);
    let lag = position.saturating_sub(oldest);
    index.pending.len() >= PENDING_ENTRIES_MAX
        || (state.staged_end.has_gaps && index.unsaved_gap.is_some())
        || lag >= DISTANCE_MAX
        || (index.pending.len() >= PENDING_ENTRIES_MIN && is_long_ago(index.flushed_at))
}

fn is_long_ago(last: Monotonic) -> bool {
    runtime::now().since(last) >= AGE_MIN
}

/// Returns whether the content of the segment's index file is known.
fn is_known(state: &LogState, segment: Offset) -> bool {
    state.load_state == LoadState::Loaded || segment > state.opened.segment
}

/// Like [`flush_index`] for the last segment of a loaded log, when the store closes.
pub(super) async fn flush_last_index(shared: &Shared, core: &LogCore) -> Result<(), Offline> {
    let segment = {
        let state = &mut *core.state.borrow_mut();
        let segment = state.written_at.segment;
        if let Some(index) = state.segments.index_mut(segment) {
            index.end_epoch_before(state.epochs.latest().0);
        }
        segment
    };
    flush_index(shared, core, segment).await
}

/// Writes the index entries of the batches that are already in the segment.
///
/// The caller must hold the log's `io` permit. Errors that only affect the index, such as a full
/// disk, are ignored.
async fn flush_index(shared: &Shared, core: &LogCore, segment: Offset) -> Result<(), Offline> {
    let (key, truncations, flushed, entries) = {
        let state = core.state.borrow();
        let Some(index) = state.segments.index(segment) else {
            return Ok(());
        };
        let written = if segment == state.written_at.segment {
            state.written_at.position
        } else {
            u64::MAX
        };
        let is_in_file = |entry: &&Entry| index.is_closed() || entry.position < written;
        let entries: Vec<Entry> = index
            .pending
            .iter()
            .take_while(is_in_file)
            .copied()
            .collect();
        // A truncation that did not touch the segment has not touched its index either.
        let truncations = if index.flushed == 0 {
            state.truncations
        } else {
            index.truncations
        };
        let key = IndexKey {
            segment,
            truncations,
        };
        (key, state.truncations, index.flushed, entries)
    };
    if entries.is_empty() {
        return Ok(());
    }
    let path = shared.layout.log(&core.id).join(index_name(segment));
    shared.add_small_write();
    let write = async || write_index(&path, key, flushed, &entries).await;
    let written = shared.write_optional(write).await;
    if !written.map_err(|error| shared.fail("index write", &error))? {
        return Ok(());
    }
    let mut state = core.state.borrow_mut();
    let is_current = state.truncations == truncations;
    if let Some(index) = state.segments.index_mut(segment).filter(|_| is_current) {
        let saved = entries.last().map(|entry| entry.position);
        index.unsaved_gap.take_if(|gap| Some(*gap) <= saved);
        index.pending.drain(..entries.len());
        index.pending.shrink_to(2 * index.pending.len());
        index.flushed = flushed + ByteCount::from(entries.len()).0;
        index.truncations = key.truncations;
        index.flushed_at = runtime::now();
        shared
            .indexes
            .extend(core.id.incarnation, segment, flushed, &entries);
    }
    Ok(())
}

/// Appends entries after the first `flushed` ones of an index file. If `flushed` is zero, starts a
/// new file.
pub(crate) async fn write_index(
    path: &Path,
    key: IndexKey,
    flushed: u64,
    entries: &[Entry],
) -> io::Result<()> {
    let file = File::open(path, OpenMode::Create).await?;
    let entry_size = ByteCount::from(ENTRY_SIZE).0;
    let start = if flushed == 0 {
        0
    } else {
        (flushed + 1) * entry_size
    };
    let floor = block_floor(start);
    let mut bytes = Vec::with_capacity((entries.len() + 1) * ENTRY_SIZE);
    if flushed == 0 {
        file.set_len(0).await?;
        bytes.extend_from_slice(&key.header());
    } else {
        let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        let size = ByteCount(start - floor).as_usize();
        match Box::pin(read_block(directory, &file, floor)).await? {
            // If it is short, the file was deleted or truncated. Callers ignore `NotFound`.
            Some(block) => {
                bytes.extend_from_slice(block.get(..size).ok_or(io::ErrorKind::NotFound)?);
            }
            // Zeros are invalid entries, so the index will be rebuilt.
            None => bytes.resize(size, 0),
        }
    }
    for entry in entries {
        bytes.extend_from_slice(&key.entry(entry));
    }
    file.write_at(fs::padded(&bytes), floor).await?;
    file.close().await
}

/// Writes the `.aborted` files of the closed segments whose summaries are only in memory.
///
/// Errors that only affect these files are ignored. Nothing is written while a summary may depend
/// on damaged batches, because it would be wrong after their repair.
pub(crate) async fn flush_summaries(shared: &Shared, core: &LogCore) -> Result<(), Offline> {
    let _indexing = core.locks.indexing().await;
    loop {
        core.check_online()?;
        shared.logs.recount_aborted(core);
        let (summary, has_doubts, content) = {
            let state = core.state.borrow();
            let is_ready = |segment: Offset| state.segments.is_settled(segment);
            let ready = state.summaries.unwritten().find(|it| is_ready(it.segment));
            let Some(summary) = ready.cloned() else {
                return Ok(());
            };
            let content = (state.segments.revision(), state.truncations);
            (summary, state.has_doubts(), content)
        };
        if !has_doubts && summary.doubts.is_empty() {
            let name = aborted_name(summary.segment);
            let path = shared.layout.log(&core.id).join(name);
            let write = async || fs::write_unsynced(&path, &summary.to_bytes()).await;
            if let Err(error) = shared.write_optional(write).await {
                core.check_online()?;
                return Err(shared.fail("write of aborted transactions", &error));
            }
        }
        let state = &mut *core.state.borrow_mut();
        if (state.segments.revision(), state.truncations) != content {
            // The truncation or compaction is waiting for the permit, to remove stale files.
            return Ok(());
        }
        if state
            .summaries
            .unwritten()
            .any(|it| Rc::ptr_eq(it, &summary))
        {
            shared.logs.aborted.cache(&mut state.summaries, summary);
        }
    }
}

/// Takes a snapshot at the log's end, if one is due and the previous one has been written.
///
/// The snapshot is postponed while other pending snapshots hold too many producers. Those logs have
/// more to write out, which writes their snapshots too.
fn take_snapshot(shared: &Shared, core: &LogCore) {
    let state = &mut *core.state.borrow_mut();
    let active = state.active.at;
    let snapshots = &state.snapshots;
    // An entry of the transaction state is about a quarter of the size of a producer.
    let count = ByteCount::from(state.producers.count() + state.transactions.entry_count() / 4).0;
    let producers = ByteCount::from(state.producers.count()).0;
    let is_worth_it =
        snapshots.distance >= SNAPSHOT_DISTANCE_FACTOR * SNAPSHOT_PRODUCER_SIZE * count;
    let is_lagging = snapshots.distance >= DISTANCE_MAX
        || (snapshots.distance >= SNAPSHOT_DISTANCE_MIN && is_long_ago(snapshots.taken_at));
    let is_due = snapshots.segment != active.segment
        || snapshots.is_expired
        || (state.has_producers && is_lagging && is_worth_it);
    if !is_fully_loaded(state) || !is_due || snapshots.waiting.is_some() {
        return;
    }

    if let Some(permit) = shared.logs.snapshot_budget.try_acquire(producers) {
        let snapshot = snapshot_of(state);
        state.snapshots.waiting = Some(WaitingSnapshot { snapshot, permit });
    }
}

/// Returns whether the log is loaded, and has no holes or unscanned batches. A snapshot would hide
/// those from the next start.
fn is_fully_loaded(state: &LogState) -> bool {
    let is_scanned = state.summaries.unscanned.is_none();
    state.load_state == LoadState::Loaded && state.open_holes().next().is_none() && is_scanned
}

fn snapshot_of(state: &mut LogState) -> Snapshot {
    let active = state.active.at;
    state.snapshots.sequence += 1;
    state.snapshots.segment = active.segment;
    state.snapshots.distance = 0;
    state.snapshots.is_expired = false;
    state.snapshots.taken_at = runtime::now();
    Snapshot {
        sequence: state.snapshots.sequence,
        truncations: state.truncations,
        segment: active.segment,
        position: active.position,
        next: state.offsets.end(),
        epochs: state.epochs.clone(),
        producers: state.producers.clone(),
        transactions: state.transactions.clone(),
    }
}

/// Writes the pending snapshot once all records that it covers are durable.
async fn write_waiting_snapshot(shared: &Shared, core: &LogCore) -> Result<(), Offline> {
    let waiting = {
        let mut state = core.state.borrow_mut();
        let durable = state.offsets.durable();
        let is_due = |waiting: &mut WaitingSnapshot| waiting.snapshot.next <= durable;
        state.snapshots.waiting.take_if(is_due)
    };
    let Some(WaitingSnapshot { snapshot, permit }) = waiting else {
        return Ok(());
    };
    write_snapshot(shared, core, &snapshot).await?;
    drop(permit);
    Ok(())
}

/// Writes a final snapshot of a log that no longer accepts appends.
///
/// The caller must hold the log's `io` permit. Errors that only affect the snapshot, such as a full
/// disk, are ignored.
pub(super) async fn close_snapshot(shared: &Shared, core: &LogCore) -> Result<(), Offline> {
    let snapshot = {
        let state = &mut *core.state.borrow_mut();
        let is_new = state.snapshots.distance > 0;
        let has_files = state.written_at.position > 0 || !state.segments.closed().is_empty();
        // Otherwise the index has all of the state, and a load looks for no snapshot.
        let is_needed = state.has_producers || state.active.at.segment > Offset::ZERO;
        if !is_fully_loaded(state) || !is_new || !has_files || !is_needed {
            return Ok(());
        }
        assert_eq!(state.offsets.durable(), state.offsets.end());
        state.snapshots.waiting = None;
        snapshot_of(state)
    };
    write_snapshot(shared, core, &snapshot).await
}

/// Durably writes a snapshot at the start of the first segment, and returns its sequence number.
/// It keeps the producers of deleted segments, and makes the next load scan all other batches.
///
/// The caller must hold the segments lock exclusively, and no other snapshot may be due.
pub(super) async fn write_base_snapshot(
    shared: &Shared,
    core: &LogCore,
) -> Result<Option<u64>, Offline> {
    let snapshot = {
        let state = &mut *core.state.borrow_mut();
        let first = state.offsets.first_segment();
        if first == Offset::ZERO {
            return Ok(None);
        }
        state.snapshots.sequence += 1;
        base_snapshot(state, first, state.truncations)
    };
    let is_written =
        write_synced(shared, core, snapshot_name(snapshot.sequence), &snapshot).await?;
    Ok(is_written.then_some(snapshot.sequence))
}

/// Saves the producers of deleted batches before a log gets this first segment and truncation count.
/// That may invalidate its snapshots, and a damaged log takes no new one.
pub(crate) async fn write_cut_snapshot(
    shared: &Shared,
    core: &LogCore,
    first: Offset,
    truncations: u32,
) -> Result<(), Offline> {
    let (snapshot, current) = {
        let state = core.state.borrow();
        if is_fully_loaded(&state) || !state.has_producers || first == Offset::ZERO {
            return Ok(());
        }
        let current = cut_snapshot_name(state.offsets.first_segment(), state.truncations);
        (base_snapshot(&state, first, truncations), current)
    };
    let is_obsolete = |name: &str| name.starts_with(CUT_SNAPSHOT_PREFIX) && name < current.as_str();
    let _never_read = fs::remove_matching(&shared.layout.log(&core.id), is_obsolete).await;
    write_synced(
        shared,
        core,
        &cut_snapshot_name(first, truncations),
        &snapshot,
    )
    .await
    .map(drop)
}

/// Returns the state before the segment `first`, for a log that starts there.
fn base_snapshot(state: &LogState, first: Offset, truncations: u32) -> Snapshot {
    let mut transactions = Transactions::default();
    transactions.inherit(&state.transactions, first, first);
    let mut snapshot = Snapshot {
        sequence: state.snapshots.sequence,
        truncations,
        segment: first,
        position: 0,
        next: first,
        epochs: state.epochs.clone(),
        producers: state.producers.clone(),
        transactions,
    };
    snapshot.epochs.truncate(first);
    snapshot.producers.truncate(first);
    snapshot
}

/// Returns whether the snapshot was written, which a full disk may prevent.
async fn write_synced(
    shared: &Shared,
    core: &LogCore,
    name: &str,
    snapshot: &Snapshot,
) -> Result<bool, Offline> {
    let directory = shared.layout.log(&core.id);
    let path = directory.join(name);
    let write = async || {
        let file = File::open(&path, OpenMode::Create).await?;
        file.write_at(fs::padded(&snapshot.to_bytes()), 0).await?;
        file.sync_data().await?;
        file.close().await?;
        fs::sync_if_there(&directory).await
    };
    let written = shared.write_snapshot(write).await;
    written.map_err(|error| shared.fail("snapshot write", &error))
}

async fn write_snapshot(
    shared: &Shared,
    core: &LogCore,
    snapshot: &Snapshot,
) -> Result<(), Offline> {
    let name = snapshot_name(snapshot.sequence);
    let path = shared.layout.log(&core.id).join(name);
    shared.add_small_write();
    let write = async || fs::write_unsynced(&path, &snapshot.to_bytes()).await;
    let written = shared.write_snapshot(write).await;
    written.map_err(|error| shared.fail("snapshot write", &error))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use record::Producer;
    use types::{
        Incarnation, PartitionIndex, ProducerEpoch, ProducerId, Sequence, ShardId, TimestampMs,
        TopicId, TopicPartition,
    };

    use super::*;
    use crate::config::{LogConfig, StoreOptions};
    use crate::disk::Layout;
    use crate::format::LogEnd;
    use crate::log_id::LogId;
    use crate::producers::ProducerBatch;

    fn shared(dir: &Path, producers_max: usize) -> Rc<Shared> {
        let options = StoreOptions {
            producers_max,
            ..StoreOptions::default()
        };
        let layout = Layout::new(dir.to_path_buf(), 0);
        Rc::new(Shared::new(
            layout,
            ShardId(0),
            options,
            runtime::BlockingWork::new(),
        ))
    }

    /// Creates a log with a directory and three producers. Its records are not durable yet, and a
    /// snapshot is due.
    async fn log(shared: &Shared, incarnation: u64) -> Rc<LogCore> {
        let partition = TopicPartition {
            topic: TopicId([7; 16]),
            partition: PartitionIndex::new(0).unwrap(),
        };
        let id = LogId {
            partition,
            incarnation: Incarnation(incarnation),
        };
        let directory = shared.layout.log(&id);
        runtime::create_dir_all(&directory).await.unwrap();
        let core = LogCore::new(id, LogConfig::default(), LogEnd::empty(id.incarnation));
        add_producers(&mut core.state.borrow_mut(), 0..3);
        Rc::new(core)
    }

    fn add_producers(state: &mut LogState, ids: std::ops::Range<i64>) {
        for number in ids {
            let producer = Producer {
                id: ProducerId(number),
                epoch: ProducerEpoch(0),
                base_sequence: Sequence::ZERO,
            };
            let batch = ProducerBatch {
                first_sequence: Sequence::ZERO,
                last_sequence: Sequence::ZERO,
                first: state.offsets.end(),
                next: state.offsets.end().advance(1),
                timestamp: TimestampMs(0),
            };
            state.producers.record(&producer, batch, TimestampMs(0));
            state.offsets.append(batch.first..batch.next);
        }
        state.has_producers = true;
        state.snapshots.distance = DISTANCE_MAX;
    }

    fn sync(core: &LogCore) {
        let offsets = &mut core.state.borrow_mut().offsets;
        offsets.stage(offsets.staged()..offsets.end());
        offsets.advance_durable(offsets.end());
    }

    async fn has_snapshot(shared: &Shared, core: &LogCore) -> bool {
        let path = shared.layout.log(&core.id).join(snapshot_name(1));
        runtime::exists(&path).await.unwrap()
    }

    runtime::both_backends!(
        pending_snapshots_stay_within_the_producer_limit,
        |dir| async move {
            let shared = shared(&dir, 7);
            let mut logs = Vec::new();
            for number in 1..=3 {
                logs.push(log(&shared, number).await);
            }
            let [first, second, third] = &logs[..] else {
                unreachable!("three logs were created");
            };
            for core in &logs {
                flush_due(&shared, core).await.unwrap();
            }
            let waits = |core: &LogCore| core.state.borrow().snapshots.waiting.is_some();
            assert_eq!(
                [first, second, third].map(|core| waits(core)),
                [true, true, false]
            );
            // A snapshot releases its budget when it is written, and when it is abandoned.
            sync(first);
            flush_due(&shared, first).await.unwrap();
            assert!(has_snapshot(&shared, first).await);
            flush_due(&shared, third).await.unwrap();
            assert!(waits(third));
            assert_eq!(shared.logs.snapshot_budget.available(), 1);
            second.take_offline(Offline::Removed);
            assert_eq!(shared.logs.snapshot_budget.available(), 4);
        }
    );

    runtime::both_backends!(
        a_snapshot_of_a_durable_log_is_written_immediately,
        |dir| async move {
            let shared = shared(&dir, 7);
            let core = log(&shared, 1).await;
            sync(&core);
            flush_due(&shared, &core).await.unwrap();
            assert!(has_snapshot(&shared, &core).await);
            assert_eq!(shared.logs.snapshot_budget.available(), 7);
        }
    );

    runtime::both_backends!(
        a_large_snapshot_is_taken_after_many_times_its_size,
        |dir| async move {
            let shared = shared(&dir, 10_000);
            let core = log(&shared, 1).await;
            add_producers(&mut core.state.borrow_mut(), 3..5_000);
            sync(&core);
            flush_due(&shared, &core).await.unwrap();
            assert!(!has_snapshot(&shared, &core).await);
            core.state.borrow_mut().snapshots.distance = 2 * DISTANCE_MAX;
            flush_due(&shared, &core).await.unwrap();
            assert!(has_snapshot(&shared, &core).await);
        }
    );
}
