//! The rule for a valid next batch. A log has no gaps until compaction removes batches, and its
//! leader epochs never decrease.
//!
//! Every reader of stored batches applies [`NextBatch`], with these intended differences:
//!
//! | reader | difference | reason |
//! |---|---|---|
//! | fetch, scan | [`NextBatch::with_epoch_max`], [`Jump`] | The checksum covers neither the epoch nor the base offset. |
//! | upload | [`Continuity::containing`] | An object may begin at a log start offset inside a batch. |
//! | repair | [`NextBatch::ending_by`] | A replacement must not overlap the intact batches after it. |
//! | compaction | none | Its helper thread has no access to the log's epochs or index. |

use std::ops::Range;

use record::BatchHeader;
use types::{LeaderEpoch, Offset};

/// The base offsets that may follow a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Continuity {
    /// Each batch starts where the previous one ends.
    Gapless,
    /// Batches may be missing.
    Gaps {
        /// No batch extends beyond this offset.
        end: Offset,
    },
}

impl Continuity {
    /// Returns the rule for batches below `end`.
    pub(crate) fn below(end: Offset, has_gaps: bool) -> Self {
        if has_gaps {
            Self::Gaps { end }
        } else {
            Self::Gapless
        }
    }

    /// Returns the rule for the batch after one that has `epoch` and ends at `offset`.
    pub(crate) fn after(self, offset: Offset, epoch: LeaderEpoch) -> NextBatch {
        NextBatch {
            continuity: self,
            offset,
            may_start_earlier: false,
            end_max: None,
            epoch_min: epoch,
            epoch_max: None,
        }
    }

    /// Returns the rule for the first batch of a read from `offset`, which may be inside that batch.
    pub(crate) fn containing(self, offset: Offset) -> NextBatch {
        NextBatch {
            may_start_earlier: true,
            ..self.after(offset, LeaderEpoch::ZERO)
        }
    }

    /// Returns whether a last batch that ends at `after` is consistent with the known end offset
    /// `end`.
    pub(crate) fn reaches(self, after: Offset, end: Offset) -> bool {
        match self {
            Self::Gapless => after == end,
            Self::Gaps { .. } => after <= end,
        }
    }
}

/// The offsets and epochs that the next batch may have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NextBatch {
    continuity: Continuity,
    offset: Offset,
    may_start_earlier: bool,
    end_max: Option<Offset>,
    epoch_min: LeaderEpoch,
    epoch_max: Option<LeaderEpoch>,
}

impl NextBatch {
    /// Also rejects a later epoch than the log's latest, if that is known.
    pub(crate) fn with_epoch_max(self, epoch_max: Option<LeaderEpoch>) -> Self {
        Self { epoch_max, ..self }
    }

    /// Also rejects a batch that extends beyond `end`, even in a log without gaps.
    pub(crate) fn ending_by(self, end: Offset) -> Self {
        Self {
            end_max: Some(end),
            ..self
        }
    }

    pub(crate) fn allows(self, offsets: Range<Offset>, epoch: LeaderEpoch) -> bool {
        self.allows_offsets(offsets) && self.allows_epoch(epoch)
    }

    pub(crate) fn allows_offsets(self, offsets: Range<Offset>) -> bool {
        let first = if self.may_start_earlier {
            offsets.start.max(self.offset)
        } else {
            offsets.start
        };
        let continues = match self.continuity {
            Continuity::Gapless => first == self.offset,
            Continuity::Gaps { end } => self.offset <= first && offsets.end <= end,
        };
        continues && self.offset < offsets.end && self.end_max.is_none_or(|end| offsets.end <= end)
    }

    pub(crate) fn allows_epoch(self, epoch: LeaderEpoch) -> bool {
        epoch >= self.epoch_min && self.epoch_max.is_none_or(|latest| epoch <= latest)
    }
}

/// A batch that starts after a gap, or that has a later epoch than the previous one.
///
/// The checksum covers neither field, so corruption of either looks the same. Only the next batch
/// or the index can reveal it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Jump {
    /// The batch's end offset and epoch without the jump.
    least: (Offset, LeaderEpoch),
    claimed: (Offset, LeaderEpoch),
}

impl Jump {
    /// Returns the jump that the batch from `first` to `next` makes, if any. `before` is the end
    /// offset and epoch of the previous batch.
    pub(crate) fn of(
        before: (Offset, LeaderEpoch),
        (first, next): (Offset, Offset),
        epoch: LeaderEpoch,
    ) -> Option<Self> {
        let least = Offset::new(next.get() - (first.get() - before.0.get()))?;
        let (least, claimed) = ((least, before.1), (next, epoch));
        (least != claimed).then_some(Self { least, claimed })
    }

    /// Returns whether the next batch, which starts with these bytes, contradicts the jump.
    ///
    /// Either batch may be the damaged one, so neither is trusted.
    pub(crate) fn is_refuted_by(self, after: &[u8]) -> bool {
        let Self { least, claimed } = self;
        BatchHeader::read(after).is_ok_and(|after| {
            let is_older = |epoch| (least.1..claimed.1).contains(&epoch);
            (least.0..claimed.0).contains(&after.base_offset())
                || after.leader_epoch().is_some_and(is_older)
        })
    }
}
