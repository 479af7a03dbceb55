//! Checks a member's acknowledgements, and turns them into changes of the window (W3).

use types::{Monotonic, Offset, OffsetRange};

use crate::mutants::{self, Mutant};
use crate::window::{Change, Changes, Limits, Run, Window};

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// An acknowledgement batch as a client has sent it.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement<'a> {
    pub first: i64,
    pub last: i64,
    /// One type for all offsets, or one for each.
    pub types: &'a [i8],
}

/// The reason why none of a partition's acknowledgements has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckError {
    /// A range is reversed, out of order or past the unfinished records, or has the wrong types.
    Invalid,
    /// The member does not hold one of the records.
    NotHeld,
    RenewForbidden,
}

/// Returns whether the acknowledgements have nothing that must be stored.
pub(crate) fn only_renew(acks: &[Acknowledgement<'_>]) -> bool {
    acks.iter().flat_map(|it| it.types).all(|it| *it == RENEW)
}

/// Returns whether the ranges are in order, and each has the right number of known types.
pub fn are_well_formed<'a>(acks: impl IntoIterator<Item = Acknowledgement<'a>>) -> bool {
    let mut previous = -1;
    acks.into_iter().all(|ack| {
        let is_ordered = previous < ack.first && ack.first <= ack.last;
        let count = ack.types.len() as u64;
        let has_types = count == 1 || (count > 1 && ack.last.abs_diff(ack.first) == count - 1);
        let are_known = ack.types.iter().all(|it| (GAP..=RENEW).contains(it));
        previous = ack.last;
        is_ordered && has_types && are_known
    })
}

/// Runs the checks that need no window.
pub(crate) fn validate(acks: &[Acknowledgement<'_>], limits: &Limits) -> Result<(), AckError> {
    if !are_well_formed(acks.iter().copied()) {
        return Err(AckError::Invalid);
    }
    if !limits.may_renew && acks.iter().any(|it| it.types.contains(&RENEW)) {
        return Err(AckError::RenewForbidden);
    }
    Ok(())
}

/// Adds the changes for validated acknowledgements, and stops at the first that is refused.
pub(crate) fn plan<'a>(
    window: &Window,
    (now, limits): (Monotonic, &'a Limits),
    member: &str,
    acks: &[Acknowledgement<'_>],
    changes: &mut Changes<'a>,
) -> Result<(), AckError> {
    if acks.last().is_some_and(|it| it.last >= window.end().get()) {
        // As in Kafka, the error depends on whether any record is unfinished.
        return Err(match window.runs() {
            [] => AckError::NotHeld,
            _ => AckError::Invalid,
        });
    }
    let offset = |it| Offset::new(it).ok_or(AckError::Invalid);
    let first = window.start();
    for ack in acks {
        let mut next = offset(ack.first)?;
        for same in ack.types.chunk_by(|left, right| left == right) {
            let named = next;
            let start = next.max(first);
            next = match ack.types {
                [_] => offset(ack.last + 1)?,
                _ => next.advance(u32::try_from(same.len()).map_err(|_| AckError::Invalid)?),
            };
            let ignored = OffsetRange {
                start: named,
                end: start.min(next),
            };
            // A Reject that succeeds promises a dead letter, which only a mark provides.
            if same[0] == REJECT
                && limits.has_dead_letter_topic
                && !covers(window, ignored, Run::is_marked)
                && !mutants::is_on(Mutant::LateRejectSucceeds)
            {
                return Err(AckError::NotHeld);
            }
            if start >= next {
                continue;
            }
            let offsets = OffsetRange { start, end: next };
            let is_holder = |run: &Run| run.lock.as_ref().is_some_and(|it| *it.member == *member);
            if !covers(window, offsets, is_holder) {
                return Err(AckError::NotHeld);
            }
            let change = match same[0] {
                ACCEPT => Change::Accept,
                RELEASE => Change::Release(limits),
                REJECT => Change::Reject(limits),
                RENEW => Change::Renew(now.after(limits.lock_duration)),
                _ => Change::Skip,
            };
            changes.push((offsets, change));
        }
    }
    Ok(())
}

/// Returns whether each of the offsets is in a wanted run.
fn covers(window: &Window, offsets: OffsetRange, is_wanted: impl Fn(&Run) -> bool) -> bool {
    let mut next = offsets.start;
    let first = window.runs().partition_point(|it| it.offsets.end <= next);
    for run in &window.runs()[first..] {
        if next >= offsets.end || run.offsets.start > next || !is_wanted(run) {
            break;
        }
        next = run.offsets.end;
    }
    next >= offsets.end
}
