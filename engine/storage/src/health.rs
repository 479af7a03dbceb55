//! Finds out and remembers what is wrong with a log.
//!
//! A log whose files belong to somebody else is taken out of service before anything is appended to it:
//! the journal would take what its segments never could. Other faults cost only what they hit; each is
//! kept as long as it holds.

use std::ops::RangeBounds;

use types::Offset;

use crate::error::{Offline, ReadError};
use crate::fault::{Fault, FaultKind, Holds, LogFault};
use crate::layout::segment_name;
use crate::log_core::LogCore;
use crate::shared::Shared;

/// Makes sure, once a run, that the files of a log may be used.
///
/// *Errors*: why the log is out of service.
pub(crate) async fn check_access(shared: &Shared, core: &LogCore) -> Result<(), Offline> {
    core.check_online()?;
    if core.state.borrow().is_accessible {
        return Ok(());
    }
    let directory = shared.layout.log(&core.id);
    // What else keeps files from being read shows when they are.
    if let Ok(Some(denied)) = runtime::find_denied(&directory).await {
        let cause = &denied.source;
        let text = format!("{denied}: {cause}");
        set(shared, core, FaultKind::Denied, text, Holds::ForEver);
        core.take_offline(Offline::Failed);
        return core.check_online();
    }
    core.state.borrow_mut().is_accessible = true;
    Ok(())
}

/// Notes why a read failed, if something is wrong with the log.
pub(crate) fn note_read(shared: &Shared, core: &LogCore, error: &ReadError) {
    if core.check_online().is_err() {
        return;
    }
    let directory = shared.layout.log(&core.id);
    match error {
        ReadError::OutOfRange { .. } | ReadError::Offline(_) => {}
        ReadError::Corrupt { segment, position } => {
            let file = directory.join(segment_name(*segment));
            let text = format!("{} is damaged at byte {position}", file.display());
            let holds = Holds::WithSegment(*segment);
            set(shared, core, FaultKind::Damaged, text, holds);
        }
        ReadError::Io(error) => {
            let text = match error.get_ref() {
                // It names its file.
                Some(_) => format!("cannot read {error}"),
                None => format!("cannot read {}: {error}", directory.display()),
            };
            set(shared, core, FaultKind::Unreadable, text, Holds::UntilRead);
        }
    }
}

/// Notes that files can be read.
pub(crate) fn note_success(core: &LogCore) {
    let fault = &mut *core.fault.borrow_mut();
    fault.take_if(|fault| fault.holds == Holds::UntilRead);
}

/// Notes that a log was emptied: no file is left that may be damaged.
pub(crate) fn note_emptied(core: &LogCore) {
    let fault = &mut *core.fault.borrow_mut();
    fault.take_if(|fault| fault.holds != Holds::ForEver);
}

/// Returns what is wrong with a log, if something is.
pub(crate) fn told(core: &LogCore) -> Option<LogFault> {
    let fault = core.fault.borrow().clone()?;
    match fault.holds {
        Holds::WithSegment(segment) if segment < core.state.borrow().first_segment => None,
        _ => Some(fault.told),
    }
}

/// Returns the segment in which damage was met last, if it is still there; else the first one with a hole.
pub(crate) fn damaged_segment(core: &LogCore) -> Option<Offset> {
    let state = core.state.borrow();
    match core.fault.borrow().as_ref().map(|fault| fault.holds) {
        Some(Holds::WithSegment(segment)) if segment >= state.first_segment => Some(segment),
        _ => state.open_holes().next().map(|hole| hole.segment),
    }
}

/// Notes that segments were repaired or cut. If damage is left, the next read of it says so.
pub(crate) fn note_rewritten(shared: &Shared, core: &LogCore, segments: impl RangeBounds<Offset>) {
    let is_gone =
        |fault: &mut Fault| matches!(fault.holds, Holds::WithSegment(it) if segments.contains(&it));
    core.fault.borrow_mut().take_if(is_gone);
    note_holes(shared, core);
}

/// Notes the first hole of a log as its fault, so that it is repaired before anybody reads it.
pub(crate) fn note_holes(shared: &Shared, core: &LogCore) {
    let hole = core.state.borrow().open_holes().next().copied();
    if let Some(hole) = hole {
        note_read(shared, core, &hole.error());
    }
}

/// Notes that a log went out of service for ever, and why.
pub(crate) fn note_failure(shared: &Shared, core: &LogCore, text: String) {
    set(shared, core, FaultKind::Failed, text, Holds::ForEver);
}

fn set(shared: &Shared, core: &LogCore, kind: FaultKind, text: String, holds: Holds) {
    let fault = LogFault {
        kind,
        text: text.into(),
    };
    if told(core).as_ref() == Some(&fault) {
        return;
    }
    *core.fault.borrow_mut() = Some(Fault { told: fault, holds });
    shared.faults.update(|count| *count += 1);
}
