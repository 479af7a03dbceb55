//! The checksum of the base offsets between two index entries.

use types::Offset;

/// The largest prime below 2^24. No change within three adjacent bytes of an offset is a multiple
/// of it, except for the prime itself.
const MODULUS: u64 = 16_777_213;
const FACTOR: u64 = 1_000_003;

/// A span with a gap ends after this many batches, whatever the index interval is.
const BATCHES_MAX: u32 = 128;

/// Describes the batches that lie between two entries and have none of their own. The high byte is
/// their number, and the rest is a checksum of their base offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span(pub(super) u32);

impl Span {
    pub(crate) const EMPTY: Self = Self(0);

    /// Adds the next batch. A full span stays as it is.
    pub(crate) fn with(self, first: Offset) -> Self {
        if self.is_full() {
            return self;
        }
        let sum = u64::from(self.0 & 0x00FF_FFFF) * FACTOR + first.get().cast_unsigned();
        let checksum = u32::try_from(sum % MODULUS).expect("the modulus has 24 bits");
        Self(((self.count() + 1) << 24) | checksum)
    }

    pub(crate) fn count(self) -> u32 {
        self.0 >> 24
    }

    pub(super) fn is_full(self) -> bool {
        self.count() >= BATCHES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span_of(offsets: [i64; 3]) -> Span {
        let offsets = offsets.into_iter().filter_map(Offset::new);
        offsets.fold(Span::EMPTY, Span::with)
    }

    #[test]
    fn every_flipped_bit_changes_the_checksum() {
        let intact = span_of([8, 20, 21]);
        assert_eq!(intact, Span(55_307_668));
        for mask in (0..63).map(|bit| 1_i64 << bit) {
            for offsets in [
                [8 ^ mask, 20, 21],
                [8, 0x14 ^ mask, 21],
                [8, 20, 0x15 ^ mask],
            ] {
                assert_ne!(span_of(offsets), intact);
            }
        }
    }
}
