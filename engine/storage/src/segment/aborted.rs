//! Finds the aborted transactions of a segment: in memory, in its `.aborted` file, or by a scan.

use std::io;
use std::ops::Range;
use std::rc::Rc;

use record::Batch;
use types::{ByteCount, Offset};

use super::flush::{flush_summaries, write_base_snapshot};
use super::open::{OpenSegment, is_on_disk, open_at, version};
use super::scan::ScanError;

use crate::disk::{aborted_name, any_segment_of, fs, read_dispensable, snapshot_name};
use crate::error::{Offline, ReadError};
use crate::mutants::{self, Mutant};
use crate::shared::Shared;
use crate::state::{LogCore, LogState};
use crate::transactions::{CompactedPrefix, Event, Summary, Transactions};

/// The largest file that is read. A segment of 4 GiB cannot have more aborted transactions.
const SUMMARY_SIZE_MAX: ByteCount = ByteCount::mib(1024);

/// Returns the summary of the segment that contains `offset`, or `None` if that is the active one.
///
/// The log must be loaded. If it is truncated or compacted meanwhile, the call starts over.
pub(crate) async fn summary_at(
    shared: &Shared,
    core: &LogCore,
    offset: Offset,
) -> Result<Option<Rc<Summary>>, ReadError> {
    loop {
        core.check_online()?;
        let before = segments_version(core);
        let Some(segment) = segment_at(&core.state.borrow(), offset) else {
            return Ok(None);
        };
        let summary = match known_summary(shared, core, segment).await {
            Ok(None) => Box::pin(rebuild(shared, core, segment)).await,
            known => known,
        };
        if segments_version(core) == before {
            return summary;
        }
    }
}

/// Returns a value that changes whenever a segment is replaced, truncated or deleted.
pub(crate) fn segments_version(core: &LogCore) -> ((u64, u32), Offset) {
    (version(core), core.state.borrow().offsets.first_segment())
}

/// Returns the base and end offsets of the segment that contains `offset`, unless it is active.
fn segment_at(state: &LogState, offset: Offset) -> Option<(Offset, Offset)> {
    let offset = offset.max(state.offsets.first_segment());
    let base = state
        .segments
        .containing(offset)
        .unwrap_or_else(|| state.offsets.first_segment());
    Some((base, state.segments.after(offset)?))
}

/// Returns a segment's summary if that takes no scan.
async fn known_summary(
    shared: &Shared,
    core: &LogCore,
    (segment, next): (Offset, Offset),
) -> Result<Option<Rc<Summary>>, ReadError> {
    let before = version(core);
    {
        let state = core.state.borrow();
        if state.transactions.first().is_none_or(|first| next <= first) {
            return Ok(Some(Rc::new(Summary::empty(segment, next))));
        }
        let known = state.summaries.get(segment, next);
        let has_file = state.segments.is_settled(segment);
        if known.is_some() || !has_file {
            return Ok(known);
        }
    }
    let path = shared.layout.log(&core.id).join(aborted_name(segment));
    let found = match read_dispensable(&path, SUMMARY_SIZE_MAX).await {
        Ok(bytes) => Summary::from_bytes(&bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            mutants::is_on(Mutant::MissingSummaryIsEmpty).then(|| Summary::empty(segment, next))
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
        Err(error) => return Err(error.into()),
    };
    let found = found.filter(|it| (it.segment, it.next) == (segment, next));
    let found = found.map(Rc::new);
    if let Some(found) = found.as_ref().filter(|_| version(core) == before) {
        let summaries = &mut core.state.borrow_mut().summaries;
        shared.logs.aborted.cache(summaries, Rc::clone(found));
    }
    Ok(found)
}

/// Rebuilds a segment's summary, and those of the segments before it that it depends on. The result
/// is meaningless if the log's [`segments_version`] has changed meanwhile.
async fn rebuild(
    shared: &Shared,
    core: &LogCore,
    wanted: (Offset, Offset),
) -> Result<Option<Rc<Summary>>, ReadError> {
    let before = segments_version(core);
    // Concurrent readers wait for one scan instead of repeating it.
    let _loading = core.locks.loading().await;
    let (mut unknown, mut segment, mut last) = (Vec::new(), Some(wanted), None);
    while let Some((base, next)) = segment {
        last = known_summary(shared, core, (base, next)).await?;
        if last.is_some() {
            break;
        }
        unknown.push((base, next));
        let state = core.state.borrow();
        let previous =
            Offset::new(base.get() - 1).filter(|&it| it >= state.offsets.first_segment());
        segment = previous.and_then(|previous| segment_at(&state, previous));
    }
    for (base, next) in unknown.into_iter().rev() {
        tracing::info!(log = %core.id, segment = %base, "rebuilding a list of aborted transactions");
        let from = last.map_or(base, |previous| previous.open_from);
        let (mut scanned, _) = scan_transactions(shared, core, (from, Some(next)), base).await?;
        if segments_version(core) != before {
            return Ok(None);
        }
        let summary = Rc::new(Summary {
            doubts: scanned.doubts().to_vec(),
            ..scanned.close_segment(base, next)
        });
        let added = Rc::clone(&summary);
        core.state.borrow_mut().summaries.add_unwritten(added);
        flush_summaries(shared, core).await?;
        last = Some(summary);
    }
    Ok(last)
}

/// Durably removes the files that will be wrong once a repair has changed what is known about the
/// transactions in `range`: the snapshots, and the summaries of later segments, which may have the
/// markers. No such file is written until the log has been scanned again.
///
/// The caller must hold the segments lock exclusively.
pub(crate) async fn forget_transactions(
    shared: &Shared,
    core: &LogCore,
    range: Range<Offset>,
) -> Result<(), Offline> {
    {
        let state = &mut *core.state.borrow_mut();
        state.summaries.add_unscanned(range.clone());
        state.snapshots.expire();
    }
    // Wait for the writes that have begun.
    drop(core.locks.io().await);
    core.locks.finish_index_writes().await;
    let base = write_base_snapshot(shared, core).await?;
    let directory = shared.layout.log(&core.id);
    let is_outdated = |name: &str| match any_segment_of(name) {
        Some(segment) => segment >= range.end && name == aborted_name(segment),
        None if base.is_some_and(|base| name == snapshot_name(base)) => false,
        None => name == snapshot_name(0) || name == snapshot_name(1),
    };
    let remove = async || {
        fs::remove_matching(&directory, is_outdated).await?;
        fs::sync_if_there(&directory).await
    };
    shared.retry_while_full(core, "repair", remove).await
}

/// Derives the transaction state from the batches between two offsets, keeping the aborted
/// transactions whose markers are at or after `aborted_from`.
///
/// Without an upper offset, the result covers the log up to its end at the time of the return.
/// Transactions whose marker was compacted away stay open until [`CompactedPrefix::finish`].
pub(crate) async fn scan_transactions(
    shared: &Shared,
    core: &LogCore,
    (mut next, until): (Offset, Option<Offset>),
    aborted_from: Offset,
) -> Result<(Transactions, CompactedPrefix), ReadError> {
    let start = core.state.borrow().offsets.durable_start();
    let mut scan = Scan {
        prefix: CompactedPrefix::new(core.state.borrow().staged_end.tombstones_removed, start),
        transactions: Transactions::default(),
        until,
        aborted_from,
        high_watermark: core.state.borrow().offsets.high_watermark(),
    };
    while scan.wants(next) {
        core.check_online()?;
        {
            let state = core.state.borrow();
            next = next.max(state.offsets.first_segment());
            if !is_on_disk(&state, next) {
                for batch in state.tail.from(next) {
                    let event = Batch::parse(&batch.bytes).ok();
                    let event = event.and_then(|batch| Event::of(&batch));
                    scan.record(event, batch.first..batch.next, batch.max_timestamp);
                }
                break;
            }
        }
        let open = open_at(shared, core, next).await?;
        scan.segment(&open, next).await?;
        next = next.max(open.index.end.offset);
    }
    Ok((scan.transactions, scan.prefix))
}

struct Scan {
    prefix: CompactedPrefix,
    transactions: Transactions,
    until: Option<Offset>,
    aborted_from: Offset,
    high_watermark: Offset,
}

impl Scan {
    fn wants(&self, offset: Offset) -> bool {
        self.until.is_none_or(|until| offset < until)
    }

    fn record(&mut self, event: Option<Event>, offsets: Range<Offset>, seen: types::TimestampMs) {
        let offset = offsets.start;
        if !self.wants(offset) {
            return;
        }
        let transactions = &mut self.transactions;
        self.prefix.record(transactions, event, offsets, seen);
        if let Some(event) = event {
            transactions.record(event, offset, seen, self.high_watermark);
            transactions.forget_aborted_below(self.aborted_from);
        }
    }

    /// Records the batches of a segment on disk from `from` on.
    async fn segment(&mut self, open: &OpenSegment<'_>, from: Offset) -> Result<(), ReadError> {
        let (segment, end) = (open.index.segment, open.index.end);
        let entry = open.index.floor(from).await?;
        let mut scanner = open
            .walk(entry.boundary(), entry.epoch)
            .with_scheduler(open.index.shared);
        while self.wants(scanner.next_offset()) {
            let position = match scanner.next().await {
                Ok(Some(found)) if found.first < from => continue,
                Ok(Some(found)) => {
                    self.record(found.event, found.first..found.next, found.max_timestamp);
                    continue;
                }
                Ok(None)
                    if open
                        .index
                        .continuity
                        .reaches(scanner.next_offset(), end.offset) =>
                {
                    break;
                }
                // The file was truncated at a batch boundary.
                Ok(None) => scanner.position(),
                Err(ScanError::Damaged { position }) => position,
                Err(ScanError::Io(error)) => return Err(error.into()),
            };
            let known = open.index.first_after(position).await?;
            let hole = scanner.skip_hole(segment, known).await?;
            if hole.next > from {
                self.transactions.skip(&hole);
            }
        }
        Ok(())
    }
}
