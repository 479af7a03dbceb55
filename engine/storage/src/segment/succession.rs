//! How the batches of a log follow each other: without gaps, until compaction removes some.

use record::BatchHeader;
use types::{LeaderEpoch, Offset};

/// What a batch's first offset may be, seen from the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Succession {
    /// Each batch starts where the one before ends.
    Gapless,
    /// Batches may be missing; none reaches beyond this offset.
    Gaps {
        /// An offset behind all of them.
        end: Offset,
    },
}

impl Succession {
    /// Returns how batches below `end` follow each other.
    pub(crate) fn below(end: Offset, has_gaps: bool) -> Self {
        if has_gaps {
            Self::Gaps { end }
        } else {
            Self::Gapless
        }
    }

    /// Returns whether a batch of the offsets from `first` to `next` may follow one that ends at `after`.
    pub(crate) fn allows(self, after: Offset, first: Offset, next: Offset) -> bool {
        match self {
            Self::Gapless => first == after,
            Self::Gaps { end } => after <= first && next <= end,
        }
    }

    /// Returns whether nothing is missing between the last batch, which ends at `after`, and the known
    /// offset `end`.
    pub(crate) fn reaches(self, after: Offset, end: Offset) -> bool {
        match self {
            Self::Gapless => after == end,
            Self::Gaps { .. } => after <= end,
        }
    }
}

/// A batch that begins later than the one before it ends, or with a later epoch.
///
/// The checksum covers neither field, so damage to them looks the same. Only the next batch can tell.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leap {
    /// Where the batch would end without the leap, and its epoch.
    least: (Offset, LeaderEpoch),
    claimed: (Offset, LeaderEpoch),
}

impl Leap {
    /// Returns the leap of the batch from `first` to `next`, if it makes one. `before` is the end and the epoch of
    /// the previous batch.
    pub(crate) fn of(
        before: (Offset, LeaderEpoch),
        (first, next): (Offset, Offset),
        epoch: LeaderEpoch,
    ) -> Option<Self> {
        let least = Offset::new(next.get() - (first.get() - before.0.get()))?;
        let (least, claimed) = ((least, before.1), (next, epoch));
        (least != claimed).then_some(Self { least, claimed })
    }

    /// Returns whether the next batch, which begins with these bytes, contradicts the leap.
    ///
    /// Either batch may be the damaged one, so neither is trusted.
    pub(crate) fn is_refuted_by(self, behind: &[u8]) -> bool {
        let Self { least, claimed } = self;
        BatchHeader::read(behind).is_ok_and(|behind| {
            let is_older = |epoch| (least.1..claimed.1).contains(&epoch);
            (least.0..claimed.0).contains(&behind.base_offset())
                || behind.leader_epoch().is_some_and(is_older)
        })
    }
}
