//! Self-describing record values.
//!
//! ```text
//!   value = stream u32, number u32, size u32, filler derived from the stream and the number
//! ```
//!
//! A record that is read back therefore identifies itself. The history stores only a fingerprint of
//! its contents.

use crate::history::{Fingerprint, RecordId, StreamId};
use crate::rng::mix;

/// The size of the fields before the filler.
pub(crate) const VALUE_SIZE_MIN: usize = 12;

/// Builds a record's value. Panics if `size` is below [`VALUE_SIZE_MIN`].
pub(crate) fn value(record: RecordId, size: usize) -> Vec<u8> {
    assert!(
        size >= VALUE_SIZE_MIN,
        "the value is too short for a record ID"
    );
    let size_field = u32::try_from(size).expect("records are small");
    let mut value = Vec::with_capacity(size + 8);
    value.extend_from_slice(&record.stream.0.to_be_bytes());
    value.extend_from_slice(&record.number.to_be_bytes());
    value.extend_from_slice(&size_field.to_be_bytes());
    let mut state = (u64::from(record.stream.0) << 32) | u64::from(record.number);
    while value.len() < size {
        state = mix(state.wrapping_add(0x9e37_79b9_7f4a_7c15));
        value.extend_from_slice(&state.to_be_bytes());
    }
    value.truncate(size);
    value
}

/// Returns the record ID in a value, or `None` if the value is too short.
pub(crate) fn identify(value: &[u8]) -> Option<RecordId> {
    let (stream, rest) = value.split_first_chunk()?;
    let (number, rest) = rest.split_first_chunk()?;
    rest.first_chunk::<4>()?;
    Some(RecordId {
        stream: StreamId(u32::from_be_bytes(*stream)),
        number: u32::from_be_bytes(*number),
    })
}

/// Hashes a record's key, value and timestamp. A null field hashes differently from an empty one.
pub(crate) fn fingerprint(key: Option<&[u8]>, value: Option<&[u8]>, timestamp: i64) -> Fingerprint {
    let mut hash = mix(timestamp.cast_unsigned());
    for field in [key, value] {
        let Some(bytes) = field else {
            hash = mix(hash ^ 1);
            continue;
        };
        hash = mix(hash ^ u64::try_from(bytes.len()).expect("usize fits in u64"));
        let (words, rest) = bytes.as_chunks();
        let words = words.iter().map(|&word| u64::from_le_bytes(word));
        for word in words.chain(rest.iter().map(|&byte| byte.into())) {
            // Each step is invertible, so changing a single word always changes the hash.
            hash = (hash ^ word)
                .wrapping_mul(0x9E37_79B9_7F4A_7C15)
                .rotate_left(29);
        }
    }
    Fingerprint(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: RecordId = RecordId {
        stream: StreamId(7),
        number: 9,
    };

    #[test]
    fn a_value_of_any_size_identifies_its_record() {
        for size in [12, 13, 25, 4096] {
            let value = value(RECORD, size);
            assert_eq!((value.len(), identify(&value)), (size, Some(RECORD)));
        }
        assert_eq!(identify(&[0; 11]), None);
    }

    #[test]
    fn any_bit_flip_or_truncation_changes_the_fingerprint() {
        let value = value(RECORD, 40);
        let whole = fingerprint(None, Some(&value), 5);
        for bit in 0..value.len() * 8 {
            let mut changed = value.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(fingerprint(None, Some(&changed), 5), whole, "bit {bit}");
        }
        for size in 0..value.len() {
            assert_ne!(fingerprint(None, Some(&value[..size]), 5), whole);
        }
        assert_ne!(fingerprint(None, Some(&value), 6), whole);
        assert_ne!(fingerprint(Some(b""), Some(&value), 5), whole);
    }
}
