//! Rules for the offsets of consecutive batches. A log has no gaps until compaction removes
//! batches.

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

    /// Returns whether a batch with the offsets from `first` to `next` may follow one that ends at
    /// `after`.
    pub(crate) fn allows(self, after: Offset, first: Offset, next: Offset) -> bool {
        match self {
            Self::Gapless => first == after,
            Self::Gaps { end } => after <= first && next <= end,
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
