//! The CPU work of compaction, which runs on a helper thread, one piece of a segment at a time.
//!
//! A piece starts at a batch boundary. If it ends inside a batch, the next piece starts with that
//! batch.

use std::sync::Arc;

use record::{Batch, CheckedBatch, Malformed, RetainError, check_stored};
use types::limits::FRAME_SIZE_MAX;
use types::{ByteCount, LeaderEpoch, Offset};

use super::keys::KeyMap;
use super::rules::{Rules, Verdict, map_batch};
use super::transactions::AbortedBatches;
use crate::index::{IndexTail, Indexed};
use crate::mutants::{self, Mutant};
use crate::segment::Continuity;

/// The result of processing one piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// This many bytes were processed, at least one.
    Done(u64),
    /// The first batch has this many bytes, which is more than the piece.
    Needs(u64),
    /// There is no valid continuation of the segment at this position in the piece.
    Damaged(u64),
}

/// A walk over the batches of a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Walk {
    next: Offset,
    epoch: LeaderEpoch,
    continuity: Continuity,
    /// The bytes remaining in the segment.
    left: u64,
}

impl Walk {
    /// Starts a walk over a segment of `length` bytes that covers the offsets from `segment` to
    /// `end`.
    pub(super) fn new(segment: Offset, end: Offset, length: u64, has_gaps: bool) -> Self {
        Self {
            next: segment,
            epoch: LeaderEpoch::ZERO,
            continuity: Continuity::below(end, has_gaps),
            left: length,
        }
    }

    /// Calls `visit` with each batch of a piece and whether it is the segment's last, until `visit`
    /// returns `false`.
    fn run(
        &mut self,
        piece: &[u8],
        mut visit: impl FnMut(&CheckedBatch<'_>, bool) -> Result<bool, RetainError>,
    ) -> Step {
        if piece.is_empty() {
            // The file is shorter than the segment.
            return Step::Damaged(0);
        }
        let mut rest = piece;
        let mut done = 0;
        while !rest.is_empty() {
            let (batch, after) = match Batch::split_first(rest) {
                Ok(split) => split,
                Err(Malformed::Truncated { .. } | Malformed::HeaderTruncated { .. })
                    if done > 0 =>
                {
                    return Step::Done(done);
                }
                Err(Malformed::Truncated { size, .. }) => return self.needs(size),
                Err(_) => return Step::Damaged(done),
            };
            let Some((checked, epoch)) = self.check(batch) else {
                return Step::Damaged(done);
            };
            let size = checked.size().0;
            let is_last = self.left == size;
            match visit(&checked, is_last) {
                Ok(true) => {}
                Ok(false) => return Step::Done(done.max(1)),
                // The checksum is correct, but the records cannot be decoded.
                Err(_) => return Step::Damaged(done),
            }
            (self.next, self.epoch) = (checked.end_offset(), epoch);
            self.left -= size;
            done += size;
            rest = after;
        }
        Step::Done(done)
    }

    fn check<'a>(&self, batch: Batch<'a>) -> Option<(CheckedBatch<'a>, LeaderEpoch)> {
        let checked = check_stored(batch).ok()?;
        let epoch = checked.header().leader_epoch()?;
        let (first, next) = (checked.base_offset(), checked.end_offset());
        let follows = self
            .continuity
            .after(self.next, self.epoch)
            .allows(first..next, epoch);
        (follows && checked.size().0 <= self.left).then_some((checked, epoch))
    }

    fn needs(&self, size: usize) -> Step {
        let size = ByteCount::from(size).0;
        if size <= self.left && size <= FRAME_SIZE_MAX.0 {
            Step::Needs(size)
        } else {
            Step::Damaged(0)
        }
    }
}

/// Adds the keys of a segment to the map.
pub(super) struct Mapper {
    pub(super) keys: KeyMap,
    pub(super) aborted: Arc<AbortedBatches>,
    pub(super) walk: Walk,
    /// Records below this offset are already clean.
    pub(super) from: Offset,
    /// The offset at which the map filled up.
    pub(super) full_at: Option<Offset>,
}

impl Mapper {
    pub(super) fn take(&mut self, piece: &[u8]) -> Step {
        let (keys, from, full_at) = (&mut self.keys, self.from, &mut self.full_at);
        let aborted = &self.aborted;
        self.walk.run(piece, |batch, _| {
            if aborted.contains(batch) && !mutants::is_on(Mutant::AbortedKeyMapped) {
                return Ok(true);
            }
            *full_at = map_batch(keys, batch, from)?;
            Ok(full_at.is_none())
        })
    }
}

/// Produces the content of the file that replaces a group of segments.
pub(super) struct Cleaner {
    pub(super) rules: Rules,
    pub(super) walk: Walk,
    /// Whether the current segment is the last of its group.
    pub(super) is_last: bool,
    /// The index interval in bytes.
    pub(super) interval: u64,
    pub(super) index: IndexTail,
    /// The output for the most recent piece.
    pub(super) output: Vec<u8>,
    /// The length of the file, including `output`.
    pub(super) length: u64,
    pub(super) epoch: LeaderEpoch,
    /// Whether any batch was changed or removed.
    pub(super) is_changed: bool,
    /// Tombstones below this offset may have been removed.
    pub(super) removed: Offset,
}

impl Cleaner {
    /// Starts a file with the first segment of a group. The caller sets `is_last`.
    pub(super) fn new(rules: Rules, walk: Walk, interval: u64) -> Self {
        Self {
            rules,
            walk,
            is_last: false,
            interval,
            index: IndexTail::default(),
            output: Vec::new(),
            length: 0,
            epoch: LeaderEpoch::ZERO,
            is_changed: false,
            removed: Offset::ZERO,
        }
    }

    pub(super) fn take(&mut self, piece: &[u8]) -> Step {
        let mut walk = self.walk;
        let is_last_segment = self.is_last;
        let step = walk.run(piece, |batch, is_last| {
            let is_last = is_last && is_last_segment;
            match self.rules.decide(batch, is_last, &mut self.removed)? {
                Verdict::Keep => self.put(batch.bytes()),
                Verdict::Replace(bytes) => {
                    self.is_changed = true;
                    self.put(&bytes);
                }
                Verdict::Discard => self.is_changed = true,
            }
            Ok(true)
        });
        self.walk = walk;
        step
    }

    fn put(&mut self, bytes: &[u8]) {
        let new = Batch::parse(bytes).expect("the batch was validated or built by this pass");
        let header = new.header();

        self.epoch = header.leader_epoch().unwrap_or(self.epoch);
        let indexed = Indexed::of(header, self.length, self.epoch);
        self.index.record(&indexed, self.interval);
        self.output.extend_from_slice(bytes);
        self.length += ByteCount::of(bytes).0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_that_ends_early_is_damaged() {
        let mut walk = Walk::new(Offset::ZERO, Offset::ZERO.advance(9), 100, false);
        assert_eq!(walk.run(&[], |_, _| Ok(true)), Step::Damaged(0));
    }
}
