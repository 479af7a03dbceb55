//! Detects and tracks the faults of a log.
//!
//! A log whose files this process may not use goes offline before anything is appended to it,
//! because the journal would otherwise accept records that can never reach the segments. Other
//! faults affect only the data concerned, and are tracked for as long as they last.

use std::collections::BTreeSet;
use std::io;
use std::ops::{Range, RangeBounds};

use types::Offset;

use super::parts::Shared;
use crate::disk::segment_name;
use crate::error::{Offline, ReadError};
use crate::faults::{Damage, Fault, FaultKind, FaultLifetime, LogFault, Missing};
use crate::state::LogCore;

/// The number of damaged places that are remembered in one segment. Further ones are found again
/// by a later read or by the scrubber.
const FINDINGS_MAX: usize = 256;

/// Checks, once per run, that this process may use the log's files. Takes the log offline if not.
pub(crate) async fn check_access(shared: &Shared, core: &LogCore) -> Result<(), Offline> {
    core.check_online()?;
    if core.state.borrow().is_accessible {
        return Ok(());
    }
    let directory = shared.layout.log(&core.id);
    // Other errors surface when the files are read.
    if let Ok(Some(denied)) = runtime::find_denied(&directory).await {
        let cause = &denied.source;
        let text = format!("{denied}: {cause}");
        let lifetime = FaultLifetime::Permanent;
        set(shared, core, FaultKind::Denied, text, lifetime);
        core.take_offline(Offline::Failed);
        return core.check_online();
    }
    core.state.borrow_mut().is_accessible = true;
    Ok(())
}

/// Records a read error as the log's fault, unless it is an ordinary error such as an offset out of
/// range.
pub(crate) fn record_read_error(shared: &Shared, core: &LogCore, error: &ReadError) {
    if core.check_online().is_err() {
        return;
    }
    let directory = shared.layout.log(&core.id);
    match error {
        ReadError::OutOfRange { .. } | ReadError::Offline(_) => {}
        ReadError::Corrupt { segment, .. } if core.state.borrow().segments.is_missing(*segment) => {
        }
        ReadError::Corrupt { segment, position } => {
            record_damage(shared, core, *segment, *position);
        }
        ReadError::Io(error) => {
            shared.count(|counters| counters.failed_reads += 1);
            let text = match error.get_ref() {
                // The error already includes the path.
                Some(_) => format!("cannot read {error}"),
                None => format!("cannot read {}: {error}", directory.display()),
            };
            let lifetime = FaultLifetime::UntilRead;
            set(shared, core, FaultKind::Unreadable, text, lifetime);
        }
    }
}

fn record_damage(shared: &Shared, core: &LogCore, segment: Offset, position: u64) {
    clear_read_fault(core);
    let known = damaged_positions(core, segment);
    if known.contains(&position) || known.len() >= FINDINGS_MAX {
        return;
    }
    if known.is_empty() {
        shared.count(|counters| counters.damaged_segments += 1);
    }
    // Without direct I/O, the read that found the damage has put it into the page cache.
    if let Some(open) = shared.files.peek(core.id.incarnation, segment) {
        open.file.withdraw_trust();
    }
    let file = shared.layout.log(&core.id).join(segment_name(segment));
    let report = LogFault {
        kind: FaultKind::Damaged,
        text: format!("{} is damaged at byte {position}", file.display()).into(),
    };
    core.damage.borrow_mut().push(Damage {
        segment,
        position,
        report,
    });
    shared.notify_fault();
}

/// Lists the positions at which a segment was found to be damaged, in order.
pub(crate) fn damaged_positions(core: &LogCore, segment: Offset) -> Vec<u64> {
    let all = core.damage.borrow();
    let own = all.iter().filter(|it| it.segment == segment);
    let mut positions: Vec<u64> = own.map(|it| it.position).collect();
    positions.sort_unstable();
    positions
}

/// Clears some of the damage in a segment.
pub(crate) fn clear_positions(core: &LogCore, segment: Offset, is_intact: impl Fn(u64) -> bool) {
    let mut all = core.damage.borrow_mut();
    all.retain(|it| it.segment != segment || !is_intact(it.position));
}

/// Clears the damage in a range that the disk has returned intact after all. This is only for a log
/// that no repair will clear, and whose state does not depend on the damage.
pub(crate) fn clear_intact(core: &LogCore, segment: Offset, positions: &Range<u64>) {
    let state = core.state.borrow();
    let is_sole = state.offsets.replicated_watermark().is_none();
    if is_sole && !state.has_doubts() {
        clear_positions(core, segment, |it| positions.contains(&it));
    }
}

/// Lists the damage in the segments that the log still has, newest first.
fn current_damage(core: &LogCore) -> Vec<Damage> {
    let first = core.state.borrow().offsets.first_segment();
    let mut all = core.damage.borrow_mut();
    all.retain(|it| it.segment >= first);
    all.iter().rev().cloned().collect()
}

/// Clears a read fault after a successful read.
pub(crate) fn clear_read_fault(core: &LogCore) {
    let fault = &mut *core.fault.borrow_mut();
    fault.take_if(|fault| fault.lifetime == FaultLifetime::UntilRead);
}

/// Clears all but permanent faults after a reset, which leaves no file that could be damaged.
pub(crate) fn clear_after_reset(core: &LogCore) {
    core.damage.borrow_mut().clear();
    let fault = &mut *core.fault.borrow_mut();
    fault.take_if(|fault| fault.lifetime != FaultLifetime::Permanent);
}

/// Records that a segment is a placeholder for the records up to `next`.
pub(crate) fn record_missing(shared: &Shared, core: &LogCore, segment: Offset, next: Offset) {
    let file = shared.layout.log(&core.id).join(segment_name(segment));
    let (file, last) = (file.display(), next.get() - 1);
    let report = LogFault {
        kind: FaultKind::Missing,
        text: format!("{file} is missing: offsets {segment} to {last} cannot be read").into(),
    };
    {
        let state = &mut *core.state.borrow_mut();
        state
            .segments
            .mark_missing(segment, Missing { next, report });
        state.active.is_damaged |= state.active.at.segment == segment;
    }
    shared.cache.forget(core, segment..next);
    clear_read_fault(core);
    shared.notify_fault();
}

/// Logs and counts a missing range when it is first detected.
pub(crate) fn count_missing(shared: &Shared, core: &LogCore, first: Offset, next: Offset) {
    tracing::error!(log = %core.id, %first, %next, "segment files are missing: reads of their records return an error");
    shared.count(|counters| counters.missing_segments += 1);
}

/// Returns the log's current fault, if it has one.
pub(crate) fn current_fault(core: &LogCore) -> Option<LogFault> {
    let state = core.state.borrow();
    let fault = core.fault.borrow().clone();
    let missing = state.segments.missing_from(state.offsets.start()).next();
    match (fault, missing) {
        (Some(fault), Some(_)) if fault.lifetime == FaultLifetime::Permanent => Some(fault.report),
        (_, Some((_, missing))) => Some(missing.report.clone()),
        (Some(fault), None) => Some(fault.report),
        (None, None) => current_damage(core).into_iter().next().map(|it| it.report),
    }
}

/// Lists the segments that are known to need repair: first those with damage, starting with the
/// latest, then missing segments, then segments with holes.
pub(crate) fn damaged_segments(core: &LogCore) -> Vec<Offset> {
    let state = core.state.borrow();
    let damaged = current_damage(core).into_iter().map(|it| it.segment);
    let missing = state
        .segments
        .missing_from(state.offsets.start())
        .map(|(base, _)| base);
    let holes = state.open_holes().map(|hole| hole.segment);
    let mut seen = BTreeSet::new();
    let all = damaged.chain(missing).chain(holes);
    all.filter(|&segment| seen.insert(segment)).collect()
}

/// Clears the fault of segments that were repaired or truncated. The next read detects any
/// remaining damage.
pub(crate) fn clear_rewritten(shared: &Shared, core: &LogCore, segments: impl RangeBounds<Offset>) {
    core.damage
        .borrow_mut()
        .retain(|it| !segments.contains(&it.segment));
    report_holes(shared, core);
}

/// Makes a log's first hole its fault, so that the hole is repaired without waiting for a read to
/// hit it.
pub(crate) fn report_holes(shared: &Shared, core: &LogCore) {
    let hole = core.state.borrow().open_holes().next().copied();
    if let Some(hole) = hole {
        record_read_error(shared, core, &hole.error());
    }
}

/// Like [`report_holes`], for damage that only a snapshot's transaction state remembers. Compaction
/// stops there until it is repaired.
pub(crate) fn report_doubts(shared: &Shared, core: &LogCore) {
    let doubt = {
        let state = core.state.borrow();
        let is_replicated = state.offsets.replicated_watermark().is_some();
        let mut doubts = state.transactions.doubts().iter().copied();
        doubts.find(|it| is_replicated && it.until > state.offsets.start())
    };
    if let Some(doubt) = doubt {
        record_read_error(shared, core, &doubt.error());
    }
}

fn set(shared: &Shared, core: &LogCore, kind: FaultKind, text: String, lifetime: FaultLifetime) {
    let text = text.into();
    let report = LogFault { kind, text };
    if core.fault.borrow().as_ref().map(|known| &known.report) != Some(&report) {
        *core.fault.borrow_mut() = Some(Fault { report, lifetime });
        shared.notify_fault();
    }
}

/// Returns whether an error concerns only a path. Reads, writes and syncs of an open file never
/// return these.
fn is_path_error(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidFilename, IsADirectory, NotFound, PermissionDenied};
    matches!(
        error.kind(),
        NotFound | PermissionDenied | IsADirectory | InvalidFilename
    )
}

/// Returns whether the error can be ignored for a file that can be rebuilt from its segment.
pub(crate) fn is_dispensable(error: &io::Error) -> bool {
    runtime::is_disk_full(error) || is_path_error(error)
}

impl Shared {
    /// Writes a file that can be rebuilt, and returns whether that succeeded. Fails only on an error
    /// that concerns more than this file. It leaves the reserve to accepted batches and deletions.
    pub(crate) async fn write_optional(
        &self,
        write: impl AsyncFn() -> io::Result<()>,
    ) -> io::Result<bool> {
        self.is_written(self.writes.in_background(Box::pin(write())).await)
    }

    /// Like [`Self::write_optional`], but may release the reserve. Once a full disk has deleted its
    /// segments, only a snapshot has their producers.
    pub(crate) async fn write_snapshot(
        &self,
        write: impl AsyncFn() -> io::Result<()>,
    ) -> io::Result<bool> {
        let written = Box::pin(self.space.try_with_reserve(write));
        self.is_written(self.writes.in_background(written).await)
    }

    fn is_written(&self, result: io::Result<()>) -> io::Result<bool> {
        match result {
            Err(error) if is_dispensable(&error) => {
                let logs = self.layout.logs();
                tracing::debug!(directory = %logs.display(), %error, "an optional file is not written");
                Ok(false)
            }
            written => written.map(|()| true),
        }
    }

    /// Handles an error on one of a log's files by taking the log or the whole store offline.
    ///
    /// | error | cause | effect |
    /// |---|---|---|
    /// | out of descriptors or memory on open | not the disk | none: the runtime waits and retries |
    /// | no space | the disk is full | appends are rejected until space is freed (`disk::space`) |
    /// | a segment or log directory is missing | deleted externally | its records count as damaged (`segment::missing`) |
    /// | a path cannot be opened | changed externally | the log goes offline, unless it is only an index or snapshot |
    /// | not a directory | the data directory was replaced | the store goes offline |
    /// | any other, especially of a write or sync | the state of the disk is unknown | the store goes offline |
    ///
    /// If only the log goes offline, its acknowledged records are still in the journal, and those
    /// journal files are kept for the next start (`journal::checkpoint`).
    pub(crate) fn fail_log(&self, core: &LogCore, what: &str, error: &io::Error) -> Offline {
        if !is_path_error(error) {
            return self.fail(what, error);
        }
        if let Err(known) = core.check_online() {
            return known;
        }
        let reason = format!("{what}: {error}");
        tracing::debug!(log = %core.id, reason, "the log is offline until the next restart");
        let lifetime = FaultLifetime::Permanent;
        set(self, core, FaultKind::Failed, reason, lifetime);
        core.take_offline(Offline::Failed);
        // The journal still has the tail's acknowledged batches, so their debt remains.
        let mut released = core.state.borrow_mut().tail.truncate(Offset::ZERO);
        core.offline_debt.set(std::mem::take(&mut released.debt));
        self.release_tail(released);
        Offline::Failed
    }
}
