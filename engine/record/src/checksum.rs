//! Computes CRCs over whole batches from the CRC in their header, without rereading the bytes.
//!
//! A CRC is the remainder of a polynomial division over GF(2), so `crc(a ++ b)` is
//! `crc(a) * x^(8 * len(b)) + crc(b)`. `crc32c::crc32c_combine` recomputes the power on every call,
//! which is slower than checksumming 100 KiB. This module looks it up in a table.

#![expect(clippy::indexing_slicing, reason = "each index is masked or counted")]

use crate::header::CRC_COVER_START;
use crate::view::Batch;

/// The Castagnoli polynomial in reflected form: the highest bit is the coefficient of `x^0`.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// Below this size, checksumming the bytes is faster than combining CRCs.
pub(crate) const COMBINED_SIZE_MIN: usize = 384;

/// The polynomial 1.
const ONE: u32 = 1 << 31;

/// The polynomial of each lowest byte, times `x^8`.
static REDUCED: [u32; 256] = {
    let (mut table, mut index) = ([0; _], 0_u32);
    while index < 8 * 256 {
        let entry = &mut table[index as usize / 8];
        let value = if index % 8 == 0 { index / 8 } else { *entry };
        *entry = (value >> 1) ^ (POLYNOMIAL & (value & 1).wrapping_neg());
        index += 1;
    }
    table
};

/// `x^(8 * digit * 256^place)` at `[place][digit]`.
static POWERS: [[u32; 256]; size_of::<usize>()] = {
    let (mut table, mut factor, mut place) = ([[ONE; _]; _], ONE >> 8, 0);
    while place < size_of::<usize>() {
        let mut digit = 1;
        while digit < 256 {
            table[place][digit] = multiply(table[place][digit - 1], factor);
            digit += 1;
        }
        factor = multiply(table[place][255], factor);
        place += 1;
    }
    table
};

/// Extends a CRC-32C over one whole batch. The batch's own CRC must already have been verified.
pub fn crc_append_batch(crc: u32, bytes: &[u8]) -> u32 {
    if bytes.len() >= COMBINED_SIZE_MIN
        && let Ok((batch, [])) = Batch::split_first(bytes)
    {
        let (before, covered) = bytes.split_at(CRC_COVER_START);
        let before = crc32c::crc32c_append(crc, before);
        let combined = combine(before, batch.header().crc(), covered.len());
        debug_assert_eq!(combined, crc32c::crc32c_append(crc, bytes));
        return combined;
    }
    crc32c::crc32c_append(crc, bytes)
}

/// Returns the CRC of the concatenation of two byte strings, given the CRC of each.
pub fn combine(first: u32, second: u32, second_size: usize) -> u32 {
    let (mut shifted, mut rest) = (first, second_size);
    for powers in &POWERS {
        if rest == 0 {
            break;
        }
        shifted = multiply(shifted, powers[rest & 0xff]);
        rest >>= 8;
    }
    shifted ^ second
}

/// Multiplies modulo [`POLYNOMIAL`].
///
/// An integer product of every fourth bit has sums of at most eight, so no carry reaches the next
/// bit that is kept. Sixteen such products make a carry-less one.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the product has two halves"
)]
const fn multiply(left: u32, right: u32) -> u32 {
    const BITS: u64 = 0x1111_1111_1111_1111;
    let (mut product, mut place) = (0, 0);
    while place < 4 {
        let (mut sum, mut own) = (0, 0);
        while own < 4 {
            let other = (place + 4 - own) % 4;
            sum ^= (left as u64 & BITS << own).wrapping_mul(right as u64 & BITS << other);
            own += 1;
        }
        product |= sum & BITS << place;
        place += 1;
    }
    let (mut excess, mut bytes) = ((product << 1) as u32, 0);
    while bytes < 4 {
        excess = REDUCED[excess as usize & 0xff] ^ (excess >> 8);
        bytes += 1;
    }
    (product >> 31) as u32 ^ excess
}

#[cfg(test)]
mod tests {
    use types::TimestampMs;

    use super::*;
    use crate::{BatchBuilder, Compression, NewRecord};

    #[test]
    fn combine_matches_the_crc32c_crate_for_any_size() {
        for size in (1..32).flat_map(|bit| [1 << bit, (1 << bit) - 1]) {
            let (first, second) = (0xDEAD_BEEF, 0x1234_5678);
            let expected = crc32c::crc32c_combine(first, second, size);
            assert_eq!(combine(first, second, size), expected, "{size}");
        }
    }

    #[test]
    fn crc_over_batches_equals_crc_of_their_bytes() {
        let (mut all, mut crc) = (Vec::new(), 0);
        for size in [COMBINED_SIZE_MIN, 0, 65_000, 100, 1_000_003] {
            let mut builder = BatchBuilder::new(Compression::None);
            let record = NewRecord {
                timestamp: TimestampMs(1),
                key: None,
                value: Some(&vec![7; size]),
                headers: &[],
            };
            builder.push(&record).unwrap();
            let batch = builder.build().unwrap();
            all.extend_from_slice(&batch);
            crc = crc_append_batch(crc, &batch);
            assert_eq!(crc, crc32c::crc32c(&all));
        }
    }
}
