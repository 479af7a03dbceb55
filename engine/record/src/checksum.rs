//! Computes CRCs over whole batches from the CRC in their header, without rereading the bytes.
//!
//! A CRC is the remainder of a polynomial division over GF(2), so `crc(a ++ b)` is
//! `crc(a) * x^(8 * len(b)) + crc(b)`. `crc32c::crc32c_combine` recomputes the power on every call,
//! which is slower than checksumming 100 KiB. This module looks it up in a table.

use crate::header::CRC_COVER_START;
use crate::view::Batch;

/// The Castagnoli polynomial in reflected form: the highest bit is the coefficient of `x^0`.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// Below this size, checksumming the bytes is faster than combining CRCs.
pub(crate) const COMBINED_SIZE_MIN: usize = 8 * 1024;

/// `x^(8 * 2^n)` at index `n`.
const POWERS: [u32; usize::BITS as usize] = {
    let mut powers = [0; _];
    let (mut rest, mut power) = (powers.as_mut_slice(), 1 << (31 - 8));
    while let [first, others @ ..] = rest {
        *first = power;
        (rest, power) = (others, multiply(power, power));
    }
    powers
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
    let powers = POWERS.iter().enumerate();
    let factors = powers.filter(|(bit, _)| (second_size >> bit) & 1 == 1);
    factors.fold(first, |crc, (_, &power)| multiply(crc, power)) ^ second
}

/// Multiplies modulo [`POLYNOMIAL`] by Horner's method, starting at the highest power of `left`.
const fn multiply(left: u32, right: u32) -> u32 {
    let (mut product, mut bit) = (0_u32, 0);
    while bit < u32::BITS {
        let times_x = (product >> 1) ^ (POLYNOMIAL & (product & 1).wrapping_neg());
        product = times_x ^ (right & ((left >> bit) & 1).wrapping_neg());
        bit += 1;
    }
    product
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
