//! Log offsets and leader epochs.

use crate::ids::display_as_number;

/// The offset of a record in its partition. It is never negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset(i64);

impl Offset {
    pub const ZERO: Self = Self(0);

    /// Returns `None` if `offset` is negative.
    pub const fn new(offset: i64) -> Option<Self> {
        if offset >= 0 {
            Some(Self(offset))
        } else {
            None
        }
    }

    pub const fn get(self) -> i64 {
        self.0
    }

    /// Returns the offset `count` records later.
    ///
    /// Panics past 2^63 - 1, which no log reaches.
    #[must_use]
    pub fn advance(self, count: u32) -> Self {
        Self(
            self.0
                .checked_add(i64::from(count))
                .expect("offsets stay below 2^63"),
        )
    }

    /// Returns the number of offsets in `[earlier, self)`, or `None` if `earlier` is greater.
    pub fn since(self, earlier: Self) -> Option<u64> {
        u64::try_from(self.0 - earlier.0).ok()
    }
}

display_as_number!(Offset);

/// A half-open range of offsets, `[start, end)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OffsetRange {
    pub start: Offset,
    pub end: Offset,
}

/// A partition's leader epoch (KIP-101). It starts at 0 and increases with every leader change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LeaderEpoch(i32);

impl LeaderEpoch {
    pub const ZERO: Self = Self(0);

    /// Returns `None` if `epoch` is negative, which means "unknown" on the wire.
    pub const fn new(epoch: i32) -> Option<Self> {
        if epoch >= 0 { Some(Self(epoch)) } else { None }
    }

    pub const fn get(self) -> i32 {
        self.0
    }

    /// Returns the next epoch. Panics after 2^31 - 1 epochs.
    #[must_use]
    pub fn next(self) -> Self {
        Self(
            self.0
                .checked_add(1)
                .expect("leader epochs stay below 2^31"),
        )
    }
}

display_as_number!(LeaderEpoch);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_offsets_and_epochs_are_rejected() {
        assert_eq!(Offset::new(-1), None);
        assert_eq!(LeaderEpoch::new(-1), None);
    }

    #[test]
    fn since_counts_a_half_open_range() {
        let start = Offset::ZERO.advance(3);
        let end = start.advance(4);
        assert_eq!(end.since(start), Some(4));
        assert_eq!(start.since(end), None);
    }
}
